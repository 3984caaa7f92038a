package p2p

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/health"
	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// saveTimeout bounds writing the neighbors to the datastore.
	saveTimeout = 2 * time.Second
	// minSaveInterval is the minimum time between two checks of whether the saved neighbors are stale.
	minSaveInterval = 500 * time.Millisecond
)

// SavedNeighbors tracks the neighbors through which this node can rejoin after a restart. A node
// that restarts without seeds and with stale neighbors would start an overlay of its own, so the
// loss of neighbors never empties the saved list. It is safe for concurrent use.
type SavedNeighbors struct {
	store        *records.Store
	current      func() []*wire.SignedRecord // returns the neighbors to save; nil disables saving
	saveOwnAddrs func()                      // called whenever there are any

	ofLastRun []idspace.ID // the neighbors that the previous run has saved
	awaited   sync.Once    // see AwaitSavedNeighbors
	met       atomic.Bool  // this run has had a neighbor
	changed   job.Signal   // a neighbor has appeared or has a new record
	last      atomic.Pointer[[]*wire.SignedRecord]
}

// Restored reports whether the previous run of this node has saved neighbors.
func (s *SavedNeighbors) Restored() bool { return len(s.ofLastRun) > 0 }

// overlayConditions reports whether a node that has joined is outside its overlay.
func (l *loop) overlayConditions() []health.Condition {
	switch {
	case l.core == nil || !l.core.Active():
		return nil
	case l.CutOff() && len(l.uses) > 0:
		return []health.Condition{cutOffCondition}
	case l.SavedNeighbors.Restored() && !l.SavedNeighbors.met.Load() && len(l.uses) == 0:
		return []health.Condition{{
			Kind: "alone", Severity: health.Warning,
			Text: "this node runs alone: it has reached none of its former neighbors since it started",
			Fix:  "start the other nodes; if they have new addresses, give this node one of them as a seed",
		}}
	}
	return nil
}

// Save saves the current neighbors. Node.Close also calls it. A node that leaves the overlay
// must call it first, while it still has neighbors.
func (s *SavedNeighbors) Save() {
	if s.current != nil {
		s.save(s.current())
	}
}

// neighborhood returns the neighbors to save. Those of an outage would displace the routers.
func (n *Node) neighborhood() (neighbors []*wire.SignedRecord) {
	if n.CutOff() {
		return nil
	}
	n.loop.inspect(func(*loop) { neighbors = n.core.Neighborhood(records.MaxSavedNeighbors) })
	return slices.DeleteFunc(neighbors, func(signed *wire.SignedRecord) bool {
		r, _ := signed.Node()
		return r.GetInterim()
	})
}

// save saves neighbors. If they are few, it keeps former ones too: when all nodes of an overlay
// stop one after the other, those may be the first to return.
func (s *SavedNeighbors) save(neighbors []*wire.SignedRecord) {
	if len(neighbors) > 0 {
		s.saveOwnAddrs()
	}
	if last := s.last.Load(); last != nil {
		for _, old := range *last {
			current := slices.ContainsFunc(neighbors, func(r *wire.SignedRecord) bool { return bytes.Equal(r.PublicKey, old.PublicKey) })
			if !current && len(neighbors) < bootstrap.MaxNeighborSeeds {
				neighbors = append(neighbors, old)
			}
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), saveTimeout)
	defer cancel()
	if err := s.store.SaveNeighbors(ctx, neighbors); err != nil {
		logger.Warnw("cannot save the neighbors", "error", err)
	}
	// A failure counts too, so that a full disk is retried only by the periodic save.
	s.last.Store(&neighbors)
}

// run saves the neighbors whenever a quarter of them is new. The loss of neighbors
// causes no save, because it may be a partition.
func (s *SavedNeighbors) run(ctx context.Context) {
	for s.current != nil {
		select {
		case <-s.changed:
		case <-ctx.Done():
			return
		}
		if current := s.current(); 4*s.unsaved(current) >= max(len(current), 1) {
			s.save(current)
		} else if len(current) > 0 {
			s.saveOwnAddrs()
		}
		job.Sleep(ctx, minSaveInterval)
	}
}

// unsaved returns how many of the given records were not part of the last save.
func (s *SavedNeighbors) unsaved(current []*wire.SignedRecord) (count int) {
	last := s.last.Load()
	for _, r := range current {
		if last == nil || !slices.ContainsFunc(*last, func(old *wire.SignedRecord) bool { return bytes.Equal(old.Signature, r.Signature) }) {
			count++
		}
	}
	return count
}
