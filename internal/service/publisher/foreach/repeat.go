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

// Pending are objects for which something is still to be done. There may be millions: one takes 21
// bytes. Its methods may be called at the same time, but not Add after the first other call.
type Pending struct {
	mu    sync.Mutex
	byApp []*pendingApp
	left  int
}

// pendingApp are those of one application.
type pendingApp struct {
	app  string
	ids  []idspace.ID // sorted
	done []bool       // for each of ids
}

// Add takes in objects of an application.
func (p *Pending) Add(app string, ids []idspace.ID) {
	slices.SortFunc(ids, idspace.Compare)
	p.byApp = append(p.byApp, &pendingApp{app, ids, make([]bool, len(ids))})
	p.left += len(ids)
}

// Len is how many are left.
func (p *Pending) Len() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.left
}

// All lists the objects that are left. Nothing ends while the caller ranges over them.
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

// shuffled lists the objects that are left in random order, one application after the other. In the
// order of the identifiers, all would go to the same part of the overlay at once.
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

// Has reports whether an object is or was pending.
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

// finish notes that an object is done.
func (p *Pending) finish(key pointers.Key) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if of, at := p.find(key); of != nil && !of.done[at] {
		of.done[at] = true
		p.left--
	}
}

// RunUntilDone does op for all objects of the sets, and repeats what fails until nothing is left or
// ctx has ended. The first set goes first. While nothing succeeds, the pauses grow and the batches
// shrink: smaller ones take less time.
func RunUntilDone(ctx context.Context, op Operation, sets ...*Pending) {
	tellCaller := op.Done
	op.Done = func(key pointers.Key, err error) {
		if err == nil {
			for _, set := range sets {
				set.finish(key)
			}
		}
		tellCaller(key, err)
	}
	op.repeated, op.GivesUp, op.size = true, true, BatchSize
	backoff := NewBackoff()
	for before := countAll(sets); before > 0; {
		_ = Run(ctx, shuffled(sets), op) // what has failed is still pending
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
