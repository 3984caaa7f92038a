package pointers

import (
	"fmt"
	"slices"
	"time"
)

// group saves memory by storing once the data that many pointers have in common. It holds the
// pointers of one BatchSlice that have the same state, latency and placements. When any of these
// changes for a pointer, the pointer moves to another group.
type group struct {
	shared
	Server *Server

	slice    *BatchSlice
	pointers []*Pointer // unordered; indexed by sliceEntry.inGroup
	onBranch []int32    // for each of places, this group's index in Branch.groups
	inSlice  int32      // this group's index in BatchSlice.groups
	movedTo  *group     // cache: the group to which a pointer last moved from this one
}

// shared is the data that the pointers of a group have in common. A pointer with proofs for several
// salts is in several groups; its State and Latency are those in the group of its first sliceEntry.
type shared struct {
	State   State
	Latency time.Duration // to the server; measured, or summed along the path
	places  []place       // in insertion order
}

// place says where a pointer came from or was sent to: the branch, and the salt of the path.
type place struct {
	branch      *Branch
	Salt, Roots int
}

func (c shared) equal(o shared) bool {
	return c.State == o.State && c.Latency == o.Latency && slices.Equal(c.places, o.places)
}

// groupWith returns the group of t whose shared data equals c, creating it if necessary. guess is a
// one-entry cache that is checked first and updated with the result.
func (t *BatchSlice) groupWith(guess **group, server *Server, c shared) *group {
	if g := *guess; g != nil && g.slice == t && g.equal(c) {
		return g
	}
	var g *group
	if i := slices.IndexFunc(t.groups, func(g *group) bool { return g.equal(c) }); i >= 0 {
		g = t.groups[i]
	} else {
		// Copy the places, so that the caller's slice can stay on its stack.
		c.places = append([]place(nil), c.places...)
		g = &group{shared: c, Server: server, slice: t, onBranch: make([]int32, len(c.places))}
	}
	// Cache the group for the slice's next pointer, unless the slice has only one object.
	if t.objects > 1 {
		*guess = g
	}
	return g
}

// add inserts p into g through its entry e; index is the object's index in the slice.
func (g *group) add(p *Pointer, e *sliceEntry, index uint16) {
	if len(g.pointers) == 0 {
		g.link()
	}
	e.group, e.index, e.inGroup = g, index, uint16(len(g.pointers))
	g.pointers = append(g.pointers, p)
}

// remove removes the pointer at the given index of g.pointers.
func (g *group) remove(at uint16) {
	var moved *Pointer
	g.pointers, moved = swapRemove(g.pointers, int(at))
	if int(at) < len(g.pointers) {
		moved.entryIn(g).inGroup = at
	}
	if len(g.pointers) == 0 {
		g.unlink()
	}
}

// move moves entry e of p to the group of the same slice whose shared data equals c.
func (e *sliceEntry) move(p *Pointer, c shared) {
	from, at := e.group, e.inGroup
	if to := from.slice.groupWith(&from.movedTo, p.Server, c); to != from {
		to.add(p, e, e.index)
		from.remove(at)
	}
}

// swapRemove removes list[at] by moving the last element into its place. It returns the shortened
// list and the moved element.
func swapRemove[T any](list []T, at int) (rest []T, moved T) {
	last := len(list) - 1
	moved = list[last]
	list[at] = moved
	clear(list[last:])
	return list[:last], moved
}

// maxIdleCapacity is the largest capacity of group.pointers that is kept when a group becomes
// empty. Many groups empty and refill constantly, because each new pointer passes through them as
// its placements are added. Keeping a small array avoids reallocations.
const maxIdleCapacity = 8

// link registers g with its slice and its branches. It is called when g gets its first pointer.
func (g *group) link() {
	g.inSlice = int32(len(g.slice.groups))
	g.slice.groups = append(g.slice.groups, g)
	for i, l := range g.places {
		g.onBranch[i] = int32(len(l.branch.groups))
		l.branch.groups = append(l.branch.groups, branchEntry{g, i})
		l.branch.countGroup(g.slice.header, 1)
	}
}

// unlink reverses link. It is called when g loses its last pointer.
func (g *group) unlink() {
	if cap(g.pointers) > maxIdleCapacity {
		g.pointers = nil
	}
	var last *group
	g.slice.groups, last = swapRemove(g.slice.groups, int(g.inSlice))
	last.inSlice = g.inSlice
	for i, l := range g.places {
		var last branchEntry
		l.branch.groups, last = swapRemove(l.branch.groups, int(g.onBranch[i]))
		last.onBranch[last.place] = g.onBranch[i]
		l.branch.countGroup(g.slice.header, -1)
	}
}

// check verifies that g is not empty, and that its pointers and branches refer back to it.
func (g *group) check() error {
	for i, p := range g.pointers {
		e := p.entryIn(g)
		if e == nil || int(e.inGroup) != i || p.Server != g.Server || g.Server != g.slice.header.server {
			return fmt.Errorf("pointers: %v is misplaced in a group", p)
		}
	}
	for i, l := range g.places {
		if l.branch.groups[g.onBranch[i]] != (branchEntry{g, i}) {
			return fmt.Errorf("pointers: a group of %d is misplaced on a branch", len(g.pointers))
		}
	}
	if len(g.pointers) == 0 {
		return fmt.Errorf("pointers: empty group")
	}
	return nil
}
