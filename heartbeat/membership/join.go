package membership

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// joiner runs this node's own join (JSAC §III-C; docs/protocol/membership.md §5.7). insert.go has
// what the other nodes do meanwhile. The steps, in order:
//
//  1. onJoin, askSeed: it probes a seed, and routes a join request through it to its own ID. The
//     request ends at the current root of that ID, the surrogate.
//  2. onReply: the surrogate's reply lists nodes. The joiner probes them and those that it learns
//     of later. Each that responds enters its tables, as far as there is room.
//  3. onInserted: the surrogate reports that the nodes that need to know the joiner have added it
//     to their tables, and have handed over the pointers that it is now root for. A large
//     hand-over continues afterwards, and the joiner reports no absence until it has ended.
//  4. drainIfReady: once its closest ring neighbors have it in their tables too, or are
//     suspected, it holds back new requests, and waits for the replies to those it has forwarded.
//  5. onDrained, activate: it becomes a member. It starts a lookup that verifies its ring position,
//     reports success to the caller, and starts table exchanges and self-probes.
//
// A refusal, a failed multicast or a timeout before step 4 leads back to step 1 with the next seed,
// for up to JoinRounds rounds. An insertion that is slow but advances first gets more time. A node
// without seeds founds an overlay, and skips to step 5. So does the node with the smallest ID if no
// seed is a member. A client only probes seeds and the nodes that they list, and has joined when
// one agrees to be its router.
//
// Unlike in JSAC, the joiner rather than the surrogate decides when it is a member. A join attempt
// has these stages:
//
//	           surrogate replies                inserted and confirmed
//	seeking ──────────────────────► inserting ─────────────────────────► draining ──► member
//	 │    ▲                          │   │
//	 │    │    try the next seed     │   │ multicast missed nodes
//	 │    ├──────────────────────────┘   ▼
//	 │    ├───────────────────────── incomplete
//	 ▼    │
//	refused
//
// A joiner is inserted when a surrogate reports that the multicast succeeded, and confirmed when
// its ring neighbors have added it to their tables. A report from the surrogate of an earlier
// attempt is also accepted, so draining can follow any stage.
//
// Invariant: a joiner forwards the requests that it receives. It answers as root only after these
// have been answered or have timed out, so a key never has two roots at the same time.
type joiner struct {
	nodeState
	router     *routing.Router
	neighbors  *neighborTables
	routers    *routerSet
	incoming   *incomingLinks
	candidates *probeQueue
	absence    *absence.Ledger
	position   *positionCheck
	exchanges  exchangeStarter
	selfProbes selfProbeStarter

	attempt       joinAttempt
	foundingClaim foundingClaim
	last          finishedJoin
}

// exchangeStarter starts the table exchanges of a new member. See exchanger.
type exchangeStarter interface {
	scheduleBoth(env.Env)
	requestRows(env.Env)
}

// selfProbeStarter starts the partition detection of a new member. See partitionHealer.
type selfProbeStarter interface {
	setSeeds([]idspace.ID)
	begin(env.Env)
}

var joinTimer = timerKey(timerJoin)

// joinStage is the progress of one join attempt. See the diagram at joiner.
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
	eager          bool         // see env.JoinRequest
	turn           int          // number of attempts so far, over all rounds
	seedAnswered   bool         // the current seed has responded to a probe
	slow           int          // attempts that timed out although the seed was alive
	early          bool         // skipping has led to the second round, so a timeout is not counted in slow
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
	// extensions counts how often the insertion has been given more time; see extend.
	extensions int
	// suspendedUntil is set while a canceled join waits for its caller to retry; see suspend.
	suspendedUntil mono.Time
}

// advance moves the attempt to stage s, unless it is already draining: no message from a peer may
// interrupt draining.
func (a *joinAttempt) advance(s joinStage) {
	if a.stage != draining {
		a.stage = s
	}
}

func (a *joinAttempt) suspended() bool { return a.suspendedUntil != 0 }

// awaits reports whether r replies to the join request, or belatedly accepts the previous one.
func (a *joinAttempt) awaits(r *wire.Routed) bool {
	acceptsEarlier := r.Call != 0 && r.Call == a.earlierRequest && r.Refusal == wire.Refusal_REFUSAL_NONE
	return r.Call == a.request || acceptsEarlier
}

// finishedJoin records the last successful join, in case the caller canceled the join just as it
// succeeded. If that caller then retries, it gets a success rather than an "already joined" error.
type finishedJoin struct {
	call       env.Call
	as         surrogate.Phase
	callerGone bool
}

