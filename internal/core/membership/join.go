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

// joinStage is the progress of one join attempt. The package comment has the state diagram.
type joinStage uint8

const (
	// seeking: the join request was sent to a seed, which routes it to this node's surrogate.
	seeking joinStage = iota
	// refused: the join request was refused. The next seed is tried after a short delay.
	refused
	// inserting: the surrogate has replied and is inserting this node.
	inserting
	// incomplete: the insertion multicast missed some nodes that need to know this node. The next seed
	// is tried after a short delay.
	incomplete
	// draining: this node is inserted and about to become a member. It holds back new requests until
	// the requests that it has forwarded to members are answered.
	draining
)

// joinAttempt is the state of an attempt to join through one seed, including the results carried
// over from earlier attempts.
type joinAttempt struct {
	call  env.Call // the application's pending join call
	stage joinStage

	seeds          []idspace.ID
	more           bool         // seed discovery is still in progress
	turn           int          // number of attempts so far, over all rounds
	seedAnswered   bool         // the current seed has responded to a probe
	slow           int          // attempts that timed out although the seed was alive
	request        uint64       // call ID of the join request in flight; 0 if none
	earlierRequest uint64       // that of the previous attempt
	surrogate      idspace.ID   // the node that inserts this one; zero until its reply arrives
	unreachable    []idspace.ID // surrogates that failed to insert this node, to be avoided
	former         []idspace.ID // earlier attempts' surrogates, whose success reports still count
	insertedBy     []idspace.ID // nodes whose success report arrived before the join reply
	failure        string       // why this attempt has not succeeded, for the error message

	// notJoinedRefusals counts the attempts that reached only nodes that are still joining. These
	// attempts do not count towards JoinRounds, so only the caller's deadline ends such a join.
	notJoinedRefusals int
	// inserted is set once a surrogate reports success: every node that needs to know this node has
	// added it to its tables and transferred the pointers that this node is now root for. Later
	// attempts keep the flag, because they do not undo the insertion.
	inserted bool
	// late is set when a third of the join timeout has passed since the surrogate's reply. From then
	// on, the join no longer waits for prospective ring neighbors that have not responded. Later
	// attempts keep the flag if inserted is set.
	late bool
	// extensions counts how often the insertion has been given more time; see extendJoin.
	extensions int
	// suspendedUntil is set while a canceled join waits for its caller to retry; see suspendJoin.
	suspendedUntil mono.Time
}

// advance moves the attempt to stage s, unless it is already draining: no message from a peer may
// interrupt draining.
func (j *joinAttempt) advance(s joinStage) {
	if j.stage != draining {
		j.stage = s
	}
}

func (j *joinAttempt) suspended() bool { return j.suspendedUntil != 0 }

// awaits reports whether r replies to the join request, or belatedly accepts the previous one.
func (j *joinAttempt) awaits(r *wire.Routed) bool {
	return r.Call == j.request || r.Call != 0 && r.Call == j.earlierRequest && r.Refusal == wire.Refusal_REFUSAL_NONE
}

// finishedJoin records the last successful join, in case the caller canceled the join just as it
// succeeded. If that caller then retries, it gets a success rather than an "already joined" error.
type finishedJoin struct {
	call       env.Call
	as         surrogate.Phase
	callerGone bool
}

// OnJoin starts joining an overlay through j.Seeds. Without seeds, it founds a new overlay.
func (m *Member) OnJoin(e env.Env, j *env.JoinRequest) {
	if m.join.suspended() {
		m.resumeJoin(e, j)
		return
	}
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
		e.Deliver(&env.Outcome{Call: j.Call, Status: env.NoRoute, Error: "a client needs at least one seed"})
		return
	}
	m.tables.Phase, m.tables.Client = surrogate.Joining, j.Client
	m.join = joinAttempt{call: j.Call, seeds: seeds, more: j.More}
	m.partition.setSeeds(seeds)
	m.tables.Map.Bound(m.neighbors.perSlot())
	if len(seeds) == 0 {
		m.activate(e)
		return
	}
	e.Rand().Shuffle(len(seeds), func(a, b int) { seeds[a], seeds[b] = seeds[b], seeds[a] })
	m.askSeed(e)
}

