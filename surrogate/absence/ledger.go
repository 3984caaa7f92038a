package absence

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// VisitTime separates members from visitors, such as commands that join and exit. A visitor comes
	// later than this after the node has joined, and stays for less. Its loss suggests no partition.
	VisitTime = 10 * time.Second
	// arrivalTTL is how long the time of an arrival is kept. It covers the detection of a failure.
	arrivalTTL = 5 * time.Minute
	// SavedPerSide is the number of saved ring neighbors on each side that a restarted node expects.
	// In a large overlay, the others need not become neighbors again.
	SavedPerSide = 4
	// maxEntries bounds each list. It exceeds the number of a node's neighbors.
	maxEntries = 256
)

// Config connects a Ledger to its node. The functions may be nil.
type Config struct {
	Space idspace.Space
	Self  idspace.ID

	Saved []idspace.ID // the neighbors of the last run
	Stale []idspace.ID // those of them that it had stopped expecting

	// Reached counts the members that the node reaches now.
	Reached func() int
	// Standing is called for each decision, so that none is made between a join and the news of how
	// it came about. It must not block.
	Standing func() Standing
}

// A Ledger records which members a node has known, and what has become of them. It is not safe for
// concurrent use.
//
// A member that goes without a handover is missing until it returns, or until a majority has
// outlived it. So only the members that fall silent together count against the node.
type Ledger struct {
	cfg Config
	evidence
	closest  []idspace.ID // the saved ring neighbors
	arrivals []arrival    // of the neighbors that may turn out to be visitors
	visitors []idspace.ID // the latest that have gone
	quiet    bool         // no member has been heard since the last one became a suspect
}

type arrival struct {
	id idspace.ID
	at mono.Time
}

// New returns the Ledger of a node that has not joined yet.
func New(cfg Config) *Ledger {
	if cfg.Reached == nil {
		cfg.Reached = func() int { return 0 }
	}
	if cfg.Standing == nil {
		cfg.Standing = func() Standing { return Standing{} }
	}
	l := &Ledger{cfg: cfg, space: cfg.Space, self: cfg.Self}
	closest := leafset.New(cfg.Self, SavedPerSide)
	for _, id := range cfg.Saved {
		closest.Insert(id)
	}
	l.closest = closest.All()
	for _, id := range l.closest {
		l.missing = append(l.missing, missing{id: id, saved: true, stale: slices.Contains(cfg.Stale, id)})
	}
	return l
}

// Doubt returns None if the node may report as absent what it has not found.
func (l *Ledger) Doubt(now mono.Time, q Query) Doubt {
	l.Standing = l.cfg.Standing()
	if len(l.missing) > 0 { // Otherwise the count does not matter.
		l.reached = l.cfg.Reached()
	}
	return l.doubt(now, q)
}

// OnJoined records that the node has become a member, with the given neighbors. Those of a join
// that it has abandoned do not count.
func (l *Ledger) OnJoined(now mono.Time, isNeighbor func(idspace.ID) bool) {
	l.joinedAt, l.first = now, l.cfg.Reached() == 0
	l.met = l.met || !l.first
	l.missing = slices.DeleteFunc(l.missing, func(m missing) bool { return isNeighbor(m.id) || (m.stale && l.met) })
	for i := range l.missing {
		if l.missing[i].lostAt == 0 {
			l.missing[i].lostAt = now
		}
	}
	if s := l.cfg.Standing(); l.first && s.NewSeed && !s.Standalone {
		l.OnFounded(now, FoundingTime)
	}
}

// OnClient records that the node has become a client. It then relies on the roots' evidence.
func (l *Ledger) OnClient(now mono.Time) {
	l.joinedAt, l.missing, l.met, l.silent = now, nil, true, false
}

// OnFounded records that the node's overlay counts as new for the given time.
func (l *Ledger) OnFounded(now mono.Time, left time.Duration) {
	l.foundedUntil = now.Add(min(left, FoundingTime))
}

// NewFor returns what is left of that time.
func (l *Ledger) NewFor(now mono.Time) time.Duration { return max(l.foundedUntil.Sub(now), 0) }

