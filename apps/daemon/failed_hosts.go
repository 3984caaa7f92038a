package daemon

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
)

const (
	// failedHostTTL is how long a failed host is reported, unless it returns or is reinstalled.
	failedHostTTL = 24 * time.Hour
	// maxFailedHosts bounds the list. The oldest failure makes way for a new one.
	maxFailedHosts = 256
	// failedProbePause is the pause of all probes after one has failed, so that their traffic does
	// not grow with the number of failures.
	failedProbePause = 20 * time.Second
)

// failedHostProbes spaces the probes of a failed host. They are needed because in a large overlay,
// a host that returns may not become a neighbor again.
var failedHostProbes = job.Backoff{Min: 5 * time.Second, Max: 5 * time.Minute}

// failedHosts lists the neighbors that have stopped responding without leaving.
type failedHosts struct {
	name        func(tapestry.ID) string
	responds    func(context.Context, tapestry.ID) bool
	excluded    func(tapestry.ID) bool // the operator has shut it out, which is no failure
	reinstalled func(tapestry.ID) bool
	turn        job.Mutex // held during a probe and its pause

	mu  sync.Mutex
	all []*failedHost // oldest first
}

type failedHost struct {
	health.Condition
	id        tapestry.ID
	confirmed atomic.Bool // other nodes do not reach it either
	cancel    context.CancelFunc
}

// watchNeighbors follows the node's neighbors until ctx is done.
func (d *Daemon) watchNeighbors(ctx context.Context) error {
	events, err := d.host.EventBus().Subscribe([]any{
		new(tapestry.EvtNeighborJoined), new(tapestry.EvtNeighborChanged),
		new(tapestry.EvtNeighborDead), new(tapestry.EvtNeighborCutOff), new(tapestry.EvtNeighborLeft),
	})
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { events.Close() })
	failed := &failedHosts{turn: job.NewMutex(), name: d.describeHost, responds: func(ctx context.Context, id tapestry.ID) bool {
		return len(content.Answering(ctx, d.node, []tapestry.ID{id})) > 0
	}}
	keeper := stack.Of(d.node).Access.Keeper // Hosts of stateless invitations are expected to disappear.
	failed.excluded = func(id tapestry.ID) bool {
		return d.guard.lists.Load().excludes(id) || keeper.Bars(id) || keeper.IsUnlisted(id)
	}
	failed.reinstalled = d.hosts.Reinstalled
	d.health.Register("neighbors", failed.conditions)
	go func() {
		for e := range events.Out() {
			switch e := e.(type) {
			case tapestry.EvtNeighborJoined:
				failed.remove(e.ID)
				go d.hosts.Names(ctx, []tapestry.ID{e.ID}) // After a failure, it is too late to ask.
			case tapestry.EvtNeighborChanged: // It may have restarted under another name.
				go d.hosts.Names(ctx, []tapestry.ID{e.ID})
			case tapestry.EvtNeighborDead:
				if e.Closed {
					d.log.Info(d.describeHost(e.ID) + " has stopped")
				} else {
					failed.add(ctx, e.ID, true)
				}
			case tapestry.EvtNeighborCutOff:
				if !e.Closed {
					d.log.Info("lost the link to " + d.describeHost(e.ID) + ", which other nodes still reach")
					failed.add(ctx, e.ID, false)
				}
			case tapestry.EvtNeighborLeft:
				d.log.Info(d.describeHost(e.ID) + " has left the overlay")
				failed.remove(e.ID)
			}
		}
	}()
	return nil
}

func (d *Daemon) describeHost(id tapestry.ID) string {
	if name := d.hosts.Cached(id); name != "" {
		return fmt.Sprintf("host %s (%s)", name, id.Short())
	}
	return "node " + id.Short()
}

// add lists a host until it responds. An unconfirmed one is shown only after a failed probe.
func (f *failedHosts) add(ctx context.Context, id tapestry.ID, confirmed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if slices.ContainsFunc(f.all, func(h *failedHost) bool { return h.id == id }) {
		return
	}
	if len(f.all) == maxFailedHosts {
		f.all[0].cancel()
		f.all = slices.Delete(f.all, 0, 1)
	}
	ctx, cancel := context.WithTimeout(ctx, failedHostTTL)
	h := &failedHost{id: id, cancel: cancel, Condition: health.Condition{
		Kind: "host_failed", Subject: id.String(), Severity: health.Warning, Since: time.Now(),
		Text: f.name(id) + " has stopped responding without leaving the overlay",
		Fix:  "check that host and its network; if it is retired, this ends after a day",
	}}
	h.confirmed.Store(confirmed)
	f.all = append(f.all, h)
	go f.probe(ctx, h)
}

func (f *failedHosts) probe(ctx context.Context, h *failedHost) {
	defer f.removeFunc(func(other *failedHost) bool { return other == h })
	// The overlay has just confirmed the failure with probes of its own, and is busy with the repair.
	if h.confirmed.Load() && !job.Sleep(ctx, failedProbePause) {
		return
	}
	for attempt := 0; job.Sleep(ctx, failedHostProbes.Delay(attempt)) && f.expected(h); attempt++ {
		if f.turn.LockContext(ctx) != nil {
			return
		}
		probe, cancel := context.WithTimeout(ctx, tapestry.DefaultTimeout)
		responds := f.responds(probe, h.id)
		cancel()
		if responds {
			f.turn.Unlock()
			return
		}
		h.confirmed.Store(true)
		time.AfterFunc(failedProbePause, f.turn.Unlock)
	}
}

// expected reports whether the node of h is still supposed to return.
func (f *failedHosts) expected(h *failedHost) bool {
	return !f.excluded(h.id) && !f.reinstalled(h.id)
}

func (f *failedHosts) remove(id tapestry.ID) {
	f.removeFunc(func(h *failedHost) bool { return h.id == id })
}

func (f *failedHosts) removeFunc(matches func(*failedHost) bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if i := slices.IndexFunc(f.all, matches); i >= 0 {
		f.all[i].cancel()
		f.all = slices.Delete(f.all, i, i+1)
	}
}

func (f *failedHosts) conditions() (all []health.Condition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, h := range f.all {
		if h.confirmed.Load() && f.expected(h) {
			all = append(all, h.Condition)
		}
	}
	return all
}