// askSeed starts a join attempt through the next seed, or fails the join after JoinRounds rounds.
// It keeps the progress of earlier attempts, because on overloaded hosts the last missing message
// may still be in flight.
func (m *Member) askSeed(e env.Env) {
	if m.join.turn-m.join.notJoinedRefusals >= JoinRounds*len(m.join.seeds) {
		e.Deliver(&env.Outcome{Call: m.join.call, Status: env.NoRoute, Error: fmt.Sprintf(
			"join failed after %d rounds: last seed %s: %s", JoinRounds, m.seed().Short(), m.join.failure)})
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
		stage: seeking, call: m.join.call, seeds: m.join.seeds, more: m.join.more, turn: m.join.turn + 1, notJoinedRefusals: m.join.notJoinedRefusals, slow: slow, unreachable: m.join.unreachable,
		former: former[max(0, len(former)-wire.MaxExclude):], inserted: m.join.inserted, late: m.join.late && m.join.inserted,
		failure: "no reply to the join request", earlierRequest: m.join.request,
	}
	if m.join.turn == 2 && !m.tables.Client && !e.Congested() {
		e.Post(&env.Settle{By: m.join.seeds}) // find more seeds: a node on the path may drop requests
	}
	if m.tables.Client {
		m.routers.startSearch() // if the seed has no capacity, try the nodes that it knows
		m.candidates.probe(e, m.seed(), wire.Use_USE_SOLE)
	} else {
		m.candidates.probe(e, m.seed(), wire.Use_USE_NONE)
		m.sendJoinRequest(e)
	}
	m.setJoinTimer(e)
}

// excludeIfUnreached makes later join requests avoid surrogate id if it seems unable to insert this
// node, and reports whether it excluded id. There are two such cases:
//   - id has never responded to this node directly. Excluding it is faster than confirming that it
//     is unreachable.
//   - id replied but did not complete the insertion, so it may be malicious.
//
// If id was merely slow, its Inserted message is still accepted later.
func (m *Member) excludeIfUnreached(id idspace.ID) bool {
	_, reached := m.links.RTT(id)
	if reached && (m.join.stage != inserting || m.join.inserted) || len(m.join.unreachable) == maxUnreachableSurrogates || slices.Contains(m.join.unreachable, id) {
		return false
	}
	m.join.unreachable = append(m.join.unreachable, id)
	return true
}

// addSeeds adds seeds that were discovered during a join. The new seeds are tried next, and the
// round count restarts for all seeds.
func (m *Member) addSeeds(s *env.Seeds) {
	m.join.more = m.join.more && s.More
	added := slices.DeleteFunc(slices.Clone(s.IDs), func(id idspace.ID) bool {
		return id == m.tables.Self || slices.Contains(m.join.seeds, id)
	})
	if len(added) == 0 {
		return
	}
	now := (m.join.turn - 1) % len(m.join.seeds)
	m.join.seeds = slices.Insert(m.join.seeds, now+1, added...)
	m.join.turn, m.join.notJoinedRefusals, m.foundingClaim = now+1, 0, foundingClaim{}
}

// maxUnreachableSurrogates limits how many failed surrogates a join request asks routing to avoid.
// A surrogate usually fails because it and the joining node cannot reach each other; the next node
// on the ring then takes its place. Once the limit is reached, the seed itself performs the
// insertion, as the first member to receive the request.
const maxUnreachableSurrogates = wire.MaxExclude - 1

// sendJoinRequest routes the join request through the current seed, in the same packet as the probe
// of that seed. If the seed does not respond, the next attempt waits for the join timer, so that
// dead seeds are not retried in a tight loop.
func (m *Member) sendJoinRequest(e env.Env) {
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
		DeadlineMs: uint32(m.attemptTimeout() / time.Millisecond),
	}, m.seed())
}

func (m *Member) seed() idspace.ID {
	return m.join.seeds[(m.join.turn-1)%len(m.join.seeds)]
}

func (m *Member) setJoinTimer(e env.Env) {
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, m.attemptTimeout())
}

// maxDoublings limits how many times attemptTimeout doubles.
const maxDoublings = 2

// attemptTimeout returns how long to wait for the reply to a join request. The timeout doubles
// whenever an attempt times out although its seed is alive, which suggests congestion. A join
// transfers kilobytes of records, so fast retries would prolong the congestion.
func (m *Member) attemptTimeout() time.Duration {
	return JoinTimeout << min(m.join.slow, maxDoublings)
}

// isSeed reports whether id is the seed of the current join attempt and the surrogate has not
// replied yet. Until that reply, the seed must not be added to the tables.
func (m *Member) isSeed(id idspace.ID) bool {
	return m.tables.Phase == surrogate.Joining && !m.tables.Client && m.join.surrogate.IsZero() && m.join.turn > 0 && id == m.seed()
}