// OnMerge records that two overlays merge until the given time.
func (l *Ledger) OnMerge(until mono.Time) { l.mergeUntil = max(l.mergeUntil, until) }

// OnReached records that a member has come within reach. Config.Reached must already count it.
func (l *Ledger) OnReached(now mono.Time, id idspace.ID) {
	switch m := l.find(id); {
	case l.joinedAt == 0:
		return
	case m == nil && now.Sub(l.joinedAt) > VisitTime:
		l.arrivals = slices.DeleteFunc(l.arrivals, func(a arrival) bool { return a.id == id || now.Sub(a.at) > arrivalTTL })
		l.arrivals = push(l.arrivals, arrival{id, now})
	case m != nil && ((m.saved && l.restartsWith(now, id)) || len(l.missing) >= l.cfg.Reached()):
		apart := min(max(now.Sub(m.lostAt), HandOverTime), MoveTime)
		if m.saved && l.first { // It may have founded an overlay too.
			apart = MoveTime
		}
		l.returns = pushMove(l.returns, now, move{id, now.Add(apart)})
	}
	l.met = true
	l.visitors = slices.DeleteFunc(l.visitors, func(v idspace.ID) bool { return v == id })
	l.missing = slices.DeleteFunc(l.missing, func(m missing) bool { return m.id == id || m.stale })
}

// restartsWith reports whether id is a saved neighbor, and may have restarted with this node.
func (l *Ledger) restartsWith(now mono.Time, id idspace.ID) bool {
	return now.Sub(l.joinedAt) < FoundingTime && slices.Contains(l.closest, id)
}

// OnJoining records that a node joins this overlay, so that its data moves in good order. That is
// not certain when both have just restarted, because it may yet abandon its join.
func (l *Ledger) OnJoining(now mono.Time, id idspace.ID) {
	if !l.restartsWith(now, id) {
		l.Forget(id)
	}
}

// Forget records that a node is in no other part of the overlay, as when it has become a client or
// has been removed.
func (l *Ledger) Forget(id idspace.ID) {
	l.missing = slices.DeleteFunc(l.missing, func(m missing) bool { return m.id == id })
	l.returns = slices.DeleteFunc(l.returns, func(m move) bool { return m.id == id })
}

// OnSuspect records that a neighbor has fallen silent.
func (l *Ledger) OnSuspect() { l.quiet = true }

// IsQuiet reports whether OnHeard would change anything.
func (l *Ledger) IsQuiet() bool { return l.quiet }

// OnHeard records a message from a member.
func (l *Ledger) OnHeard() { l.quiet, l.silent = false, false }

// OnDeath records that a member has been found dead, so that this node may inherit its keys.
func (l *Ledger) OnDeath(now mono.Time, id idspace.ID) {
	l.deaths = pushMove(l.deaths, now, move{id, now.Add(MoveTime)})
}

// OnLost records that a member is out of reach, and when it was last heard. Config.Reached must
// still count it.
func (l *Ledger) OnLost(now mono.Time, id idspace.ID, heard mono.Time) {
	if l.endVisit(id, heard) {
		return
	}
	l.settle(heard)
	l.Forget(id)
	l.missing, l.silent = push(l.missing, missing{id: id, lostAt: now}), l.quiet
}

// OnLeft is like OnLost for a member that has handed over its data.
func (l *Ledger) OnLeft(now mono.Time, id idspace.ID) {
	if !l.endVisit(id, now) {
		l.settle(now)
	}
}

// OnUnlinked records that a neighbor has closed its link. Soon after a restart, a saved one has
// probably abandoned its join, and founded an overlay of its own.
func (l *Ledger) OnUnlinked(now mono.Time, id idspace.ID) {
	if l.restartsWith(now, id) && !l.IsMissing(id) {
		l.missing = push(l.missing, missing{id: id, lostAt: now, saved: true})
		l.OnMerge(now.Add(MoveTime))
	}
}

