package rejoin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// ErrClosed is returned by calls on a closed node, and by calls that were pending when it closed.
var ErrClosed = errors.New("node is closed")

// A Request asks a node to get into an overlay.
type Request struct {
	// Seeds are used besides those of the source, now and later.
	Seeds []peer.AddrInfo
	// Retry, if not nil, is called with each failure, and reports whether to go on.
	Retry    func(*env.Outcome, error) bool
	Founding recovery.Founding
}

// isBootstrap reports whether r runs in the background. Such a request waits for any other to end.
func (r Request) isBootstrap() bool {
	return r.Founding == recovery.IfAsked || r.Founding == recovery.IfAlone
}

// A result is the end of a request, or a failure after which it may go on.
type result struct {
	out *env.Outcome
	err error
}

func (r result) isSuccess() bool { return r.err == nil && r.out.Status == env.OK }

// requests is the state of a Driver's requests.
type requests struct {
	request    mailbox      // of the request in progress, or nil
	refusal    *env.Outcome // of the last join that the core has given up
	delivered  bool         // a request has returned a success
	watchPeers bool         // see WatchPeers
}

// A mailbox holds the latest result of a request.
type mailbox chan result

func (m mailbox) deliver(results []result) {
	if m == nil || len(results) == 0 {
		return
	}
	select {
	case <-m:
	default:
	}
	m <- results[len(results)-1]
}

// resultsOf returns the results among actions. The caller must hold d.mu.
func (d *Driver) resultsOf(actions []recovery.Action) (results []result) {
	for _, a := range actions {
		switch a := a.(type) {
		case recovery.Joined:
			results = append(results, result{out: new(env.Outcome)})
		case recovery.Failed:
			results = append(results, d.explain(a.Cause))
		}
	}
	return results
}

// Join gets the node into an overlay; see package recovery for how. Unless r.Retry is set, ctx must
// have a deadline. If it is set and ctx ends, the result is the last failure, if that has a cause.
func (d *Driver) Join(ctx context.Context, r Request) (*env.Outcome, error) {
	results, out := d.admit(ctx, r)
	for r.isBootstrap() && results == nil && out.Status == env.Busy {
		if err := d.await(ctx, func() bool { return d.request == nil }); err != nil {
			return nil, err
		}
		results, out = d.admit(ctx, r)
	}
	if results == nil {
		return out, d.Sync(ctx)
	}
	for last := (result{err: context.DeadlineExceeded}); ; {
		select {
		case res := <-results:
			last = res
			if res.isSuccess() || r.Retry == nil || !r.Retry(res.out, res.err) {
				d.end(res.isSuccess())
				return res.out, res.err
			}
		case <-ctx.Done():
			if errors.Is(last.err, context.DeadlineExceeded) {
				last = result{err: d.explainEnd(ctx.Err())}
			}
			d.end(false)
			return last.out, last.err
		case <-d.cfg.Jobs.Done():
			return nil, ErrClosed
		}
	}
}

// admit starts a request, or returns its outcome. If an earlier request has succeeded after its
// caller had given up, this one succeeds in its place.
func (d *Driver) admit(ctx context.Context, r Request) (results mailbox, out *env.Outcome) {
	d.report(func(m *recovery.Machine, now mono.Time) {
		switch {
		case d.request == nil && m.IsActive() && (!d.delivered || r.isBootstrap()):
			d.delivered, out = true, new(env.Outcome)
			return
		case d.request != nil || m.IsActive():
			out = &env.Outcome{Status: env.Busy, Error: "already joined or joining"}
			return
		}
		if !r.isBootstrap() {
			d.given = slices.Clone(r.Seeds)
		}
		results = make(mailbox, 1)
		d.request, d.lookupErr, d.refusal = results, nil, nil
		request := recovery.Request{Founding: r.Founding}
		if r.Retry != nil {
			request.OnFailure = recovery.KeepTrying
		}
		if deadline, ok := ctx.Deadline(); ok {
			request.Deadline = now.Add(time.Until(deadline))
		}
		m.SetSeeds(d.hasSeeds())
		m.Join(now, request)
	})
	return results, out
}

func (d *Driver) hasSeeds() bool { return d.source != nil || len(d.given) > 0 }

func (d *Driver) end(succeeded bool) {
	d.report(func(m *recovery.Machine, _ mono.Time) {
		m.Cancel()
		d.request, d.delivered = nil, d.delivered || succeeded
	})
}

