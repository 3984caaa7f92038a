// Package absence decides whether a node may report something as absent
// (docs/design/failures.md#absence). Lookups, values, watches and the libp2p plugin all ask
// it, both as a root and as the requester.
//
//   - decide.go: the decision, which has no effects. Start here.
//   - doubt.go: its results, and what they tell the user.
//   - ledger.go: collecting the evidence.
package absence

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// MoveTime is how long pointers may take to reach a new root after a death or a merge.
	MoveTime = 10 * time.Second
	// HandOverTime is how long they take from a neighbor that has been apart only for a moment.
	HandOverTime = time.Second
	// FoundingTime is how long the members of an overlay may take to find a seed that was replaced.
	FoundingTime = 30 * time.Second
	// PartitionTime is how long a node assumes that it is cut off from most of its overlay.
	PartitionTime = 15 * time.Minute
	// IsolationTime replaces it if the node has seen all its neighbors fall silent, which is the
	// strongest sign of that. The node then takes itself for the last survivor.
	IsolationTime = 30 * time.Minute
	// standaloneSeedTime replaces PartitionTime for the seeds of a standalone node that has met a
	// member. Programs often ship with seeds that no longer exist.
	standaloneSeedTime = time.Minute
)

// A Query describes what a node has not found. The zero value asks about the node as a whole.
type Query struct {
	// Key is the salted key of a pointer for which the node replies as root, or zero.
	Key idspace.ID
	// InTransit means that the asker knows of data that belongs at this node, but has not arrived.
	InTransit bool
	// Proxy means that the node replies in place of one that is joining. If both have joined at about
	// the same time, only that one may have received the pointers.
	Proxy bool
	// Requester means that the node concludes its own call, so its neighbors have had time to reply.
	Requester bool
	// Indefinite means that the asker never takes this node for a last survivor, so that the loss of
	// all neighbors is a doubt until a member is reached.
	Indefinite bool
	// Members means that the node has called all members, and asks whether others may exist.
	Members bool
	// Stored is set for data that no server republishes.
	Stored Storage
}

// Storage describes data that exists only at the nodes that store it.
type Storage struct {
	TTL     time.Duration // how long it lives
	Copies  int           // the least number of members that store each item
	CatchUp time.Duration // how long a new member may take to receive its copies
}

// Standing is what the host knows of the node's way into its overlay.
type Standing struct {
	Interim    bool      // the node is in an overlay of clients that have lost their routers
	InterimAt  mono.Time // when it last was, or 0
	Dialing    bool      // it has restarted, and its closest saved neighbors have yet to be tried
	DialingAt  mono.Time // when that last held, or 0
	NoSeed     bool      // it has seeds, has reached none, and has no other sign of their overlay
	NewSeed    bool      // it is among its own seeds, and has no saved neighbors
	Standalone bool      // it founds an overlay whenever no contact takes it
	Meeting    bool      // it is connected to a member of what is probably another overlay
	MetUntil   mono.Time // until when data or news of a merge may arrive from such a member
}

// A missing member has gone without handing over its data.
type missing struct {
	id      idspace.ID
	lostAt  mono.Time // for a saved neighbor, when this node first joined
	saved   bool      // it is known only from the last run
	stale   bool      // that run had already stopped expecting it
	stopped bool      // it is known not to run, so it is not beyond a partition
}

// A move is a change of membership after which pointers move.
type move struct {
	id    idspace.ID
	until mono.Time
}

// evidence is everything that the decision depends on.
type evidence struct {
	Standing
	space idspace.Space
	self  idspace.ID

	joinedAt mono.Time
	first    bool // it has founded its overlay, so no data predates it
	met      bool // it has had a neighbor in this run
	reached  int  // the members that it reaches now, directly or through a neighbor
	silent   bool // it has lost a member, and has heard from no other since that one fell silent

	// missing omits visitors, and the members that a majority has outlived; see Ledger.
	missing      []missing
	deaths       []move // of any member
	returns      []move // of missing members that have been running elsewhere
	mergeUntil   mono.Time
	foundedUntil mono.Time
}

