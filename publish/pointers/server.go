package pointers

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Server is this node's state for a node that serves objects.
type Server struct {
	ID               idspace.ID
	Record           *wire.SignedRecord // newest node record, with the server's addresses
	Lease            lease.Seen
	TokenIssuedAt    mono.Time  // estimated time at which its newest lease token was issued
	SlowAfter        uint32     // 1 + index of the newest token that announced the slow rate, or 0
	Coord            wire.Coord // network coordinates as of its newest token, if known
	Relays           []byte     // packed references to the relay neighbors that it advertises
	DemandReportedAt mono.Time  // when upstream nodes were last told that a lookup returned it
	CrowdedUntil     mono.Time  // until when its runs get space only where this node is the root

	node            *wire.NodeRecord // decoded Record
	straysUntil     mono.Time        // see ExpectStrays
	hiddenSince     mono.Time        // when it was found dead; zero if it has been seen alive since
	reportedDeadAt  mono.Time        // when a neighbor reported it dead; zero if seen alive since
	deathReports    []deathReport    // one per reporting neighbor, at most maxDeathReports
	held            int              // number of stored pointers
	tombstones      int              // number of stored pointers that are tombstones
	memory          int              // estimated memory of its pointers, excluding tombstones
	runs            int              // number of runs
	inRuns          load             // what their slices use
	liveInRuns      int              // sum of Run.live
	moreEntries     []sliceEntry     // pool for all but the first entry of each pointer
	freeEntry       int32            // head of the pool's free list, encoded like sliceEntry.next
	branches        []*Branch
	reservedBy      *idspace.ID          // the neighbor whose share of the reserve pays for this Server, or nil
	chargedToOffers bool                 // the store was full, so the budget for offers pays for this Server
	headers         map[wire.Sum]*Header // renewable headers, by batch name
}

// deathReport tracks one neighbor's reports that a server is dead.
type deathReport struct {
	by      idspace.ID
	open    bool // the latest report has not been refuted
	refuted int  // number of reports after which the server proved to be alive
}

const (
	// maxDeathReports limits the number of neighbors whose death reports about one server are tracked.
	// At the limit, neighbors that no longer store any of the server's pointers here are forgotten.
	maxDeathReports = 16
	// maxRefuted is how often a neighbor may wrongly report a server dead. After that, its reports
	// about that server are ignored.
	maxRefuted = 2
)

// UpdateServer returns the Server for id, and updates its node record if the given one is newer.
// The store retains a Server only while it has pointers or branches for that server. For any other
// id, each call returns a new Server.
func (s *Store) UpdateServer(id idspace.ID, signed *wire.SignedRecord, node *wire.NodeRecord) *Server {
	sv := s.FindServer(id)
	if sv == nil {
		sv = &Server{ID: id}
	}
	if sv.node == nil || node.Newer(sv.node) {
		if sv.node != nil && node.Weight() != sv.node.Weight() {
			s.RunTable.version++
		}
		s.servers.updateRecord(sv, signed, node)
	}
	return sv
}

// Server returns the Server for ref, or nil if the store has no pointers or branches of it.
func (s *Store) Server(ref wire.ServerRef) *Server { return s.servers.byRef[ref] }

// ServerAt is like Server, for the short reference of id.
func (s *Store) ServerAt(id idspace.ID) *Server { return s.servers.at(id) }

// FindServer is like Server, but does not return another server whose ID has the same prefix.
func (s *Store) FindServer(id idspace.ID) *Server {
	if sv := s.servers.at(id); sv != nil && sv.ID == id {
		return sv
	}
	return nil
}

// SlowRate reports whether the server issues lease tokens at the slow rate. Once a token has
// announced the slow rate, SlowRate stays true for the next lease.SlowRatePeriods token indexes,
// even if a neighbor strips the announcement from those tokens.
func (sv *Server) SlowRate() bool {
	index, _, _ := sv.Lease.Newest()
	return sv.SlowAfter > 0 && index+1 <= sv.SlowAfter+lease.SlowRatePeriods
}

// used returns the pointers and the memory that count against the limits per server.
func (sv *Server) used() load {
	return sv.inRuns.plus(load{pointers: sv.held - sv.tombstones, memory: sv.memory}, 1)
}

// unused reports whether the server has no pointers, branches or runs.
func (sv *Server) unused() bool { return sv.held == 0 && len(sv.branches) == 0 && sv.runs == 0 }

// Zone returns the server's location label.
func (sv *Server) Zone() string { return sv.node.GetZone() }

// Node returns the server's newest node record, decoded.
func (sv *Server) Node() *wire.NodeRecord { return sv.node }

// Anchor returns the lease anchor in the server's newest node record. ok is false if the record has
// none.
func (sv *Server) Anchor() (anchor lease.Token, ok bool) {
	if sv.node == nil || len(sv.node.Lease) != lease.Size {
		return anchor, false
	}
	return lease.Token(sv.node.Lease), true
}

