package pointers

import (
	"fmt"
	"slices"
	"time"
)

// group is the pointers of a batch slice that differ in nothing but their objects: they came from
// the same neighbors and went on to the same ones. A pointer for which this changes moves to
// another group.
type group struct {
	shared
	Server *Server

	slice    *BatchSlice
	pointers []*Pointer // in no order; sliceEntry.inGroup is the index
	onBranch []int32    // for each place the index in Branch.groups
	inSlice  int32      // the index in BatchSlice.groups
	movedTo  *group     // where the last pointer went that left: others mostly follow
}

// shared is what the pointers of a group have in common. State and latency count only in the
// group of a pointer's first entry.
type shared struct {
	State   State
	Latency time.Duration // to the server: measured, or along the path of the pointer
	places  []place       // in the order in which they were added
}

// place is a branch on which a pointer is, and the salt under which it is there.
type place struct {
	branch      *Branch
	Salt, Roots int
}

func (c shared) equal(o shared) bool {
	return c.State == o.State && c.Latency == o.Latency && slices.Equal(c.places, o.places)
}

// groupWith returns the slice's group with this in common, which it makes if there is none. It
// looks first at the guess, and remembers the result there.
func (t *BatchSlice) groupWith(guess **group, server *Server, c shared) *group {
	if g := *guess; g != nil && g.slice == t && g.equal(c) {
		return g
	}
	var g *group
	if i := slices.IndexFunc(t.groups, func(g *group) bool { return g.equal(c) }); i >= 0 {
		g = t.groups[i]
	} else {
		c.places = append([]place(nil), c.places...) // the caller's may be on its stack
		g = &group{shared: c, Server: server, slice: t, onBranch: make([]int32, len(c.places))}
	}
	if t.objects > 1 { // otherwise no pointer follows
		*guess = g
	}
	return g
}

// add puts a pointer into the group, by one of its entries.
func (g *group) add(p *Pointer, e *sliceEntry, index uint16) {
	if len(g.pointers) == 0 {
		g.link()
	}
	e.group, e.index, e.inGroup = g, index, uint16(len(g.pointers))
	g.pointers = append(g.pointers, p)
}

// remove takes out the pointer at an index of the group.
func (g *group) remove(at uint16) {
	var moved *Pointer
	if g.pointers, moved = cutAt(g.pointers, int(at)); int(at) < len(g.pointers) {
		moved.entryIn(g).inGroup = at
	}
	if len(g.pointers) == 0 {
		g.unlink()
	}
}

// move brings an entry of p into the group of the same slice that has this in common.
func (e *sliceEntry) move(p *Pointer, c shared) {
	from, at := e.group, e.inGroup
	if to := from.slice.groupWith(&from.movedTo, p.Server, c); to != from {
		to.add(p, e, e.index)
		from.remove(at)
	}
}

// cutAt removes the item at an index of an unordered list: it moves the last one there, and
// returns it.
func cutAt[T any](list []T, at int) (rest []T, moved T) {
	last := len(list) - 1
	moved = list[last]
	list[at] = moved
	clear(list[last:])
	return list[:last], moved
}

// keptRoom is for how many pointers an empty group keeps memory. Most empty groups are those
// through which each pointer goes while it is stored.
const keptRoom = 8

// link enters the group in its slice and its branches when it gets its first pointer.
func (g *group) link() {
	g.inSlice = int32(len(g.slice.groups))
	g.slice.groups = append(g.slice.groups, g)
	for i, l := range g.places {
		g.onBranch[i] = int32(len(l.branch.groups))
		l.branch.groups = append(l.branch.groups, branchEntry{g, i})
		l.branch.countGroup(g.slice.header, 1)
	}
}

// unlink takes it out when it has lost its last one.
func (g *group) unlink() {
	if cap(g.pointers) > keptRoom {
		g.pointers = nil
	}
	var last *group
	g.slice.groups, last = cutAt(g.slice.groups, int(g.inSlice))
	last.inSlice = g.inSlice
	for i, l := range g.places {
		var last branchEntry
		l.branch.groups, last = cutAt(l.branch.groups, int(g.onBranch[i]))
		last.onBranch[last.place] = g.onBranch[i]
		l.branch.countGroup(g.slice.header, -1)
	}
}

// check verifies that the pointers and the branches of a group know it.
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
		return fmt.Errorf("pointers: an empty group")
	}
	return nil
}