// doubt is the rule. It returns None if the node may report as absent what it has not found.
//
// Doubts that end within seconds come before the others, because waiting may then turn the miss
// into a hit. That cannot happen to a node that is alone.
func (v *evidence) doubt(now mono.Time, q Query) Doubt {
	pending := func(m move) bool { return now < m.until }
	wasRoot := func(m move) bool { return pending(m) && v.space.Closer(m.id, v.self, q.Key) }
	within := func(d time.Duration, of mono.Time) bool { return of != 0 && now.Sub(of) < d }
	mayRun := func(m missing) bool { return !m.stopped && !m.stale }
	mayBeCutOff := q.Indefinite && v.reached == 0 && slices.ContainsFunc(v.missing, mayRun)
	missingMatter := !q.Members || slices.ContainsFunc(v.missing, mayRun)
	outnumbered := mayBeCutOff || (missingMatter && v.outOfReach(now, q.Stored) > v.reached)
	lostInThisRun := func(m missing) bool { return mayRun(m) && !m.saved }
	switch {
	case outnumbered && !v.met:
		return Alone
	case outnumbered && v.reached == 0:
		return Isolated

	case q.Members && slices.ContainsFunc(v.returns, pending) && slices.ContainsFunc(v.missing, lostInThisRun):
		return Merging // A partition has begun to heal. Other moves of data hide no member.
	case !q.Members && (v.Dialing || within(HandOverTime, v.DialingAt)):
		return Restarted
	case !q.Members && (v.Meeting || now < max(v.mergeUntil, v.MetUntil) || slices.ContainsFunc(v.returns, pending)):
		return Merging
	case q.InTransit || (q.Proxy && !v.first && within(MoveTime, v.joinedAt)):
		return InTransit
	case !q.Key.IsZero() && slices.ContainsFunc(v.deaths, wasRoot):
		return NewRoot

	case outnumbered:
		return Minority
	case v.Interim || within(MoveTime, v.InterimAt):
		return Interim
	case v.NoSeed && v.expectsSeeds(now):
		return NoSeed
	case now < v.foundedUntil && !q.Members:
		return NewOverlay
	case q.Requester && v.silent && v.reached > 0:
		return Silence
	}
	return None
}

// outOfReach counts the missing members that may have data that this node cannot reach.
//
// One that may be running can have received anything since. One that has stopped matters only if it
// may have the last copy of stored data. A group restores the copies that any of its nodes has, but
// a single node has to assume the worst until the data has expired.
func (v *evidence) outOfReach(now mono.Time, stored Storage) (n int) {
	mayLackCopies := stored.TTL > 0 && !v.hadAllCopies(stored)
	for _, m := range v.missing {
		hasCopies := mayLackCopies && !m.stale
		limit := IsolationTime
		switch {
		case m.stopped && !hasCopies:
			continue
		case v.reached > 0:
			limit = PartitionTime
		case hasCopies:
			limit = stored.TTL
		case m.saved:
			limit = PartitionTime
		}
		if now.Sub(m.lostAt) < limit {
			n++
		}
	}
	return n
}

// hadAllCopies reports whether the overlay was so small that this node has stored every item.
func (v *evidence) hadAllCopies(stored Storage) bool {
	tooEarly := func(m missing) bool { return m.saved || (!v.first && m.lostAt.Sub(v.joinedAt) < stored.CatchUp) }
	return 1+v.reached+len(v.missing) <= stored.Copies && !slices.ContainsFunc(v.missing, tooEarly)
}

// expectsSeeds reports whether seeds that do not respond still suggest an overlay elsewhere.
func (v *evidence) expectsSeeds(now mono.Time) bool {
	if v.Standalone {
		return !v.met || now.Sub(v.joinedAt) < standaloneSeedTime
	}
	return now.Sub(v.joinedAt) < PartitionTime
}