// Header returns the newest stored header of the batch to which record belongs, or nil if no
// pointer of that batch is stored.
func (sv *Server) Header(record *wire.BatchRecord) *Header { return sv.headers[record.Name()] }

// Branches returns the server's branches in order of creation. The caller must not modify the
// slice.
func (sv *Server) Branches() []*Branch { return sv.branches }

// Branch returns the outgoing or incoming branch for peer and the given kind of copy, or nil.
func (sv *Server) Branch(peer idspace.ID, copy wire.Copy, out bool) *Branch {
	for _, b := range sv.branches {
		if b.Out == out && b.Copy == copy && b.Peer == peer {
			return b
		}
	}
	return nil
}

// ReceivedFrom reports whether peer has stored pointers of the server at this node.
func (sv *Server) ReceivedFrom(peer idspace.ID) bool {
	return slices.ContainsFunc(sv.branches, func(b *Branch) bool { return b.Peer == peer && !b.Out })
}

// SentTo reports whether this node has sent peer pointers of the server, that is, has an outgoing
// branch to peer.
func (sv *Server) SentTo(peer idspace.ID) bool {
	return slices.ContainsFunc(sv.branches, func(b *Branch) bool { return b.Peer == peer && b.Out })
}

// Alive reports whether the server is presumed alive: this node has not found it dead, or has seen
// it alive since.
func (sv *Server) Alive() bool { return sv.hiddenSince == 0 }

// ReportedDead reports whether a neighbor has reported the server dead, and the report has not been
// refuted.
func (sv *Server) ReportedDead() bool { return sv.reportedDeadAt != 0 }

// HidePointers marks a server as dead, changes its live pointers to the Dead state and returns
// them.
func (s *Store) HidePointers(server idspace.ID, now mono.Time) []*Pointer {
	sv := s.FindServer(server)
	if sv == nil || server == s.self {
		return nil
	}
	sv.hiddenSince = max(now, 1)
	return s.changeState(sv, Live, Dead)
}

// RankLast records that a neighbor, by, has reported sv dead. Lookups then return sv after all
// other servers. RankLast returns true if the report is accepted and sv was not already reported
// dead.
func (s *Store) RankLast(sv *Server, by idspace.ID, now mono.Time) bool {
	if sv.ID == s.self || !sv.acceptDeathReport(by) || sv.ReportedDead() {
		return false
	}
	s.changes++
	sv.reportedDeadAt = max(now, 1)
	return true
}

// acceptDeathReport records a neighbor's report that sv is dead, and returns whether the neighbor
// is still trusted.
func (sv *Server) acceptDeathReport(by idspace.ID) bool {
	i := slices.IndexFunc(sv.deathReports, func(a deathReport) bool { return a.by == by })
	if i < 0 {
		if len(sv.deathReports) >= maxDeathReports {
			sv.deathReports = slices.DeleteFunc(sv.deathReports, func(a deathReport) bool { return !sv.ReceivedFrom(a.by) })
		}
		i = len(sv.deathReports)
		if i >= maxDeathReports {
			return false
		}
		sv.deathReports = append(sv.deathReports, deathReport{by: by})
	}
	a := &sv.deathReports[i]
	a.open = a.refuted < maxRefuted
	return a.open
}

// RestorePointers records that sv was alive at the time aliveAt. This undoes RankLast and
// HidePointers if they were called before that time. It returns the pointers that have changed from
// Dead back to Live.
func (s *Store) RestorePointers(sv *Server, aliveAt mono.Time) []*Pointer {
	if sv.ReportedDead() && aliveAt > sv.reportedDeadAt {
		s.changes++
		sv.reportedDeadAt = 0
		for i := range sv.deathReports {
			if a := &sv.deathReports[i]; a.open {
				a.open, a.refuted = false, a.refuted+1
			}
		}
	}
	if sv.Alive() || aliveAt <= sv.hiddenSince {
		return nil
	}
	sv.hiddenSince = 0
	return s.changeState(sv, Dead, Live)
}

// changeState changes all pointers of sv that are in the state from to the state to, and returns
// them.
func (s *Store) changeState(sv *Server, from, to State) (changed []*Pointer) {
	s.changes++
	for _, b := range sv.branches {
		for _, src := range b.sources {
			s.RunTable.changed(src.Run)
		}
		for l := range b.All() {
			// A pointer may be on several branches; collect it only once.
			if l.State == from && l.isFirst() {
				changed = append(changed, l.Pointer)
			}
		}
	}
	for _, p := range changed {
		// A group's pointers share one server and state, so change the group in place.
		p.group.State = to
	}
	return changed
}

// Bars reports whether a server is not admitted. A nil Bars admits all.
type Bars func(idspace.ID, *wire.NodeRecord) bool

// Has calls b, unless it is nil.
func (b Bars) Has(id idspace.ID, record *wire.NodeRecord) bool { return b != nil && b(id, record) }
