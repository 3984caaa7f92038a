package membership

import (
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// joinStage is how far one attempt to join has come. The package comment draws the transitions.
type joinStage uint8

const (
	// seeking: the seed has been asked to route this node's request to its surrogate.
	seeking joinStage = iota
	// refused: the request came back with a refusal. The next seed is asked soon.
	refused
	// inserting: the surrogate has answered and inserts this node.
	inserting
	// incomplete: the surrogate could not tell all who need to know this node. The next seed is
	// asked soon.
	incomplete
	// draining: this node is inserted. It keeps new requests until those that it has passed on to
	// members are answered.
	draining
)

// joinAttempt is one attempt to join by way of one seed, and what this node remembers of the
// attempts before it.
type joinAttempt struct {
	call  env.Call // of the application, which waits for the join
	stage joinStage

	seeds        []idspace.ID
	more         bool         // other seeds are still being looked up
	turn         int          // seeds asked so far, in all rounds
	seedAnswered bool         // the seed has answered a probe
	slow         int          // how many living seeds have not brought the request back in time
	request      uint64       // call of the request that is on its way, 0 if none is
	surrogate    idspace.ID   // the node that inserts this one, zero until the request has come back
	unreachable  []idspace.ID // earlier surrogates that did not insert this node: requests go past them
	former       []idspace.ID // surrogates of earlier requests: their Inserted counts as well
	insertedBy   []idspace.ID // senders of an Inserted that came before the surrogate was known
	shortfall    string       // why this attempt has not succeeded yet, for the caller's error

	// fresh counts the turns that have met only nodes that are joining as well. They are no reason to
	// give up, however many there are: the caller's deadline ends such a join.
	fresh int
	// inserted: a surrogate has said that all nodes that need to know this one do, and have handed
	// over its pointers. It stays true in later attempts, for they do not undo it.
	inserted bool
	// late: a third of the time is over, and candidates that have not answered are not waited for.
	// It stays true in later attempts once this node is inserted.
	late bool
}

// reach notes the next stage. Nothing that others say ends the draining.
func (j *joinAttempt) reach(s joinStage) {
	if j.stage != draining {
		j.stage = s
	}
}

// finishedJoin is the last join that succeeded. Its caller may have given up at the same moment
// and ask again. Then it hears that this node has joined.
type finishedJoin struct {
	call       env.Call
	as         surrogate.Phase
	callerGone bool
}

// OnJoin begins to look for this node's place. Without seeds it founds an overlay.
func (m *Member) OnJoin(e env.Env, j *env.JoinRequest) {
	if m.tables.Phase != surrogate.Idle {
		if m.lastJoin.callerGone && m.lastJoin.as == m.tables.Phase && j.Client == m.tables.Client {
			m.lastJoin = finishedJoin{}
			e.Deliver(&env.Outcome{Call: j.Call})
			return
		}
		e.Deliver(&env.Outcome{Call: j.Call, Status: env.Busy, Error: "already joined or joining"})
		return
	}
	seeds := slices.DeleteFunc(slices.Clone(j.Seeds), func(id idspace.ID) bool { return id == m.tables.Self })
	if j.Client && len(seeds) == 0 {
		e.Deliver(&env.Outcome{Call: j.Call, Status: env.NoRoute, Error: "a client needs somebody to join by"})
		return
	}
	m.tables.Phase, m.tables.Client = surrogate.Joining, j.Client
	m.join = joinAttempt{call: j.Call, seeds: seeds, more: j.More}
	m.partition.setSeeds(seeds)
	m.tables.Map.Bound(m.perSlot())
	if len(seeds) == 0 {
		m.activate(e)
		return
	}
	e.Rand().Shuffle(len(seeds), func(a, b int) { seeds[a], seeds[b] = seeds[b], seeds[a] })
	m.askSeed(e)
}

// askSeed probes the next seed and begins a new attempt, or gives up after enough rounds. What
// earlier attempts have achieved stays: where processors are busy the last message that is
// missing may be on its way.
func (m *Member) askSeed(e env.Env) {
	if m.join.turn-m.join.fresh >= m.cfg.JoinRounds*len(m.join.seeds) {
		e.Deliver(&env.Outcome{Call: m.join.call, Status: env.NoRoute, Error: fmt.Sprintf(
			"no seed brought this node in, in %d rounds: %s, asked last, %s", m.cfg.JoinRounds, m.seed().Short(), m.join.shortfall)})
		m.abandon(e)
		return
	}
	slow, unreached := m.join.slow, false
	if s := m.join.surrogate; !s.IsZero() && m.join.stage != incomplete {
		unreached = m.excludeIfUnreached(s)
	}
	if m.join.seedAnswered && m.join.stage != refused && m.join.stage != incomplete && (!unreached || len(m.join.unreachable) > 1) {
		slow++
	}
	former := m.join.former
	if s := m.join.surrogate; !s.IsZero() && !slices.Contains(former, s) {
		former = append(former, s)
	}
	m.join = joinAttempt{
		stage: seeking, call: m.join.call, seeds: m.join.seeds, more: m.join.more, turn: m.join.turn + 1, fresh: m.join.fresh, slow: slow, unreachable: m.join.unreachable,
		former: former[max(0, len(former)-wire.MaxExclude):], inserted: m.join.inserted, late: m.join.late && m.join.inserted,
		shortfall: "did not answer, nor did whom it led to",
	}
	if m.join.turn == 2 && !m.tables.Client {
		e.Post(&env.Settle{By: m.join.seeds}) // somebody on the way may have dropped the request
	}
	if m.tables.Client {
		m.seeksRouters = true // a seed that has no room knows others
		m.probe(e, m.seed(), wire.Use_USE_SOLE)
	} else {
		m.probe(e, m.seed(), wire.Use_USE_NONE)
		m.request(e)
	}
	m.setJoinTimer(e)
}

// excludeIfUnreached has further requests exclude a node to which they have led, if this one has
// heard nothing of it so far, and reports whether they will. To find out that it is out of reach
// takes longer. A node that has answered and not inserted this one is excluded, too: it may not
// want to. If it is only slow, its word counts later.
func (m *Member) excludeIfUnreached(id idspace.ID) bool {
	_, reached := m.links.RTT(id)
	if reached && (m.join.stage != inserting || m.join.inserted) || len(m.join.unreachable) == maxUnreachableSurrogates || slices.Contains(m.join.unreachable, id) {
		return false
	}
	m.join.unreachable = append(m.join.unreachable, id)
	return true
}

// joinByMore takes seeds that were found while a join is under way. They are asked next, and all
// seeds get all their rounds again.
func (m *Member) joinByMore(s *env.Seeds) {
	m.join.more = m.join.more && s.More
	news := slices.DeleteFunc(slices.Clone(s.IDs), func(id idspace.ID) bool {
		return id == m.tables.Self || slices.Contains(m.join.seeds, id)
	})
	if len(news) == 0 {
		return
	}
	now := (m.join.turn - 1) % len(m.join.seeds)
	m.join.seeds = slices.Insert(m.join.seeds, now+1, news...)
	m.join.turn, m.join.fresh, m.foundingClaim = now+1, 0, foundingClaim{}
}

// maxUnreachableSurrogates bounds the surrogates that a request excludes because they did not
// insert this node: mostly the two cannot reach each other. The next node on the ring inserts it
// instead. If the request excludes so many, the first member that gets it inserts this node, and
// that is the seed.
const maxUnreachableSurrogates = wire.MaxExclude - 1

// request asks the seed to route the join request. It goes out in the same packet as the probe. A
// seed that does not answer is left to the timer, so that a dead one is not asked in a tight
// loop.
func (m *Member) request(e env.Env) {
	own := m.known.find(m.tables.Self)
	m.join.request = e.Rand().Uint64()
	excluded := slices.Clone(m.tables.Self[:])
	for _, s := range m.join.unreachable {
		excluded = append(excluded, s[:]...)
	}
	m.router.Defer(e, m.seed())
	m.router.RouteVia(e, &wire.Routed{
		Call: m.join.request, Key: m.tables.Self[:], BodyKind: wire.BodyKind_BODY_JOIN,
		Body: wire.Pack(&wire.Join{Record: own.record}), Excluded: excluded,
		DeadlineMs: uint32(m.joinTime() / time.Millisecond),
	}, m.seed())
}

func (m *Member) seed() idspace.ID {
	return m.join.seeds[(m.join.turn-1)%len(m.join.seeds)]
}

func (m *Member) setJoinTimer(e env.Env) {
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, m.joinTime())
}

