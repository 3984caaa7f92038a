package pointers

import (
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Store holds the pointers that are stored at this node. It owns their table, and connects the
// parts that hold everything else. No part depends on the Store.
type Store struct {
	Space  idspace.Space // of the keys; idspace.Hex unless it is set before the first use
	Barred Bars          // the servers that Live and Servers omit

	Batches  BatchTable
	Branches BranchTable
	RunTable RunTable
	Awaited  Transfers
	servers  serverTable
	quota    quota

	self          idspace.ID
	objects       table
	oldTombstones []queuedTombstone // other servers' tombstones, oldest first; entries may be stale
	changes       uint64            // see Changes
	lastServers   lastServers
	lastTerm      lastTerm
	overflows     overflows
}

// New returns an empty store for the node self.
func New(self idspace.ID, limits Limits) *Store {
	s := &Store{Space: idspace.Hex, self: self, objects: newTable(), quota: newQuota(self, limits)}
	s.servers = serverTable{self: self, quota: &s.quota, byRef: make(map[wire.ServerRef]*Server)}
	s.Branches = BranchTable{self: self, quota: &s.quota, servers: &s.servers}
	s.RunTable = RunTable{
		self: self, space: &s.Space, quota: &s.quota, servers: &s.servers, branches: &s.Branches,
		byID: make(map[runID]*Run), lacking: make(map[*Run]bool), offers: offerTally{peers: make(map[idspace.ID]int)},
	}
	return s
}

// Runs returns all runs, in a deterministic order.
func (s *Store) Runs() []*Run { return s.RunTable.All() }

// NumRuns returns the number of runs.
func (s *Store) NumRuns() int { return s.RunTable.Len() }

// RunChanges returns a counter that increases whenever a change of a run, or of a server's weight,
// can affect a lookup.
func (s *Store) RunChanges() uint64 { return s.RunTable.version }
