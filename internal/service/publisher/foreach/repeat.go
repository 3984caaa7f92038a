package foreach

import (
	"context"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// Pending is a set of objects that await an operation. It takes 21 bytes per object, because there
// may be millions. It is safe for concurrent use, but all calls of Add must come first.
type Pending struct {
	mu    sync.Mutex
	byApp []*pendingApp
	left  int
}

// pendingApp holds the pending objects of one application.
type pendingApp struct {
	app  string
	ids  []idspace.ID // sorted
	done []bool       // parallel to ids
}

// Add adds the objects of one application. It sorts and retains ids.
func (p *Pending) Add(app string, ids []idspace.ID) {
	slices.SortFunc(ids, idspace.Compare)
	p.byApp = append(p.byApp, &pendingApp{app, ids, make([]bool, len(ids))})
	p.left += len(ids)
}

// Len returns the number of unfinished objects.
func (p *Pending) Len() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.left
}

// All iterates over the unfinished objects. The set is locked during the iteration.
func (p *Pending) All() iter.Seq[pointers.Key] {
	return func(yield func(pointers.Key) bool) {
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, of := range p.byApp {
			for i, id := range of.ids {
				if !of.done[i] && !yield(pointers.Key{GUID: id, App: of.app}) {
					return
				}
			}
		}
	}
}

// shuffled iterates over the unfinished objects in random order, grouped by application. In ID
// order, concurrent requests would all hit the same part of the overlay.
func (p *Pending) shuffled() iter.Seq[pointers.Key] {
	return func(yield func(pointers.Key) bool) {
		for _, a := range rand.Perm(len(p.byApp)) {
			of := p.byApp[a]
			for _, i := range rand.Perm(len(of.ids)) {
				p.mu.Lock()
				done := of.done[i]
				p.mu.Unlock()
				if !done && !yield(pointers.Key{GUID: of.ids[i], App: of.app}) {
					return
				}
			}
		}
	}
}

// Has reports whether an object was added to the set, finished or not.
func (p *Pending) Has(key pointers.Key) bool {
	of, _ := p.find(key)
	return of != nil
}

func (p *Pending) find(key pointers.Key) (of *pendingApp, at int) {
	for _, of := range p.byApp {
		if of.app == key.App {
			if at, has := slices.BinarySearchFunc(of.ids, key.GUID, idspace.Compare); has {
				return of, at
			}
		}
	}
	return nil, 0
}

// finish marks an object as finished.
func (p *Pending) finish(key pointers.Key) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if of, at := p.find(key); of != nil && !of.done[at] {
		of.done[at] = true
		p.left--
	}
}

// RunUntilDone applies op to the objects of sets, in the order of the sets, and retries failures
// until all have succeeded or ctx is done. After a round without progress it backs off longer and
// halves the batch size, because smaller batches finish sooner.
func RunUntilDone(ctx context.Context, op Operation, sets ...*Pending) {
	report := op.Done
	op.Done = func(key pointers.Key, err error) {
		if err == nil {
			for _, set := range sets {
				set.finish(key)
			}
		}
		report(key, err)
	}
	op.repeated, op.GivesUp, op.size = true, true, BatchSize
	backoff := NewBackoff()
	for before := countAll(sets); before > 0; {
		_ = Run(ctx, shuffled(sets), op) // Failed objects stay pending.
		after := countAll(sets)
		if after == 0 || ctx.Err() != nil {
			return
		}
		if after < before {
			backoff.Reset()
			op.size = min(2*op.size, BatchSize)
		} else {
			op.size = max(op.size/2, MinBatch)
		}
		before = after
		if !job.Sleep(ctx, backoff.Next()) {
			return
		}
	}
}

func countAll(sets []*Pending) (count int) {
	for _, set := range sets {
		count += set.Len()
	}
	return count
}

func shuffled(sets []*Pending) iter.Seq[pointers.Key] {
	return func(yield func(pointers.Key) bool) {
		for _, set := range sets {
			for key := range set.shuffled() {
				if !yield(key) {
					return
				}
			}
		}
	}
}