// OnTakenForDead records that a member has taken this node for dead, and may have stored pointers
// elsewhere. That is likely on busy hosts after a restart. Later claims are ignored, or one
// neighbor could keep this node in doubt.
func (l *Ledger) OnTakenForDead(now mono.Time, id idspace.ID) {
	if l.restartsWith(now, id) {
		l.OnMerge(now.Add(MoveTime))
	}
}

// OnPaused records that the node has just resumed after a pause of at most the given length. Its
// neighbors may have taken it for dead, which makes it one side of a partition that is healing.
// After a short pause they have little to hand over, and their connections are still open.
func (l *Ledger) OnPaused(now mono.Time, pause time.Duration) {
	l.OnMerge(now.Add(min(2*pause, MoveTime)))
}

// OnStopped records that a lost member has announced its end.
func (l *Ledger) OnStopped(id idspace.ID) {
	if m := l.find(id); m != nil {
		m.stopped, l.silent = true, false
	}
}

// OnRefused records that the host of a saved neighbor has refused a connection. That is weak
// evidence, because a firewall can refuse too, so it is not accepted for a member that was running
// a moment ago.
func (l *Ledger) OnRefused(id idspace.ID) {
	if m := l.find(id); m != nil && m.saved {
		m.stopped = true
	}
}

// endVisit forgets the arrival of a member, and reports whether it was a visitor.
func (l *Ledger) endVisit(id idspace.ID, heard mono.Time) bool {
	i := slices.IndexFunc(l.arrivals, func(a arrival) bool { return a.id == id })
	if i < 0 {
		return false
	}
	stay := heard.Sub(l.arrivals[i].at)
	l.arrivals = slices.Delete(l.arrivals, i, i+1)
	if stay < VisitTime {
		l.visitors = push(l.visitors, id)
	}
	return stay < VisitTime
}

// settle forgets the missing members whose data had been restored at the given time, provided that
// this node had no reason to think itself cut off then.
func (l *Ledger) settle(at mono.Time) {
	l.reached = l.cfg.Reached()
	if l.outOfReach(at, Storage{}) <= l.reached {
		l.missing = slices.DeleteFunc(l.missing, func(m missing) bool { return at.Sub(m.lostAt) >= MoveTime })
	}
}

// IsMissing reports whether a member is missing.
func (l *Ledger) IsMissing(id idspace.ID) bool { return l.find(id) != nil }

// Former is what a node expects of a former neighbor, and so what its next run should.
type Former uint8

// The expectations.
const (
	Expected Former = iota // the node thinks itself cut off from it
	Stale                  // it has left or is taken for dead, but may be the first to return
	Visitor
)

// Former classifies a node that is no longer a neighbor.
func (l *Ledger) Former(now mono.Time, id idspace.ID) Former {
	l.reached = l.cfg.Reached()
	lostSeveral := l.reached == 0 && len(l.missing) > 1 // They may have stored data for much longer.
	switch {
	case l.IsMissing(id) && (lostSeveral || l.outOfReach(now, Storage{}) > l.reached):
		return Expected
	case slices.Contains(l.visitors, id):
		return Visitor
	}
	return Stale
}

// Lost counts the missing members that this run has lost within the last d.
func (l *Ledger) Lost(now mono.Time, d time.Duration) (n int) {
	for _, m := range l.missing {
		if !m.saved && now.Sub(m.lostAt) < d {
			n++
		}
	}
	return n
}

func (l *Ledger) find(id idspace.ID) *missing {
	if i := slices.IndexFunc(l.missing, func(m missing) bool { return m.id == id }); i >= 0 {
		return &l.missing[i]
	}
	return nil
}

// push appends an entry. It displaces the oldest of a full list.
func push[T any](list []T, entry T) []T {
	return append(slices.Delete(list, 0, max(len(list)+1-maxEntries, 0)), entry)
}

// pushMove is like push, and removes the moves that are over.
func pushMove(list []move, now mono.Time, m move) []move {
	return push(slices.DeleteFunc(list, func(o move) bool { return o.until <= now }), m)
}
