package rejoin

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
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
// loss of neighbors other than visitors never empties the saved list.
// It is safe for concurrent use.
type SavedNeighbors struct {
	store  *records.Store
	source NeighborSource

	ofLastRun []idspace.ID
	loaded    []*wire.SignedRecord         // their records
	stale     atomic.Pointer[[]idspace.ID] // as in the store
	changed   job.Signal                   // a neighbor has appeared or has a new record
	last      atomic.Pointer[[]*wire.SignedRecord]
}

// A NeighborSource supplies what SavedNeighbors saves.
type NeighborSource struct {
	// Current returns the neighbors. If it is nil, nothing is saved.
	Current func() []*wire.SignedRecord
	// Classify returns what the node expects of the given former neighbors, or nil if it cannot tell
	// because it is not in its overlay.
	Classify func(former []idspace.ID) map[idspace.ID]absence.Former
	// SaveOwnAddrs is called whenever there are neighbors.
	SaveOwnAddrs func()
}

// LoadNeighbors loads the neighbors of the previous run into the address book of v.
func LoadNeighbors(ctx context.Context, store *records.Store, v *records.Verifier, source NeighborSource) *SavedNeighbors {
	ids, err := store.LoadNeighbors(ctx, v)
	stale, staleErr := store.LoadStale(ctx)
	if err := errors.Join(err, staleErr); err != nil {
		logger.Warnw("cannot load the saved neighbors", "error", err)
	}
	s := &SavedNeighbors{store: store, source: source, ofLastRun: ids, changed: job.NewSignal()}
	s.loaded, _ = store.Neighbors(ctx) // LoadNeighbors has reported any error.
	s.stale.Store(&stale)
	return s
}

// Stale returns the saved neighbors that are kept only as a way back into the overlay.
func (s *SavedNeighbors) Stale() []idspace.ID { return *s.stale.Load() }

// OfLastRun returns the neighbors that the previous run has saved.
func (s *SavedNeighbors) OfLastRun() []idspace.ID { return s.ofLastRun }

// Restored reports whether there are any.
func (s *SavedNeighbors) Restored() bool { return len(s.ofLastRun) > 0 }

// Save saves the current neighbors. Node.Close also calls it. A node that leaves the overlay
// must call it first, while it still has neighbors.
func (s *SavedNeighbors) Save() {
	if s.source.Current != nil {
		s.save(s.source.Current())
	}
}

// save saves neighbors. If they are few, it keeps former ones too: when all nodes of an overlay
// stop one after the other, those may be the first to return.
func (s *SavedNeighbors) save(neighbors []*wire.SignedRecord) {
	if len(neighbors) > 0 {
		s.source.SaveOwnAddrs()
	}
	former := s.loaded
	if last := s.last.Load(); last != nil {
		former = *last
	} else if len(neighbors) == 0 {
		return
	}
	current, formerIDs := idsOf(neighbors), idsOf(former)
	kinds := s.source.Classify(formerIDs)
	var stale []idspace.ID
	for i, id := range formerIDs {
		kind, known := kinds[id]
		if !known && slices.Contains(s.Stale(), id) {
			kind = absence.Stale
		}
		// A record of the last run goes once it is stale, or every later run would wait for that node.
		obsolete := kind == absence.Visitor || (kind == absence.Stale && len(current) > 0 && slices.Contains(s.loaded, former[i]))
		if obsolete || slices.Contains(current, id) || len(neighbors) >= recovery.MaxFormerNeighbors {
			continue
		}
		neighbors = append(neighbors, former[i])
		if kind == absence.Stale {
			stale = append(stale, id)
		}
	}
	if err := s.write(neighbors, stale); err != nil {
		logger.Warnw("cannot save the neighbors", "error", err)
	}
	// A failure counts too, so that a full disk is retried only by the periodic save.
	s.last.Store(&neighbors)
}

func (s *SavedNeighbors) write(neighbors []*wire.SignedRecord, stale []idspace.ID) error {
	ctx, cancel := context.WithTimeout(context.Background(), saveTimeout)
	defer cancel()
	if err := s.store.SaveNeighbors(ctx, neighbors); err != nil || slices.Equal(stale, s.Stale()) {
		return err
	}
	if err := s.store.SaveStale(ctx, stale); err != nil {
		return err
	}
	s.stale.Store(&stale)
	return nil
}

// idsOf returns the ID in each record, or zero for one that is malformed.
func idsOf(all []*wire.SignedRecord) []idspace.ID {
	ids := make([]idspace.ID, len(all))
	for i, signed := range all {
		if r, err := signed.Node(); err == nil {
			ids[i] = r.ID()
		}
	}
	return ids
}

// run saves the neighbors whenever a quarter of them is new, and periodically. The loss of
// neighbors causes no save, because it may be a partition.
func (s *SavedNeighbors) run(ctx context.Context) {
	periodic := time.NewTimer(firstSaveDelay)
	defer periodic.Stop()
	for s.source.Current != nil {
		select {
		case <-periodic.C:
			periodic.Reset(job.Jitter(saveInterval))
			s.Save()
			continue
		case <-s.changed:
		case <-ctx.Done():
			return
		}
		if current := s.source.Current(); 4*s.unsaved(current) >= max(len(current), 1) {
			s.save(current)
		} else if len(current) > 0 {
			s.source.SaveOwnAddrs()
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
