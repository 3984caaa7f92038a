package rejoin

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// saveTimeout bounds a write to the datastore.
	saveTimeout = 2 * time.Second
	// minSaveInterval is the minimum time between two checks of whether the saved neighbors are stale.
	minSaveInterval = 500 * time.Millisecond
	// firstSaveDelay is the time from startup until the neighbors are saved in any case, and
	// saveInterval the mean time between later such saves.
	firstSaveDelay = 30 * time.Second
	saveInterval   = 5 * time.Minute
)

// SavedNeighbors tracks the neighbors through which this node can rejoin after a restart. A node
// that restarts without seeds and with stale neighbors would start an overlay of its own, so the
// loss of neighbors never empties the saved list. It is safe for concurrent use.
type SavedNeighbors struct {
	store        *records.Store
	current      func() []*wire.SignedRecord // returns the neighbors to save; nil disables saving
	saveOwnAddrs func()                      // called whenever there are any

	ofLastRun []idspace.ID
	changed   job.Signal // a neighbor has appeared or has a new record
	last      atomic.Pointer[[]*wire.SignedRecord]
}

// LoadNeighbors loads the neighbors of the previous run into the address book of v. current returns
// those to save; if it is nil, none are. saveOwnAddrs is called whenever there are any.
func LoadNeighbors(ctx context.Context, store *records.Store, v *records.Verifier, current func() []*wire.SignedRecord, saveOwnAddrs func()) *SavedNeighbors {
	ids, err := store.LoadNeighbors(ctx, v)
	if err != nil {
		logger.Warnw("cannot load the saved neighbors", "error", err)
	}
	return &SavedNeighbors{store: store, current: current, saveOwnAddrs: saveOwnAddrs, ofLastRun: ids, changed: job.NewSignal()}
}

// OfLastRun returns the neighbors that the previous run has saved.
func (s *SavedNeighbors) OfLastRun() []idspace.ID { return s.ofLastRun }

// Restored reports whether there are any.
func (s *SavedNeighbors) Restored() bool { return len(s.ofLastRun) > 0 }

// Save saves the current neighbors. Node.Close also calls it. A node that leaves the overlay
// must call it first, while it still has neighbors.
func (s *SavedNeighbors) Save() {
	if s.current != nil {
		s.save(s.current())
	}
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
			if !current && len(neighbors) < recovery.MaxFormerNeighbors {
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

// run saves the neighbors whenever a quarter of them is new, and periodically. The loss of
// neighbors causes no save, because it may be a partition.
func (s *SavedNeighbors) run(ctx context.Context) {
	periodic := time.NewTimer(firstSaveDelay)
	defer periodic.Stop()
	for s.current != nil {
		select {
		case <-periodic.C:
			periodic.Reset(job.Jitter(saveInterval))
			s.Save()
			continue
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
