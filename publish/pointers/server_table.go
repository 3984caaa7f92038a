package pointers

import (
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// serverTable holds the servers that have pointers, branches or runs at this node, and charges
// their node records to the quota.
type serverTable struct {
	self  idspace.ID
	quota *quota

	byRef   map[wire.ServerRef]*Server
	changes uint64 // see Store.Changes
}

// at returns the server that has the same short reference as id, or nil. Its ID may differ from id.
func (t *serverTable) at(id idspace.ID) *Server { return t.byRef[wire.ServerRefTo(id)] }

// updateRecord replaces the node record of sv. It keeps the old record if the new one is larger and
// would take the store over its limits.
func (t *serverTable) updateRecord(sv *Server, signed *wire.SignedRecord, node *wire.NodeRecord) {
	known := t.at(sv.ID) == sv
	if grows := serverLoad(signed.Size()).plus(sv.load(), -1); known && sv.ID != t.self && !sv.chargedToOffers && grows.bytes > 0 && !grows.within(t.quota.free()) {
		return
	}
	if known {
		t.changes++
		t.quota.server(sv, -1)
	}
	sv.Record, sv.node = signed, node
	if known {
		t.quota.server(sv, 1)
	}
}

// add inserts sv into the table unless it is already there.
func (t *serverTable) add(sv *Server) {
	if t.at(sv.ID) == nil {
		t.byRef[wire.ServerRefTo(sv.ID)] = sv
		t.quota.server(sv, 1)
	}
}

// deleteIfUnused deletes sv from the table if it has no pointers, branches or runs.
func (t *serverTable) deleteIfUnused(sv *Server) {
	if sv.unused() && t.at(sv.ID) == sv {
		t.quota.server(sv, -1)
		delete(t.byRef, wire.ServerRefTo(sv.ID))
	}
}

// unresponsiveSince returns the time at which sv became unresponsive, or zero if sv is not known to
// be unresponsive.
func (t *serverTable) unresponsiveSince(sv *Server, now mono.Time) mono.Time {
	switch {
	case sv.ID == t.self:
		return 0
	case !sv.Alive():
		return sv.hiddenSince
	case sv.ReportedDead():
		return sv.reportedDeadAt
	case sv.TokenIssuedAt != 0 && now.Sub(sv.TokenIssuedAt) >= lease.PointerTTL(sv.SlowRate()):
		return sv.TokenIssuedAt
	}
	return 0
}
