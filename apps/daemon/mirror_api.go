package daemon

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/mirror"
)

var errNoMirror = errors.New("this daemon has no mirror: start it with --mirror 127.0.0.1:5050")

// mirrorStatus returns nil if the mirror is disabled.
func (d *Daemon) mirrorStatus() *control.MirrorStatus {
	m := d.mirror.Load()
	if m == nil {
		return nil
	}
	s := m.Status()
	status := &control.MirrorStatus{
		URL: d.Mirror(), Offline: d.cfg.MirrorOffline, ServedBytes: s.ServedBytes, OriginBytes: s.OriginBytes, PeerBytes: s.PeerBytes,
		CacheBytes: s.CacheBytes, MaxBytes: s.MaxBytes, Unreachable: []control.UnreachableOrigin{},
		MissingBytes: s.MissingBytes, UnsharedURLs: s.UnsharedURLs, Upstreams: map[string]string{},
	}
	for host, r := range d.cfg.MirrorRegistries {
		if r.Upstream != "" {
			status.Upstreams[host] = r.Upstream
		}
	}
	if len(d.cfg.MirrorOrigin) > 0 {
		reason := "--mirror-origin allows only " + strings.Join(d.cfg.MirrorOrigin, ", ")
		status.Bypassed = append(status.Bypassed, control.MirrorBypass{Registry: "*", Reason: reason})
	}
	for _, f := range s.Rejected {
		reason := fmt.Sprintf("a request failed %v ago: %s", time.Since(f.Since).Round(time.Second), f.Error)
		status.Bypassed = append(status.Bypassed, control.MirrorBypass{Registry: f.Host, Reason: reason})
	}
	if s.ServedBytes > s.OriginBytes {
		status.Saved = 1 - float64(s.OriginBytes)/float64(s.ServedBytes)
	}
	for _, f := range s.Unreachable {
		status.Unreachable = append(status.Unreachable, control.UnreachableOrigin(f))
	}
	return status
}

// withMirror calls do if the daemon has a mirror, and gives its errors their codes.
func withMirror[A any](d *Daemon, do func(*mirror.Mirror) (A, error)) (reply A, err error) {
	m := d.mirror.Load()
	if m == nil && d.cfg.Mirror != "" {
		return reply, &control.Error{Code: control.Busy, Message: "the mirror is still opening its cache"}
	}
	if m == nil {
		return reply, errNoMirror
	}
	reply, err = do(m)
	switch {
	case errors.Is(err, mirror.ErrNotCached):
		err = control.Errorf(control.NotFound, "%v", err)
	case errors.Is(err, tapestry.ErrOption):
		err = &control.Error{Code: control.BadRequest, Message: strings.TrimPrefix(err.Error(), tapestry.ErrOption.Error()+": ")}
	}
	return reply, err
}

// MirrorList implements control.API.
func (a *api) MirrorList(ctx context.Context, q control.MirrorSelection) ([]mirror.Entry, error) {
	return withMirror(a.d, func(m *mirror.Mirror) ([]mirror.Entry, error) { return m.List(ctx, q.Selectors...) })
}

// MirrorRemove implements control.API.
func (a *api) MirrorRemove(ctx context.Context, q control.MirrorSelection) (mirror.RemoveReport, error) {
	return withMirror(a.d, func(m *mirror.Mirror) (mirror.RemoveReport, error) { return m.Remove(ctx, q.Selectors...) })
}

// MirrorVerify implements control.API.
func (a *api) MirrorVerify(ctx context.Context, q control.MirrorSelection) (mirror.VerifyReport, error) {
	progress := func(done, total int64) { reportBytes(ctx, "verifying", done, total) }
	return withMirror(a.d, func(m *mirror.Mirror) (mirror.VerifyReport, error) { return m.Verify(ctx, progress, q.Selectors...) })
}

// MirrorPull implements control.API.
func (a *api) MirrorPull(ctx context.Context, q control.MirrorPullRequest) (mirror.PreheatReport, error) {
	progress := func(nodes []mirror.PreheatResult) {
		var finished int
		var done, total int64
		for _, n := range nodes {
			if n.State.Final() {
				finished++
				n.TotalBytes = n.Bytes // the rest of a failed pull will not arrive
			}
			done, total = done+n.Bytes, total+n.TotalBytes
		}
		reportBytes(ctx, fmt.Sprintf("%d/%d nodes", finished, len(nodes)), done, total)
	}
	return withMirror(a.d, func(m *mirror.Mirror) (mirror.PreheatReport, error) {
		return m.Preheat(ctx, q.PreheatRequest, q.Authorization, progress)
	})
}

func reportBytes(ctx context.Context, stage string, done, total int64) {
	if report := control.Watched(ctx); report != nil {
		report(control.Progress{Stage: stage, Done: done, Total: total, Bytes: true})
	}
}