// maxDoublings bounds how often joinTime doubles.
const maxDoublings = 2

// joinTime is how long a seed has to bring the request back. It doubles after each seed that
// lives and was too slow. A join carries some kilobytes of records: repeating it while links are
// full keeps them full, for others too.
func (m *Member) joinTime() time.Duration {
	return m.cfg.JoinTimeout << min(m.join.slow, maxDoublings)
}

// isSeed reports whether id is the seed of the present attempt. It is no candidate for the tables
// yet.
func (m *Member) isSeed(id idspace.ID) bool {
	return m.tables.Phase == surrogate.Joining && !m.tables.Client && m.join.surrogate.IsZero() && m.join.turn > 0 && id == m.seed()
}

// OnReply takes the surrogate's answer: it inserts this node. The rows in it were lent by nodes
// on the way, which also have the records of the nodes named there.
func (m *Member) OnReply(e env.Env, r *wire.Routed) {
	if m.tables.Phase != surrogate.Joining || m.join.request != r.Call || !m.join.surrogate.IsZero() {
		return
	}
	if r.Refusal != wire.Refusal_REFUSAL_NONE {
		m.joinRefused(e, r)
		return
	}
	b, err := wire.Unpack(r.Body, new(wire.JoinReply))
	trail := wire.IDs(r.Trail)
	if err == nil && len(trail) == 0 {
		err = errNoTrail
	}
	if err != nil {
		e.Emit(&env.Dropped{Why: "join reply: " + err.Error()})
		return
	}
	m.join.reach(inserting)
	m.join.surrogate = trail[len(trail)-1]
	m.join.inserted = m.join.inserted || slices.Contains(m.join.insertedBy, m.join.surrogate)
	m.join.shortfall = fmt.Sprintf("led to %s, which did not finish in time", m.join.surrogate.Short())
	m.router.Defer(e, m.join.surrogate, m.seed())
	for _, s := range m.join.seeds {
		m.known.ignoreUntil(s, mono.Time(0))
	}
	wait := m.joinTime()
	if !m.join.late {
		wait /= 3
	}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, wait)
	if m.join.inserted {
		m.expectLinksOf(e, idspace.ID{})
	}
	m.expectLinksOf(e, m.join.surrogate)
	m.learn(e, b.Records)
	for _, l := range b.Lent {
		m.askLender(e, l)
	}
	m.joinProgress(e)
}

