package pointers

import (
	"iter"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Placement is a pointer on a branch, under a salt.
type Placement struct {
	*Pointer
	place
}

// Branch is the branch of l, whether or not the pointer is still there.
func (l Placement) Branch() *Branch { return l.branch }

// CurrentBranch is the branch of l, nil if the pointer was removed from it.
func (l Placement) CurrentBranch() *Branch {
	if l.Pointer == nil || !l.isAt(l.place) {
		return nil
	}
	return l.branch
}

// Print stands for l in listings: a hash of the object, the application, the salt, and the batch,
// or if this is never renewed the sequence.
func (l Placement) Print() uint64 { return l.PrintUnder(l.Salt, l.Roots) }

// Placements lists the branches on which p is. None may be added or removed meanwhile.
func (p *Pointer) Placements() iter.Seq[Placement] {
	return func(yield func(Placement) bool) {
		for e := &p.sliceEntry; e != nil; e = p.after(e) {
			for _, l := range e.places {
				if !yield(Placement{p, l}) {
					return
				}
			}
		}
	}
}

// received lists the incoming branches on which p is.
func (p *Pointer) received() iter.Seq[Placement] {
	return func(yield func(Placement) bool) {
		for l := range p.Placements() {
			if !l.branch.Out && !yield(l) {
				return
			}
		}
	}
}

// timesReceived is on how many incoming branches p is, counting each salt.
func (p *Pointer) timesReceived() (n int) {
	for range p.received() {
		n++
	}
	return n
}

// isFirst reports whether l is the first incoming placement of its pointer.
func (l Placement) isFirst() bool {
	for first := range l.received() {
		return first == l
	}
	return false
}

// firstReceived is the first placement of p that a neighbor brought, empty if there is none.
func (p *Pointer) firstReceived(from idspace.ID) Placement {
	for l := range p.received() {
		if l.branch.Peer == from {
			return l
		}
	}
	return Placement{}
}

// senders lists the neighbors that have stored p here.
func (p *Pointer) senders() (peers []idspace.ID) {
	for l := range p.received() {
		if !slices.Contains(peers, l.branch.Peer) {
			peers = append(peers, l.branch.Peer)
		}
	}
	return peers
}

// PassedOn lists the neighbors to which p was passed on along the path of a salt. A path that was
// left lately is still among them.
func (p *Pointer) PassedOn(salt, roots int) iter.Seq[Placement] {
	return func(yield func(Placement) bool) {
		for l := range p.Placements() {
			if l.branch.Out && l.onPath(salt, roots) && !yield(l) {
				return
			}
		}
	}
}

// OnPath reports whether p has come along the path of a salt.
func (p *Pointer) OnPath(salt, roots int) bool {
	for l := range p.received() {
		if l.onPath(salt, roots) {
			return true
		}
	}
	return false
}

func (l place) onPath(salt, roots int) bool {
	return l.branch.Copy == wire.Copy_COPY_PATH && l.Salt == salt && l.Roots == roots
}

func (p *Pointer) isAt(l place) bool { return slices.Contains(p.entryFor(l.Salt).places, l) }

// AddOutgoing notes that this node stores p at a peer; fresh if it did not so far.
func (s *Store) AddOutgoing(p *Pointer, to idspace.ID, copy wire.Copy, salt, roots int) (l Placement, fresh bool) {
	s.changes++
	l = Placement{p, place{s.branch(p.Server, to, copy, true), salt, roots}}
	if fresh = !p.isAt(l.place); fresh {
		s.add(l)
	}
	return l, fresh
}

// add puts a pointer on a branch.
func (s *Store) add(l Placement) {
	e := l.entryFor(l.Salt)
	var room [8]place // enough for most pointers, and on the stack
	e.move(l.Pointer, shared{e.State, e.Latency, append(append(room[:0], e.places...), l.place)})
	s.countOn(l)
}

// remove takes a pointer off a branch.
func (s *Store) remove(l Placement) {
	s.changes++
	e := l.entryFor(l.Salt)
	var room [8]place
	rest := slices.DeleteFunc(append(room[:0], e.places...), func(o place) bool { return o == l.place })
	e.move(l.Pointer, shared{e.State, e.Latency, rest})
	s.countOff(l)
}

// countOn notes that a branch has one more pointer.
func (s *Store) countOn(l Placement) {
	l.branch.len++
	l.branch.changeDigest(l.branch.sum.Plus(s.term(l.Pointer, l.Salt, l.Roots)))
}

// countOff notes that a branch has one pointer less. It may be empty then.
func (s *Store) countOff(l Placement) {
	b := l.branch
	b.len--
	b.changeDigest(b.sum.Minus(s.term(l.Pointer, l.Salt, l.Roots)))
	switch {
	case b.len > 0:
	case b.Out:
		s.emptied = append(s.emptied, b)
	default:
		s.cut(b)
	}
}

// RemovePlacement takes a pointer off a branch. If it was the last incoming one, the pointer is
// forgotten.
func (s *Store) RemovePlacement(l Placement) (forgotten bool) {
	b := l.CurrentBranch()
	switch {
	case b == nil:
		return false
	case b.Out:
		s.remove(l)
		return false
	case l.timesReceived() == 1:
		s.drop(l.Pointer)
		return true
	}
	s.count(l.Pointer, -1)
	s.remove(l)
	s.count(l.Pointer, 1)
	return false
}
