package pointers

import (
	"iter"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Placement records that a pointer was received from, or sent to, one neighbor under one salt. The
// neighbor and the direction are those of its Branch.
type Placement struct {
	*Pointer
	place
}

// Branch returns the branch of l, even if the pointer has since been removed from it.
func (l Placement) Branch() *Branch { return l.branch }

// CurrentBranch returns the branch of l, or nil if the pointer has been removed from it.
func (l Placement) CurrentBranch() *Branch {
	if l.Pointer == nil || !l.isAt(l.place) {
		return nil
	}
	return l.branch
}

// Fingerprint returns the hash that identifies l when two nodes compare lists of their pointers. It
// covers the object, the application, the salt and the batch's name. If the batch header is not
// renewable, the sequence takes the place of the name.
func (l Placement) Fingerprint() uint64 { return l.FingerprintForSalt(l.Salt, l.Roots) }

// Placements iterates over the placements of p: where it came from and where it was sent. The
// placements must not be modified during the iteration.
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

// incoming iterates over the placements of p on incoming branches.
func (p *Pointer) incoming() iter.Seq[Placement] {
	return func(yield func(Placement) bool) {
		for l := range p.Placements() {
			if !l.branch.Out && !yield(l) {
				return
			}
		}
	}
}

// numIncoming returns the number of incoming placements of p.
func (p *Pointer) numIncoming() (n int) {
	for range p.incoming() {
		n++
	}
	return n
}

// isFirst reports whether l is the first incoming placement of its pointer.
func (l Placement) isFirst() bool {
	for first := range l.incoming() {
		return first == l
	}
	return false
}

// firstIncomingFrom returns the first placement of p received from a neighbor, or the zero
// Placement.
func (p *Pointer) firstIncomingFrom(from idspace.ID) Placement {
	for l := range p.incoming() {
		if l.branch.Peer == from {
			return l
		}
	}
	return Placement{}
}

// senders returns the neighbors that have stored p at this node.
func (p *Pointer) senders() (peers []idspace.ID) {
	for l := range p.incoming() {
		if !slices.Contains(peers, l.branch.Peer) {
			peers = append(peers, l.branch.Peer)
		}
	}
	return peers
}

// NextHops iterates over the placements that record where p was forwarded on the path to the root
// for salt. A former next hop is included until its placement is removed.
func (p *Pointer) NextHops(salt, roots int) iter.Seq[Placement] {
	return func(yield func(Placement) bool) {
		for l := range p.Placements() {
			if l.branch.Out && l.onPath(salt, roots) && !yield(l) {
				return
			}
		}
	}
}

// OnPath reports whether this node received p as a hop on the path to the root for salt, rather
// than only as an off-path copy.
func (p *Pointer) OnPath(salt, roots int) bool {
	for l := range p.incoming() {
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

// AddOutgoing records that this node stores p at the neighbor to. fresh reports whether the
// placement is new.
func (s *Store) AddOutgoing(p *Pointer, to idspace.ID, copy wire.Copy, salt, roots int) (l Placement, fresh bool) {
	s.changes++
	l = Placement{p, place{s.Branches.ensure(p.Server, to, copy, true), salt, roots}}
	fresh = !p.isAt(l.place)
	if fresh {
		s.add(l)
	}
	return l, fresh
}

// add adds placement l and updates the digest of its branch.
func (s *Store) add(l Placement) {
	e := l.entryFor(l.Salt)
	var buf [8]place // avoids a heap allocation for most pointers
	e.move(l.Pointer, shared{e.State, e.Latency, append(append(buf[:0], e.places...), l.place)})
	s.addToDigest(l)
}

// remove removes placement l and updates the digest of its branch.
func (s *Store) remove(l Placement) {
	s.changes++
	e := l.entryFor(l.Salt)
	var buf [8]place
	rest := slices.DeleteFunc(append(buf[:0], e.places...), func(o place) bool { return o == l.place })
	e.move(l.Pointer, shared{e.State, e.Latency, rest})
	s.removeFromDigest(l)
}

// addToDigest adds l to the length and digest of its branch.
func (s *Store) addToDigest(l Placement) {
	l.branch.len++
	l.branch.changeDigest(l.branch.sum.Plus(s.term(l.Pointer, l.Salt, l.Roots)))
}

// removeFromDigest subtracts l from the length and digest of its branch. An incoming branch that
// becomes empty is deleted. An outgoing branch that becomes empty is kept, and the next call of
// BranchTable.Emptied returns it.
func (s *Store) removeFromDigest(l Placement) {
	b := l.branch
	b.len--
	b.changeDigest(b.sum.Minus(s.term(l.Pointer, l.Salt, l.Roots)))
	switch {
	case b.len > 0:
	case b.Out:
		s.Branches.noteEmpty(b)
	default:
		s.Branches.delete(b)
	}
}

// RemovePlacement removes the pointer of l from the branch of l. If that was the pointer's last
// incoming placement, the pointer itself is deleted and deleted is true.
func (s *Store) RemovePlacement(l Placement) (deleted bool) {
	b := l.CurrentBranch()
	switch {
	case b == nil:
		return false
	case b.Out:
		s.remove(l)
		return false
	case l.numIncoming() == 1:
		s.drop(l.Pointer)
		return true
	}
	s.quota.count(l.Pointer, -1)
	s.remove(l)
	s.quota.count(l.Pointer, 1)
	return false
}