// onJoin starts joining an overlay through r.Seeds. Without seeds, it founds a new overlay.
func (j *joiner) onJoin(e env.Env, r *env.JoinRequest) {
	if j.attempt.suspended() {
		j.resume(e, r)
		return
	}
	if j.tables.Phase != surrogate.Idle {
		if j.last.callerGone && j.last.as == j.tables.Phase && r.Client == j.tables.Client {
			j.last = finishedJoin{}
			e.Deliver(&env.Outcome{Call: r.Call})
			return
		}
		e.Deliver(&env.Outcome{Call: r.Call, Status: env.Busy, Error: "already joined or joining"})
		return
	}
	seeds := deleteID(slices.Clone(r.Seeds), j.tables.Self)
	if r.Client && len(seeds) == 0 {
		e.Deliver(&env.Outcome{Call: r.Call, Status: env.NoRoute, Error: "a client needs at least one seed"})
		return
	}
	j.tables.Phase, j.tables.Client = surrogate.Joining, r.Client
	j.attempt = joinAttempt{call: r.Call, seeds: seeds, more: r.More, eager: r.Eager}
	j.selfProbes.setSeeds(seeds)
	j.tables.Map.Bound(j.neighbors.perSlot())
	if len(seeds) == 0 {
		j.activate(e)
		return
	}
	e.Rand().Shuffle(len(seeds), func(a, b int) { seeds[a], seeds[b] = seeds[b], seeds[a] })
	j.askSeed(e)
}

// askSeed starts a join attempt through the next seed, or fails the join after JoinRounds rounds.
func (j *joiner) askSeed(e env.Env) {
	if j.attempt.turn-j.attempt.notJoinedRefusals >= JoinRounds*len(j.attempt.seeds) {
		e.Deliver(&env.Outcome{Call: j.attempt.call, Status: env.NoRoute, Error: fmt.Sprintf(
			"join failed after %d rounds: last seed %s: %s", JoinRounds, j.seed().Short(), j.attempt.failure)})
		j.abandon(e)
		return
	}
	j.replaceSilentSeed(e)
	j.nextAttempt()
	if j.attempt.turn == 2 && !j.tables.Client && !e.Congested() {
		e.Post(&env.Settle{By: j.attempt.seeds}) // find more seeds: a node on the path may drop requests
	}
	if j.tables.Client {
		j.routers.startSearch() // if the seed has no capacity, try the nodes that it knows
		j.candidates.probe(e, j.seed(), wire.Use_USE_SOLE)
	} else {
		j.skipUnreachableSeeds(e)
		j.candidates.probe(e, j.seed(), wire.Use_USE_NONE)
		j.sendRequest(e)
	}
	e.SetTimer(joinTimer, j.attemptTimeout())
}

// sendRequest routes the join request through the current seed, in the same packet as the probe
// of that seed. If the seed does not respond, the next attempt waits for the join timer, so that
// dead seeds are not retried in a tight loop.
func (j *joiner) sendRequest(e env.Env) {
	j.attempt.request = e.Rand().Uint64()
	excluded := slices.Clone(j.tables.Self[:])
	for _, s := range j.attempt.unreachable {
		excluded = append(excluded, s[:]...)
	}
	j.router.Defer(e, j.seed())
	j.router.RouteVia(e, &wire.Routed{
		Call: j.attempt.request, Key: j.tables.Self[:], BodyKind: wire.BodyKind_BODY_JOIN,
		Body: wire.Pack(&wire.Join{Record: j.known.record(j.tables.Self)}), Excluded: excluded,
		DeadlineMs: uint32(j.attemptTimeout() / time.Millisecond),
	}, j.seed())
}