// OnReply handles the surrogate's reply to this node's join request. The reply carries node records
// from the surrogate, and neighbor map rows from the nodes on the request's path.
func (m *Member) OnReply(e env.Env, r *wire.Routed) {
	if m.tables.Phase != surrogate.Joining || !m.join.awaits(r) || !m.join.surrogate.IsZero() {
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
	m.join.advance(inserting)
	m.join.surrogate = trail[len(trail)-1]
	m.join.inserted = m.join.inserted || slices.Contains(m.join.insertedBy, m.join.surrogate)
	m.join.failure = fmt.Sprintf("insertion by surrogate %s timed out", m.join.surrogate.Short())
	m.router.Defer(e, m.join.surrogate, m.seed())
	for _, s := range m.join.seeds {
		m.known.ignoreUntil(s, mono.Time(0))
	}
	wait := m.attemptTimeout()
	if !m.join.late {
		wait /= 3
	}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, wait)
	if m.join.inserted {
		m.expectLinksOf(e, idspace.ID{})
	}
	m.expectLinksOf(e, m.join.surrogate)
	m.candidates.learn(e, b.Records)
	for _, l := range b.Lent {
		m.requestRowRecords(e, l)
	}
	m.joinProgress(e)
}

// requestRowRecords handles l, a neighbor map row that a node on the join request's path has
// contributed. If the row lists unknown nodes that could fill an empty slot or enter the leaf set,
// their records are requested from the row's sender. Nothing is requested from the surrogate, which
// sends its records anyway.
func (m *Member) requestRowRecords(e env.Env, l *wire.Loan) {
	source, err := m.candidates.note(e, l.Lender)
	if err != nil {
		e.Emit(&env.Dropped{Why: "join reply: " + err.Error()})
		return
	}
	m.candidates.consider(e, source)
	if source == m.join.surrogate {
		return
	}
	var unknown []byte
	for _, r := range wire.Refs(l.Refs) {
		if p := m.known.resolve(r); p != nil {
			m.candidates.consider(e, p.id)
		} else if m.neighbors.want(r.Guess()) >= wire.Use_USE_SOLE {
			unknown = wire.AppendRef(unknown, r)
		}
	}
	if len(unknown) > 0 {
		e.SendDial(source, &wire.RecordRequest{Refs: unknown}, env.Required)
	}
}

// OnInserted handles a surrogate's report on the multicast that announced this node. The report may
// arrive before the join reply that identifies the surrogate.
func (m *Member) OnInserted(e env.Env, from idspace.ID, i *wire.Inserted) {
	own := m.known.find(m.tables.Self)
	if from == m.incoming.surrogate {
		m.expectLinksOf(e, idspace.ID{})
	}
	switch {
	case m.tables.Phase != surrogate.Joining || m.join.request == 0 || i.Generation != own.stamp.Generation:
	case i.Failed > 0 && from == m.join.surrogate && m.join.stage == inserting:
		// A node that missed the multicast could still act as root for this node's keys, so retry the
		// join soon.
		m.join.late, m.join.inserted = true, false
		m.join.advance(incomplete)
		m.join.failure = fmt.Sprintf("multicast by surrogate %s failed in %d branches", from.Short(), i.Failed)
		e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, env.Jitter(e, m.attemptTimeout()/3))
	case i.Failed > 0:
	case from == m.join.surrogate || slices.Contains(m.join.former, from):
		m.join.inserted = true
		m.joinProgress(e)
	case m.join.surrogate.IsZero() && !slices.Contains(m.join.insertedBy, from):
		by := append(m.join.insertedBy, from)
		m.join.insertedBy = by[max(0, len(by)-wire.MaxExclude):]
	}
}

// joinTimeout handles the join timer, which limits the wait for the surrogate's reply, for the
// insertion, and for draining.
func (m *Member) joinTimeout(e env.Env) {
	switch {
	case m.tables.Phase != surrogate.Joining:
	case e.Now() < m.join.suspendedUntil:
		e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, m.join.suspendedUntil.Sub(e.Now()))
	case m.join.suspended():
		m.abandon(e)
	case m.join.stage == draining:
		m.activate(e)
	case !m.join.surrogate.IsZero() && !m.join.late:
		m.join.late = true
		m.expectLinksOf(e, idspace.ID{}) // stop waiting to be dialed: peers may be slow or unable to dial
		e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, m.attemptTimeout()*2/3)
		m.joinProgress(e)
	case m.joinAdvances(e):
		m.extendJoin(e)
	default:
		m.askSeed(e)
	}
}