// Sync waits until the actions that the events so far have caused have begun.
func (d *Driver) Sync(ctx context.Context) error { return d.await(ctx, func() bool { return true }) }

// SetSource replaces Config.Source. A node that has joined merges with the new seeds' overlay.
func (d *Driver) SetSource(s bootstrap.Source) {
	d.report(func(m *recovery.Machine, _ mono.Time) {
		d.source = s
		m.SetSeeds(d.hasSeeds())
	})
}

// SetSeeds replaces the seeds of the latest request, in the same way.
func (d *Driver) SetSeeds(seeds []peer.AddrInfo) {
	d.report(func(m *recovery.Machine, _ mono.Time) {
		d.given = slices.Clone(seeds)
		m.SetSeeds(d.hasSeeds())
	})
}

// HasContacts reports whether the node has a source of seeds, or knows of another node.
func (d *Driver) HasContacts() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hasContacts()
}

func (d *Driver) hasContacts() bool { return d.source != nil || d.machine.HasContacts() }

// AwaitContacts waits until HasContacts holds, or the node has joined.
func (d *Driver) AwaitContacts(ctx context.Context) error {
	return d.await(ctx, func() bool { return d.hasContacts() || d.machine.IsActive() })
}

// JoinedWithoutSeeds reports whether the node has entered its overlay without the help of a seed.
func (d *Driver) JoinedWithoutSeeds() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.machine.JoinedWithoutSeeds()
}

// mergeCheckInterval is the time between two checks of AwaitMerge.
const mergeCheckInterval = 250 * time.Millisecond

// AwaitMerge waits until merged reports true for a seed that responds, or there turns out to be no
// other seed than this node. Call it after SetSeeds.
func (d *Driver) AwaitMerge(ctx context.Context, merged func(context.Context, idspace.ID) bool) error {
	for job.Sleep(ctx, mergeCheckInterval) {
		d.mu.Lock()
		seeds := slices.DeleteFunc(d.machine.Reports(d.cfg.Now()), func(r recovery.Report) bool { return !r.IsSeed })
		complete, lookupErr := !d.machine.IsListing(), d.lookupErr
		d.mu.Unlock()
		if complete && len(seeds) == 0 {
			return wrap(bootstrap.ErrNoSeeds, lookupErr)
		}
		for _, s := range seeds {
			if s.Status != recovery.Up {
				continue
			}
			if merged(ctx, s.ID) {
				return nil
			}
			d.cfg.Core.Probe(s.ID)
		}
	}
	return d.explainEnd(ctx.Err())
}

// LookUpSeeds has a node without neighbors query its sources again, and contact the seeds.
func (d *Driver) LookUpSeeds() {
	d.report(func(m *recovery.Machine, _ mono.Time) {
		if m.IsActive() && len(d.peers.neighbors) == 0 {
			m.SetSeeds(d.hasSeeds())
		}
	})
}

// AwaitNeighbor waits until the node has joined and has a neighbor. It fails when there is no
// contact left to try.
func (d *Driver) AwaitNeighbor(ctx context.Context) error {
	found := false
	err := d.await(ctx, func() bool {
		found = d.machine.IsActive() && !d.machine.IsSettling() && len(d.peers.neighbors) > 0
		return found || (!d.machine.IsLooking() && (d.machine.IsActive() || !d.hasContacts()))
	})
	if found || errors.Is(err, ErrClosed) {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.explainSolitude(err)
}

// AwaitLink waits until the node has a neighbor.
func (d *Driver) AwaitLink(ctx context.Context) error {
	return d.await(ctx, func() bool { return len(d.peers.neighbors) > 0 })
}

// AwaitRole waits while the node is out of its overlay for a change of role.
func (d *Driver) AwaitRole(ctx context.Context) error {
	d.mu.Lock()
	away := d.away
	d.mu.Unlock()
	if !away {
		return nil
	}
	return d.await(ctx, func() bool { return !d.machine.IsAway() })
}

// Freeze prevents further changes of role, and waits for the one in progress to end.
func (d *Driver) Freeze() {
	d.report(func(m *recovery.Machine, _ mono.Time) { m.Freeze() })
	_ = d.await(context.Background(), func() bool { return !d.machine.IsBusy() }) // It fails only if the node closes.
}

// Stop ends all recovery. Call it when the node leaves.
func (d *Driver) Stop() { d.report(func(m *recovery.Machine, _ mono.Time) { m.Stop() }) }