// askLender asks a node on the way for the records of the nodes in its row for which this node
// has room. The surrogate sends its own without being asked.
func (m *Member) askLender(e env.Env, l *wire.Loan) {
	lender, err := m.note(e, l.Lender)
	if err != nil {
		e.Emit(&env.Dropped{Why: "join reply: " + err.Error()})
		return
	}
	m.consider(e, lender)
	if lender == m.join.surrogate {
		return
	}
	var strangers []byte
	for _, r := range wire.Refs(l.Refs) {
		if p := m.known.resolve(r); p != nil {
			m.consider(e, p.id)
		} else if m.want(r.Guess()) >= wire.Use_USE_SOLE {
			strangers = wire.AppendRef(strangers, r)
		}
	}
	if len(strangers) > 0 {
		e.SendDial(lender, &wire.RecordRequest{Refs: strangers})
	}
}

// OnInserted takes a surrogate's report of the multicast to all nodes that need to know this one.
// It may arrive before the reply that says who the surrogate is.
func (m *Member) OnInserted(e env.Env, from idspace.ID, i *wire.Inserted) {
	own := m.known.find(m.tables.Self)
	if from == m.incoming.surrogate {
		m.expectLinksOf(e, idspace.ID{})
	}
	switch {
	case m.tables.Phase != surrogate.Joining || m.join.request == 0 || i.Generation != own.stamp.Generation:
	case i.Failed > 0 && from == m.join.surrogate && m.join.stage == inserting:
		// Somebody may still answer without knowing this node: it asks again, soon.
		m.join.late, m.join.inserted = true, false
		m.join.reach(incomplete)
		m.join.shortfall = fmt.Sprintf("led to %s, which could not tell %d of those who need to know", from.Short(), i.Failed)
		e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, env.Jitter(e, m.joinTime()/3))
	case i.Failed > 0:
	case from == m.join.surrogate || slices.Contains(m.join.former, from):
		m.join.inserted = true
		m.joinProgress(e)
	case m.join.surrogate.IsZero() && !slices.Contains(m.join.insertedBy, from):
		by := append(m.join.insertedBy, from)
		m.join.insertedBy = by[max(0, len(by)-wire.MaxExclude):]
	}
}

