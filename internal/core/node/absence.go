package node

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// This file passes evidence to the absence.Ledger, and lets the host ask it.

// Doubt returns absence.None if this node may report as absent what it has not found.
func (n *Node) Doubt(q absence.Query) absence.Doubt {
	n.notePause() // The host may ask before the first step after a pause.
	return n.absence.Doubt(n.now(), q)
}

// RootDoubt is Doubt for the pointers to an object, as the root of one of its salted keys.
func (n *Node) RootDoubt(object pointers.Key, key idspace.ID) absence.Doubt {
	return n.Doubt(absence.Query{Key: key, InTransit: n.store.MayLack(object, n.now())})
}

// Former returns what this node expects of a former neighbor.
func (n *Node) Former(id idspace.ID) absence.Former { return n.absence.Former(n.now(), id) }

// HasLostHalf reports whether this node has lost at least half of its neighbors within the last d.
// What it writes may then not reach the nodes that should have it.
func (n *Node) HasLostHalf(d time.Duration) bool {
	return n.absence.Lost(n.now(), d) >= max(n.reached(), 1)
}

// now returns the host's time, or 0 before Start.
func (n *Node) now() mono.Time {
	if n.env.World == nil {
		return 0
	}
	return n.env.Now()
}

// reached counts the members in the tables, and those that a neighbor reaches for this node.
func (n *Node) reached() int {
	count := n.tables.Map.Len()
	for _, id := range n.tables.Leaves.All() {
		if !n.tables.Map.Has(id) {
			count++
		}
	}
	for _, id := range n.tables.Away {
		if !n.membership.Reaches(id).IsZero() {
			count++
		}
	}
	return count
}

// notePause records a pause of the process since the last step.
func (n *Node) notePause() {
	now := n.now()
	if pause := n.heartbeat.Paused(now); pause > 0 {
		n.absence.OnPaused(now, pause)
	}
}

// noteMessage records the evidence in a peer's message.
func (n *Node) noteMessage(from idspace.ID, m wire.Message) {
	if b, ok := m.(*wire.Beacon); ok {
		n.noteBeacon(from, b)
	}
	if n.absence.IsQuiet() && n.links.Linked(from) && !n.links.IsClient(from) {
		n.absence.OnHeard()
	}
}

func (n *Node) noteBeacon(from idspace.ID, b *wire.Beacon) {
	if b.Client {
		n.absence.Forget(from)
		return
	}
	self := n.tables.Self
	for _, dead := range wire.Refs(b.DeadRef) { // The death of an earlier generation is no news.
		if n.Active() && dead == wire.RefTo(self, n.membership.Known(self).Generation) {
			n.absence.OnTakenForDead(n.now(), from)
		}
	}
}

// noteLocal records the evidence in a local message, before the state machines act on it.
func (n *Node) noteLocal(now mono.Time, l env.Local) {
	switch l := l.(type) {
	case *env.Activated:
		if n.tables.Client {
			n.absence.OnClient(now)
		} else {
			n.absence.OnJoined(now, func(id idspace.ID) bool { return n.tables.Has(id) || !n.membership.Reaches(id).IsZero() })
		}
	case *env.Use:
		if link := n.links.Link(l.Peer); link != nil && !link.UsedByUs() && l.Use != wire.Use_USE_NONE {
			n.absence.OnReached(now, l.Peer)
			n.noteRelayed(now)
		}
	case *env.OutOfReach:
		if !l.WasNeighbor { // Otherwise it would count as new, and its loss as that of a visitor.
			n.absence.OnReached(now, l.Peer)
		}
	case *env.Inserting:
		if record, err := l.Insertion.GetRecord().Node(); err == nil && n.Active() {
			n.absence.OnJoining(now, n.cfg.Space.Truncate(record.ID()))
		}
	case *env.Suspect:
		n.absence.OnSuspect()
	case *env.Down:
		n.noteDown(now, l)
	}
}

// noteRelayed records the missing members that a neighbor now reaches.
func (n *Node) noteRelayed(now mono.Time) {
	for _, id := range n.tables.Away {
		if n.absence.IsMissing(id) && !n.membership.Reaches(id).IsZero() {
			n.absence.OnReached(now, id)
		}
	}
}

func (n *Node) noteDown(now mono.Time, d *env.Down) {
	if !n.tables.Has(d.Peer) || n.tables.Client || !n.Active() { // A client's routers hold no data on its behalf.
		return
	}
	heard := now
	switch d.Why {
	case env.Unlinked:
		n.absence.OnUnlinked(now, d.Peer)
	case env.Left:
		n.absence.OnLeft(now, d.Peer)
	case env.Dead:
		heard, _ = n.links.LastHeard(d.Peer)
		n.absence.OnDeath(now, d.Peer)
		n.absence.OnLost(now, d.Peer, heard)
	}
	for _, id := range n.tables.Away { // The neighbor may have been the only way to them.
		if n.membership.Reaches(id).IsZero() && !n.absence.IsMissing(id) {
			n.absence.OnLost(now, id, heard)
		}
	}
}

func (n *Node) noteFate(f *env.PeerFate) {
	switch f.Fate {
	case env.FateRefused:
		n.absence.OnRefused(f.Peer)
	case env.FateStopped:
		n.absence.OnStopped(f.Peer)
	case env.FateRemoved:
		n.absence.Forget(f.Peer)
	}
}