// joinProgress starts the last stage of the join, draining, once two conditions hold: a surrogate
// has reported the insertion complete, and the closest ring neighbors have added this node to their
// tables.
func (m *Member) joinProgress(e env.Env) {
	if m.tables.Phase != surrogate.Joining || m.join.stage == draining || !m.join.inserted || m.join.suspended() {
		return
	}
	if !m.ringConfirmed() {
		return
	}
	m.join.stage = draining
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, JoinTimeout)
	m.router.Hold(e)
}

// OnDrained completes the join. It is called when all requests that this node forwarded while
// joining have been answered. From then on, no other node can answer as root for a key that this
// node owns.
func (m *Member) OnDrained(e env.Env) {
	if m.tables.Phase == surrogate.Joining && m.join.stage == draining {
		m.activate(e)
	}
}

// ringConfirmed reports whether the closest ring neighbors have added this node to their tables. At
// first it also waits for closer nodes that are not in the leaf set yet because their probes are
// pending. It stops waiting for those once join.late is set, because confirming that a node is dead
// takes too long.
func (m *Member) ringConfirmed() bool {
	nearest := leafset.New(m.tables.Self, confirmers)
	for _, id := range m.tables.Leaves.All() {
		nearest.Insert(id)
	}
	if !m.join.late {
		m.candidates.addPendingTo(nearest)
	}
	for _, id := range nearest.All() {
		l := m.links.Link(id)
		if l == nil || !m.tables.Leaves.Has(id) || !l.Suspect && l.Theirs == wire.Use_USE_NONE {
			return false
		}
	}
	return true
}

// confirmers is the number of ring neighbors on each side that must have added a joining node to
// their tables before that node becomes a member. Waiting for the whole leaf set of sixteen made
// joins 2.5 times slower.
const confirmers = 2

// activate makes this node a member: it may now answer as root, and periodic exchanges start.
func (m *Member) activate(e env.Env) {
	m.positionChecks, m.neighbors.joinedAt = 0, e.Now()
	m.checkPosition(e, m.join.seeds)
	m.finishJoin(e, surrogate.Active)
	m.exchanger.scheduleBoth(e)
	m.partition.begin(e)
	m.exchanger.requestRows(e)
}

// finishJoin reports a successful join to the caller and clears the join state.
func (m *Member) finishJoin(e env.Env, as surrogate.Phase) {
	e.StopTimer(env.TimerKey{Machine: env.Membership, What: timerJoin})
	m.neighbors.setJoined(as, e.Now())
	m.expectLinksOf(e, idspace.ID{})
	m.incoming.reset()
	e.Post(&env.Activated{})
	e.Emit(&env.Ready{})
	e.Deliver(&env.Outcome{Call: m.join.call})
	m.lastJoin = finishedJoin{call: m.join.call, as: as}
	m.join = joinAttempt{}
}

// OnCancel handles the cancellation of an application's call. If the call is the join in progress,
// the join is aborted. If the call is a join that has already succeeded, OnCancel records that the
// caller missed the result.
func (m *Member) OnCancel(e env.Env, call env.Call) {
	switch {
	case m.tables.Phase == surrogate.Joining && m.join.call == call:
		m.suspendJoin(e)
	case m.lastJoin.call == call && call != 0:
		m.lastJoin.callerGone = true
	}
}

// abandon rolls back a failed join. It closes all links, so that peers stop routing requests to
// this node. The peers get an Unlink rather than a Leave message, because this node may join again.
func (m *Member) abandon(e env.Env) {
	e.StopTimer(env.TimerKey{Machine: env.Membership, What: timerJoin})
	m.router.Defer(e, m.seed()) // forward held and future requests to the seed
	m.join = joinAttempt{}
	m.incoming.reset()
	for _, l := range m.links.All() {
		e.Send(l.ID, &wire.Unlink{})
	}
	e.Post(&env.Departing{})
	m.neighbors.reset(e)
}

var _ routing.Upcall = (*Member)(nil)

// OnLost is called when the join request could not be sent. It does nothing, because the join timer
// moves on to the next seed.
func (m *Member) OnLost(env.Env, *wire.Routed, wire.Refusal) {}