// joinTimeout ends a wait: for a seed, for the insertion, or for answers to what was passed on.
func (m *Member) joinTimeout(e env.Env) {
	switch {
	case m.tables.Phase != surrogate.Joining:
	case m.join.stage == draining:
		m.activate(e)
	case !m.join.surrogate.IsZero() && !m.join.late:
		m.join.late = true
		m.expectLinksOf(e, idspace.ID{}) // others may be unable to dial this node, or are slow
		e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, m.joinTime()*2/3)
		m.joinProgress(e)
	default:
		m.askSeed(e)
	}
}

// joinProgress begins the draining when this node is inserted and its nearest neighbors on the
// ring point at it.
func (m *Member) joinProgress(e env.Env) {
	if m.tables.Phase != surrogate.Joining || m.join.stage == draining || !m.join.inserted {
		return
	}
	if !m.ringConfirmed() {
		return
	}
	m.join.stage = draining
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, m.cfg.JoinTimeout)
	m.router.Hold(e)
}

// OnDrained activates this node: no other node can still answer a request for a key that is now
// its own.
func (m *Member) OnDrained(e env.Env) {
	if m.tables.Phase == surrogate.Joining && m.join.stage == draining {
		m.activate(e)
	}
}

// ringConfirmed reports whether the nodes next to this one on the ring point at it. Candidates
// that are at the gate, or wait for it, may be next to it, so they count too until the attempt is
// late: to find out that some are dead would take too long.
func (m *Member) ringConfirmed() bool {
	nearest := leafset.New(m.tables.Self, confirmers)
	for _, id := range m.tables.Leaves.All() {
		nearest.Insert(id)
	}
	if !m.join.late {
		for id := range m.gate.probing { // a set: order does not matter
			nearest.Insert(id)
		}
		for _, id := range m.gate.queue {
			nearest.Insert(id)
		}
		for _, id := range m.incoming.expected {
			nearest.Insert(id)
		}
	}
	for _, id := range nearest.All() {
		l := m.links.Link(id)
		if l == nil || !m.tables.Leaves.Has(id) || !l.Suspect && l.Theirs == wire.Use_USE_NONE {
			return false
		}
	}
	return true
}

// confirmers is how many members of the leaf set on each side must point at this node before it
// is active. With all sixteen a join took two and a half times as long.
const confirmers = 2

// activate makes this node a member: it may answer as root, and its exchanges begin.
func (m *Member) activate(e env.Env) {
	m.settled = 0
	m.settle(e, m.join.seeds)
	m.finishJoin(e, surrogate.Active)
	m.schedule(e, timerLeaf, m.cfg.LeafPeriod)
	m.schedule(e, timerRow, m.cfg.RowPeriod)
	m.partition.begin(e)
	for level := range m.tables.Map.Levels() {
		if to, ok := m.randomOf(e, m.tables.Map.Row(level)); ok {
			m.sendRow(e, to, rowToSend{level: level, ask: true})
		}
	}
}

// finishJoin ends a join that has succeeded.
func (m *Member) finishJoin(e env.Env, as surrogate.Phase) {
	e.StopTimer(env.TimerKey{Machine: env.Membership, What: timerJoin})
	m.tables.Phase, m.activated = as, e.Now()
	m.expectLinksOf(e, idspace.ID{})
	m.incoming = incomingLinks{}
	e.Post(&env.Activated{})
	e.Emit(&env.Ready{})
	e.Deliver(&env.Outcome{Call: m.join.call})
	m.lastJoin = finishedJoin{call: m.join.call, as: as}
	m.join = joinAttempt{}
}

// OnCancel ends a join whose caller has given up.
func (m *Member) OnCancel(e env.Env, call env.Call) {
	switch {
	case m.tables.Phase == surrogate.Joining && m.join.call == call:
		m.abandon(e)
	case m.lastJoin.call == call && call != 0:
		m.lastJoin.callerGone = true
	}
}

// abandon undoes a join that has failed. Nodes that know this one by now must not route to it,
// because it cannot answer. It sends no Leave, for it may join again.
func (m *Member) abandon(e env.Env) {
	e.StopTimer(env.TimerKey{Machine: env.Membership, What: timerJoin})
	m.router.Defer(e, m.seed()) // passes on what was held, and what still comes
	m.join, m.incoming = joinAttempt{}, incomingLinks{}
	for _, l := range m.links.All() {
		e.Send(l.ID, &wire.Unlink{})
	}
	e.Post(&env.Departing{})
	m.forgetAll(e)
}

var _ routing.Upcall = (*Member)(nil)

// OnLost is told of a join request that could not leave this node. The timer asks the next seed.
func (m *Member) OnLost(env.Env, *wire.Routed, wire.Refusal) {}