// onReply handles the surrogate's reply to this node's join request. The reply carries node records
// from the surrogate, and neighbor map rows from the nodes on the request's path.
func (j *joiner) onReply(e env.Env, r *wire.Routed) {
	if !j.isJoining() || !j.attempt.awaits(r) || !j.attempt.surrogate.IsZero() {
		return
	}
	if r.Refusal != wire.Refusal_REFUSAL_NONE {
		j.onRefused(e, r)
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
	j.absence.OnFounded(e.Now(), time.Duration(b.NewMs)*time.Millisecond)
	j.attempt.advance(inserting)
	j.attempt.surrogate = trail[len(trail)-1]
	j.attempt.inserted = j.attempt.inserted || slices.Contains(j.attempt.insertedBy, j.attempt.surrogate)
	j.attempt.failure = fmt.Sprintf("insertion by surrogate %s timed out", j.attempt.surrogate.Short())
	j.router.Defer(e, j.attempt.surrogate, j.seed())
	for _, s := range j.attempt.seeds {
		j.known.ignoreUntil(s, mono.Time(0))
	}
	wait := j.attemptTimeout()
	if !j.attempt.late {
		wait /= 3
	}
	e.SetTimer(joinTimer, wait)
	if j.attempt.inserted {
		j.expectLinksOf(e, idspace.ID{})
	}
	j.expectLinksOf(e, j.attempt.surrogate)
	j.candidates.learn(e, b.Records)
	for _, l := range b.Lent {
		j.requestRowRecords(e, l)
	}
	j.drainIfReady(e)
}

// requestRowRecords handles l, a neighbor map row that a node on the join request's path has
// contributed. If the row lists unknown nodes that could fill an empty slot or enter the leaf set,
// their records are requested from the row's sender. Nothing is requested from the surrogate, which
// sends its records anyway.
func (j *joiner) requestRowRecords(e env.Env, l *wire.Loan) {
	source, err := j.candidates.note(e, l.Lender)
	if err != nil {
		e.Emit(&env.Dropped{Why: "join reply: " + err.Error()})
		return
	}
	j.candidates.consider(e, source)
	if source == j.attempt.surrogate {
		return
	}
	var unknown []byte
	for _, r := range wire.Refs(l.Refs) {
		if p := j.known.resolve(r); p != nil {
			j.candidates.consider(e, p.id)
		} else if j.neighbors.want(r.Guess()) >= wire.Use_USE_SOLE {
			unknown = wire.AppendRef(unknown, r)
		}
	}
	if len(unknown) > 0 {
		e.SendDial(source, &wire.RecordRequest{Refs: unknown}, env.Required)
	}
}

// onInserted handles a surrogate's report on the multicast that announced this node. The report may
// arrive before the join reply that identifies the surrogate.
func (j *joiner) onInserted(e env.Env, from idspace.ID, i *wire.Inserted) {
	if from == j.incoming.surrogate {
		j.expectLinksOf(e, idspace.ID{})
	}
	switch {
	case !j.isJoining() || j.attempt.request == 0 || i.Generation != j.known.generation(j.tables.Self):
	case i.Failed > 0 && from == j.attempt.surrogate && j.attempt.stage == inserting:
		// A node that missed the multicast could still act as root for this node's keys, so retry the
		// join soon.
		j.attempt.late, j.attempt.inserted = true, false
		j.attempt.advance(incomplete)
		j.attempt.failure = fmt.Sprintf("multicast by surrogate %s failed in %d branches", from.Short(), i.Failed)
		e.SetTimer(joinTimer, env.Jitter(e, j.attemptTimeout()/3))
	case i.Failed > 0:
	case from == j.attempt.surrogate || slices.Contains(j.attempt.former, from):
		j.attempt.inserted = true
		j.drainIfReady(e)
	case j.attempt.surrogate.IsZero() && !slices.Contains(j.attempt.insertedBy, from):
		by := append(j.attempt.insertedBy, from)
		j.attempt.insertedBy = by[max(0, len(by)-wire.MaxExclude):]
	}
}

// drainIfReady starts the last stage of the join, draining, once two conditions hold: a surrogate
// has reported the insertion complete, and the closest ring neighbors have added this node to their
// tables.
func (j *joiner) drainIfReady(e env.Env) {
	if !j.isJoining() || j.attempt.stage == draining || !j.attempt.inserted || j.attempt.suspended() {
		return
	}
	if !j.ringConfirmed() {
		return
	}
	j.attempt.stage = draining
	e.SetTimer(joinTimer, JoinTimeout)
	j.router.Hold(e)
}

// ringConfirmed reports whether the closest ring neighbors have added this node to their tables. At
// first it also waits for closer nodes that are not in the leaf set yet because their probes are
// pending. It stops waiting for those once late is set, because confirming that a node is dead
// takes too long.
func (j *joiner) ringConfirmed() bool {
	nearest := leafset.New(j.tables.Self, confirmers)
	for _, id := range j.tables.Leaves.All() {
		nearest.Insert(id)
	}
	if !j.attempt.late {
		j.candidates.addPendingTo(nearest)
	}
	for _, id := range nearest.All() {
		l := j.links.Link(id)
		if l == nil || !j.tables.Leaves.Has(id) {
			return false
		}
		if awaited := !l.Suspect && !l.UsedByPeer(); awaited {
			return false
		}
	}
	return true
}

// confirmers is the number of ring neighbors on each side that must have added a joining node to
// their tables before that node becomes a member. Waiting for the whole leaf set of sixteen made
// joins 2.5 times slower.
const confirmers = 2

// onDrained completes the join. It is called when all requests that this node forwarded while
// joining have been answered. From then on, no other node can answer as root for a key that this
// node owns.
func (j *joiner) onDrained(e env.Env) {
	if j.isJoining() && j.attempt.stage == draining {
		j.activate(e)
	}
}

// activate makes this node a member: it may now answer as root, and periodic exchanges start.
func (j *joiner) activate(e env.Env) {
	j.position.begin(e, j.attempt.seeds)
	j.finish(e, surrogate.Active)
	j.exchanges.scheduleBoth(e)
	j.selfProbes.begin(e)
	j.exchanges.requestRows(e)
}

// finish reports a successful join to the caller and clears the join state.
func (j *joiner) finish(e env.Env, as surrogate.Phase) {
	e.StopTimer(joinTimer)
	j.neighbors.setJoined(as, e.Now())
	j.expectLinksOf(e, idspace.ID{})
	j.incoming.reset()
	e.Post(&env.Activated{})
	e.Emit(&env.Ready{})
	e.Deliver(&env.Outcome{Call: j.attempt.call})
	j.last = finishedJoin{call: j.attempt.call, as: as}
	j.attempt = joinAttempt{}
}

// onTimer handles the join timer, which limits the wait for the surrogate's reply, for the
// insertion, and for draining.
func (j *joiner) onTimer(e env.Env) {
	switch {
	case !j.isJoining():
	case e.Now() < j.attempt.suspendedUntil:
		e.SetTimer(joinTimer, j.attempt.suspendedUntil.Sub(e.Now()))
	case j.attempt.suspended():
		j.abandon(e)
	case j.attempt.stage == draining:
		j.activate(e)
	case !j.attempt.surrogate.IsZero() && !j.attempt.late:
		j.attempt.late = true
		j.expectLinksOf(e, idspace.ID{}) // stop waiting to be dialed: peers may be slow or unable to dial
		e.SetTimer(joinTimer, j.attemptTimeout()*2/3)
		j.drainIfReady(e)
	case j.advances(e):
		j.extend(e)
	default:
		j.askSeed(e)
	}
}

// restart starts a join in progress over, after this node's generation has changed.
func (j *joiner) restart(e env.Env) {
	switch {
	case !j.isJoining() || j.attempt.stage == draining:
	case j.attempt.suspended():
		j.abandon(e)
	default:
		j.attempt.former, j.attempt.inserted, j.attempt.request = nil, false, 0
		j.askSeed(e)
	}
}

// onCancel handles the cancellation of an application's call. If the call is the join in progress,
// the join is aborted. If the call is a join that has already succeeded, onCancel records that the
// caller missed the result.
func (j *joiner) onCancel(e env.Env, call env.Call) {
	switch {
	case j.isJoining() && j.attempt.call == call:
		j.suspend(e)
	case j.last.call == call && call != 0:
		j.last.callerGone = true
	}
}

// abandon rolls back a failed join. It closes all links, so that peers stop routing requests to
// this node. The peers get an Unlink rather than a Leave message, because this node may join again.
// The next join must then rely neither on their backpointers, nor on the probes in flight.
func (j *joiner) abandon(e env.Env) {
	e.StopTimer(joinTimer)
	j.router.Defer(e, j.seed()) // forward held and future requests to the seed
	j.attempt = joinAttempt{}
	j.incoming.reset()
	for _, l := range j.links.All() {
		e.Send(l.ID, &wire.Unlink{})
		e.Post(&env.Use{Peer: l.ID, Unlinked: true})
	}
	j.candidates.outdated = maps.Clone(j.candidates.probing)
	e.Post(&env.Departing{})
	j.neighbors.reset(e)
}

// giveUp fails the join because this node is leaving. The leave closes the links.
func (j *joiner) giveUp(e env.Env) {
	e.Deliver(&env.Outcome{Call: j.attempt.call, Status: env.NotJoined, Error: "left while joining"})
	e.StopTimer(joinTimer)
	j.attempt = joinAttempt{}
}
