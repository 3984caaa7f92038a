package share

import (
	"context"
	"io"
	"iter"
	"net"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/folder"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A trickle pauses before each byte that it writes.
type trickle struct {
	io.ReadWriter
	ctx   context.Context
	pause time.Duration
}

func (w trickle) Write(p []byte) (n int, err error) {
	for ; n < len(p) && err == nil; n++ {
		job.Sleep(w.ctx, w.pause)
		_, err = w.ReadWriter.Write(p[n : n+1])
	}
	return n, err
}

func TestRaceHints(t *testing.T) {
	modes, times, _ := folder.ReadHints(t.Context(), t.TempDir(), new(folder.Manifest))
	all := control.Hints{Modes: modes, Times: times}
	has := map[string]control.Hints{
		"good": all, "slow": all, "silent": all, "late": all, "later": all, "busy": all, "trickle": all, "steady": all,
		"modes": {Modes: modes},
		"liar":  {Modes: times, Times: modes}, "huge": {Modes: make([]byte, folder.MaxHintSize(1)+1)},
	}
	pauses := map[string]time.Duration{"slow": hintSilence - 1, "silent": hintSilence + 1, "trickle": time.Second, "steady": time.Second / 4}
	delays := map[string]time.Duration{"late": hintPatience - 1, "later": hintPatience + 1}
	var began time.Time
	ask := func(ctx context.Context, q control.HintsRequest, r tapestry.Replica, received *atomic.Int64) (control.Hints, error) {
		if r.Zone == "busy" && time.Since(began) < time.Second || !job.Sleep(ctx, delays[r.Zone]) {
			return control.Hints{}, tapestry.ErrBusy
		}
		client, server := net.Pipe()
		context.AfterFunc(ctx, func() { client.Close() })
		go hintServer(func(tapestry.GUID) control.Hints { return has[r.Zone] }).respond(q.Folder, trickle{server, ctx, pauses[r.Zone]})
		return requestHints(idleStream{client, hintSilence, received}, q)
	}
	for _, c := range []struct {
		servers, want string
		within        time.Duration
	}{
		{"", "error", 0},
		{"none", "none", 0},
		{strings.Repeat("none ", 40) + "liar huge modes good", "good", 0},
		{"none modes none liar", "modes", 0},
		{"silent slow good", "good", time.Second},
		{strings.Repeat("silent ", 8) + "good", "good", 8 * hintHedge},
		{"slow", "good", time.Hour},
		{"busy", "good", 2 * time.Second},
		{"none late", "good", hintPatience},
		{"none later", "none", hintPatience},
		{"none steady", "good", hintSilence},
		{"none trickle", "none", hintSilence + time.Second},
		{"silent none", "none", hintPatience},
		{"liar silent", "error", hintSilence},
	} {
		synctest.Test(t, func(t *testing.T) {
			servers := func(context.Context, tapestry.GUID) iter.Seq2[tapestry.Replica, error] {
				return func(yield func(tapestry.Replica, error) bool) {
					strings.FieldsSeq(c.servers)(func(kind string) bool {
						return yield(tapestry.Replica{Zone: kind, Peer: peer.AddrInfo{ID: peer.ID(kind)}}, nil)
					})
				}
			}
			var history transfer.History
			fetch := func() (control.Hints, error) {
				began = time.Now()
				return fetchHints(t.Context(), control.HintsRequest{Paths: 1, Times: true}, &history, servers, ask)
			}
			got, err := fetch()
			if err != nil != (c.want == "error") || !reflect.DeepEqual(got, has[c.want]) || time.Since(began) > c.within {
				t.Errorf("%+v: got %v, %v after %v", c, got, err, time.Since(began))
			}
			if c.want != "none" || !strings.Contains(c.servers, "silent") {
				return
			}
			if _, err := fetch(); err != nil || time.Since(began) > hintHedge {
				t.Errorf("%+v: the second request returns %v after %v", c, err, time.Since(began))
			}
		})
	}
}

func TestHintsArePassedOn(t *testing.T) {
	source := newFileFixture(t)
	second := newFileFixture(t)
	source.fill("key")
	second.fill("key")
	manifest := source.shareAll(0)
	ask := func(client, server *fileFixture, times bool) control.Hints {
		r := tapestry.Replica{ID: server.s.node.ID(), Peer: *host.InfoFromHost(server.s.cfg.Host)}
		client.s.downloads.remember(guidOf(manifest), []tapestry.Replica{r})
		h, err := client.s.Hints(t.Context(), control.HintsRequest{Folder: guidOf(manifest), Paths: 2, Times: times})
		client.must(err)
		return h
	}
	if h := ask(second, source, false); h.Modes == nil || h.Times != nil {
		t.Errorf("without times: %v", h)
	}
	source.shareAll(0, "key") // A download of the former version still gets its hints.
	want := ask(second, source, true)
	source.s.node.Handle(hintsApp, nil)
	if h := ask(second, source, true); h.Modes != nil {
		t.Errorf("from a released server: %v", h)
	}
	third := newFileFixture(t)
	for _, h := range []control.Hints{want, {}} {
		_, err := second.s.Share(t.Context(), control.ShareRequest{Dir: second.dir, Manifest: []byte(manifest), Hints: h})
		second.must(err)
		if got := ask(third, second, true); got.Times == nil || !reflect.DeepEqual(got, want) {
			t.Errorf("passed on %v; want %v", got, want)
		}
	}
}
