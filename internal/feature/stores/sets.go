package stores

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A Change is the result of a call that has changed a store's set.
type Change struct {
	Added     int `json:"added"`     // objects that were not in the set
	Withdrawn int `json:"withdrawn"` // objects that were
	Missing   int `json:"missing"`   // objects that were to be withdrawn, but were not in the set
	Objects   int `json:"objects"`   // the size of the set
	// Pending says why the overlay does not show the whole change yet. The Service keeps trying.
	Pending error `json:"-"`
}

// Add adds objects to a store, and publishes them.
func (s *Service) Add(ctx context.Context, name string, guids []idspace.ID) (Change, error) {
	guids = distinct(slices.Clone(guids))
	return s.change(ctx, name, guids, func(set *objectSet) (added, dropped []idspace.ID, _ error) {
		return slices.DeleteFunc(slices.Clone(guids), set.has), nil, nil
	})
}

// Withdraw removes objects from a store.
func (s *Service) Withdraw(ctx context.Context, name string, guids []idspace.ID) (Change, error) {
	guids = distinct(slices.Clone(guids))
	c, err := s.change(ctx, name, guids, func(set *objectSet) (added, dropped []idspace.ID, _ error) {
		return nil, slices.DeleteFunc(slices.Clone(guids), func(g idspace.ID) bool { return !set.has(g) }), nil
	})
	c.Missing = len(guids) - c.Withdrawn
	return c, err
}

// Replace makes list the store's set, and publishes and withdraws the difference. It changes
// nothing if list yields an error, or if another replacement begins before list has ended. Calls of
// Add and Withdraw in that time take precedence over list. A crash leaves the old or the new set.
func (s *Service) Replace(ctx context.Context, name string, list iter.Seq2[idspace.ID, error]) (Change, error) {
	st, err := s.find(name)
	if err != nil {
		return Change{}, err
	}
	r := &replacement{touched: map[idspace.ID]bool{}}
	if err := st.set.writing.LockContext(ctx); err != nil {
		return Change{}, err
	}
	st.set.replacement = r
	st.set.writing.Unlock()
	defer st.set.endReplacement(r)

	guids, err := s.collect(list)
	if err != nil {
		return Change{}, err
	}
	return s.change(ctx, name, nil, func(set *objectSet) (added, dropped []idspace.ID, _ error) {
		if set.replacement != r {
			return nil, nil, fmt.Errorf("%w: a later request has replaced the objects of the store %s", ErrConflict, name)
		}
		added, dropped = set.diff(guids)
		isTouched := func(g idspace.ID) bool { return r.touched[g] }
		return slices.DeleteFunc(added, isTouched), slices.DeleteFunc(dropped, isTouched), nil
	})
}

func (s *objectSet) endReplacement(r *replacement) {
	s.writing.Lock()
	defer s.writing.Unlock()
	if s.replacement == r {
		s.replacement = nil
	}
}

// collect returns the distinct objects of list in ascending order. It stops reading soon after they
// exceed the limit.
func (s *Service) collect(list iter.Seq2[idspace.ID, error]) (guids []idspace.ID, _ error) {
	for g, err := range list {
		if err != nil {
			return nil, err
		}
		if guids = append(guids, g); len(guids) <= s.maxObjects+s.maxObjects/4 {
			continue
		}
		if guids = distinct(guids); len(guids) > s.maxObjects {
			return nil, s.errTooManyObjects()
		}
	}
	return distinct(guids), nil
}

func (s *Service) errTooManyObjects() error {
	return fmt.Errorf("%w: the stores of this daemon may have %d objects together; raise --max-published", ErrFull, s.maxObjects)
}

// distinct sorts guids, and removes repetitions.
func distinct(guids []idspace.ID) []idspace.ID {
	slices.SortFunc(guids, idspace.Compare)
	return slices.Compact(guids)
}

// A plan returns what to add to a set and what to drop from it. It runs with set.writing held.
type plan func(set *objectSet) (added, dropped []idspace.ID, _ error)

// change applies a plan to a store. named has the objects that the caller has named, if it has not
// passed a whole list.
func (s *Service) change(ctx context.Context, name string, named []idspace.ID, p plan) (Change, error) {
	st, err := s.find(name)
	if err != nil {
		return Change{}, err
	}
	added, dropped, err := s.persist(ctx, st, named, p)
	if err != nil {
		return Change{}, err
	}
	changed := slices.Concat(added, dropped)
	if named != nil { // The caller may be repeating a call that was left pending.
		changed = named
	}
	pending := s.place(ctx, st.App, changed)
	if pending == nil && named == nil { // The rest of the list may be left from an earlier call or run.
		pending = s.await(ctx, st.App)
	}
	if pending == nil && s.publisher.IsRestoring() {
		if named == nil {
			changed = st.set.all()
		}
		pending = s.publisher.AwaitRestore(ctx, st.App, changed)
	}
	return Change{Added: len(added), Withdrawn: len(dropped), Pending: pending, Objects: st.set.len()}, nil
}

// persist changes the set. After an error, the set is unchanged.
func (s *Service) persist(ctx context.Context, st *store, named []idspace.ID, p plan) (added, dropped []idspace.ID, err error) {
	ctx, end, err := s.begin(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer end()
	set := st.set
	if err := set.writing.LockContext(ctx); err != nil {
		return nil, nil, err
	}
	defer set.writing.Unlock()
	if set.closed {
		return nil, nil, fmt.Errorf("%w: %s", ErrNoStore, st.name)
	}
	if added, dropped, err = p(set); err != nil {
		return nil, nil, err
	}
	if growth := len(added) - len(dropped); growth > 0 && s.totalObjects()+growth > s.maxObjects {
		return nil, nil, s.errTooManyObjects()
	}
	if r := set.replacement; r != nil {
		for _, g := range named {
			r.touched[g] = true
		}
	}
	ctx = s.group.Context() // The caller's leaving must not cut a replacement short.
	if named == nil {
		return added, dropped, set.replace(ctx, added, dropped)
	}
	return added, dropped, set.apply(ctx, slices.Concat(added, dropped), len(added) > 0)
}

func (s *Service) totalObjects() (total int) {
	for _, st := range s.all() {
		total += st.set.len()
	}
	return total
}

// place is placer.place, until the Service stops.
func (s *Service) place(ctx context.Context, app string, guids []idspace.ID) error {
	ctx, end, err := s.begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	defer s.runs.wake.Notify()
	return s.placer.place(ctx, app, guids)
}

// await is placer.await, until the Service stops.
func (s *Service) await(ctx context.Context, app string) error {
	if s.placer.isIdle(app) {
		return nil
	}
	if !s.node.Joined() {
		return overlay.ErrNotJoined
	}
	ctx, end, err := s.begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	return s.placer.await(ctx, app)
}

// CountUnpublished returns the number of objects that a withdrawal outside any store would leave as
// they are, because only stores have them or the node does not publish them.
func (s *Service) CountUnpublished(ctx context.Context, app string, guids []idspace.ID) (count int) {
	for _, g := range guids {
		if !s.publisher.PublishesItself(ctx, pointers.Key{GUID: g, App: app}) {
			count++
		}
	}
	return count
}

// List returns up to limit objects of a store in ascending order, beginning with from. limit must
// be positive.
func (s *Service) List(name string, from idspace.ID, limit int) ([]idspace.ID, error) {
	st, err := s.find(name)
	if err != nil {
		return nil, err
	}
	return st.set.page(from, limit), nil
}
