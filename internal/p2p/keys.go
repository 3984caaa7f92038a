package p2p

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Keys is an immutable snapshot of the members that a node knows, from which the roots of keys
// follow. Reading it does not involve the event loop.
type Keys struct {
	self        idspace.ID
	members     []idspace.ID // sorted; includes self only while that is an active member
	generations []uint64     // of members
	active      bool
	changed     chan struct{}
}

// Keys returns the current snapshot. Unlike other methods, it may be called from the event loop.
func (n *Node) Keys() *Keys { return n.keys.Load() }

// Changed returns a channel that is closed when there is a newer snapshot.
func (k *Keys) Changed() <-chan struct{} { return k.changed }

// Generation returns the generation of a member, or 0.
func (k *Keys) Generation(id idspace.ID) uint64 {
	if i, found := slices.BinarySearchFunc(k.members, id, idspace.Compare); found {
		return k.generations[i]
	}
	return 0
}

// IsRoot reports whether this node is the root of key.
func (k *Keys) IsRoot(key idspace.ID) bool {
	return k.active && !slices.ContainsFunc(k.members, func(id idspace.ID) bool { return idspace.Hex.Closer(id, k.self, key) })
}

// Closest returns up to count members in the order in which they would be the root of key.
func (k *Keys) Closest(key idspace.ID, count int) []idspace.ID {
	count = min(count, len(k.members))
	if count <= 0 {
		return nil
	}
	closest := make([]idspace.ID, 0, count)
	for _, id := range k.members {
		at := len(closest)
		for at > 0 && idspace.Hex.Closer(id, closest[at-1], key) {
			at--
		}
		if at < count {
			closest = slices.Insert(closest[:min(len(closest), count-1)], at, id)
		}
	}
	return closest
}

// A tablesVersion identifies the state of the tables from which a snapshot was made.
type tablesVersion struct {
	turns           uint64
	phase           surrogate.Phase
	away            []idspace.ID
	awayGenerations uint64 // their sum; no event reports the restart of such a member
	stale           bool   // a neighbor has sent a record since
}

// updateKeys replaces the snapshot if the tables have changed. It is cheap if they have not.
func (l *loop) updateKeys() {
	if l.core == nil {
		return
	}
	t := l.core.Tables()
	var generations uint64
	for _, id := range t.Away {
		generations += l.core.Known(id).Generation
	}
	if v := &l.keysFrom; !v.stale && t.Turns() == v.turns && t.Phase == v.phase && slices.Equal(t.Away, v.away) && generations == v.awayGenerations {
		return
	}
	l.keysFrom = tablesVersion{turns: t.Turns(), phase: t.Phase, away: slices.Clone(t.Away), awayGenerations: generations}
	if t.Client || !t.Phase.Joined() {
		l.setKeys(nil)
		return
	}
	members := slices.Concat(t.Leaves.CW(), t.Leaves.CCW(), t.Away)
	for _, n := range t.Map.All() {
		members = append(members, n.ID)
	}
	if t.Phase == surrogate.Active {
		members = append(members, l.self)
	}
	slices.SortFunc(members, idspace.Compare)
	l.setKeys(slices.Compact(members))
}

func (l *loop) setKeys(members []idspace.ID) {
	generations := make([]uint64, len(members))
	for i, id := range members {
		if id != l.self {
			generations[i] = l.core.Known(id).Generation
		}
	}
	if former := l.Keys(); !slices.Equal(members, former.members) || !slices.Equal(generations, former.generations) {
		l.keys.Store(&Keys{self: l.self, members: members, generations: generations, active: slices.Contains(members, l.self), changed: make(chan struct{})})
		close(former.changed)
	}
}
