package publish

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// single is the extra state of a single-object publication. One request is routed to each of the
// object's roots. Each request stores a pointer at every node on its path, and is retried until the
// root replies.
type single struct {
	signed  *wire.SignedRecord
	until   mono.Time   // no request is retried after this time
	roots   []rootState // indexed by salt
	raised  int         // number of restarts because a root held a higher sequence number
	settled bool        // all nodes with extra copies of the pointer have the tombstone
	// audited is set once an audit was scheduled because a root timed out.
	audited bool
}

// rootState is a publication's state for the root of one salted key.
type rootState struct {
	answered   bool
	id         idspace.ID
	trace      env.Way
	refused    bool
	limit      env.LimitKind // if refused: the limit that was exceeded
	retryAfter time.Duration // if refused: the suggested retry delay; 0 if none was given
	// invalid is set if the root refused the record as invalid. The request is still retried, because
	// the retry may carry a newer address or lease token of this node, and so be accepted.
	invalid bool
}

// register signs the record of pub, and makes pub the running publication of the object key in
// place of any other.
func (ps *publications) register(e env.Env, key pointers.Key, pub *publication) {
	pub.app, pub.objects = key.App, []idspace.ID{key.GUID}
	if pub.single == nil {
		pub.single = new(single)
	}
	if old := ps.singles[key]; old != nil {
		ps.replace(e, pub, old)
	}
	ps.begin(pub)
	ps.signer.signSingle(e, pub)
	pub.roots = make([]rootState, ps.roots)
	pub.until = e.Now().Add(giveUpTime)
	for _, w := range pub.waiters {
		w.pub = pub
		pub.until = max(pub.until, w.deadline)
	}
	ps.singles[key] = pub
	if o := ps.served.Find(key); o != nil && !pub.withdrawn {
		pub.tallies[0].object = o
		ps.served.SignAlone(o).Sequence = pub.sequence
	}
}

// replace ends the publication old in favor of pub. If both are publishes or both are withdrawals,
// the calls waiting for old now wait for pub. Otherwise those calls fail.
func (ps *publications) replace(e env.Env, pub, old *publication) {
	if pub.leave == nil {
		pub.leave = old.leave
	}
	if old.withdrawn == pub.withdrawn {
		pub.waiters = append(pub.waiters, old.waiters...)
		old.waiters = nil
	}
	ps.supersede(e, old)
}

// onRetry resends a request that has timed out, if its reply is still needed.
func (ps *publications) onRetry(e env.Env, call env.Call) {
	a, ok := ps.requests.attempts[call]
	delete(ps.requests.attempts, call)
	if !ok || !ps.needsReply(a) {
		return
	}
	if a.pub.until <= e.Now() {
		ps.remove(a.pub)
		ps.departure.countWithdrawn(e, a.pub)
		return
	}
	if e.Congested() && a.tries == 1 { // The request is probably still on its way.
		a.tries++
		ps.requests.awaitReply(e, call, a)
		return
	}
	if !e.Congested() || a.tries > maxRetryDoublings {
		ps.audits.addUnansweredRoots(e, a.pub)
	}
	ps.requests.send(e, a)
}

// needsReply reports whether the reply to attempt a is still needed: the publication is still
// running, and this root has not replied yet.
func (ps *publications) needsReply(a attempt) bool {
	return ps.singles[a.pub.key(a.pub.objects[0])] == a.pub && !a.pub.roots[a.salt].answered
}

// failUnsent fails the single-object publication pub because this node is not a member.
func (ps *publications) failUnsent(e env.Env, pub *publication) {
	key := pub.key(pub.objects[0])
	if ps.singles[key] != pub {
		return
	}
	ps.remove(pub)
	ps.departure.countWithdrawn(e, pub)
	if !pub.withdrawn && ps.shouldRollBack(pub, key, env.NotJoined) {
		ps.served.Remove(key)
	}
	for _, w := range slices.Clone(pub.waiters) {
		ps.end(e, w, env.NotJoined)
	}
}

// maxRaises limits how often a publication restarts with a higher sequence number. Without the
// limit, a root could keep this node busy by always claiming to hold a higher number.
const maxRaises = 3

// A root may claim to hold a record of this node with a higher sequence number than the current
// one. This happens after a restart with the clock set back, and this node then raises its sequence
// number. The claim is not signed, so it is ignored if it exceeds these bounds. Otherwise a
// malicious root could exhaust the sequence numbers.
const (
	maxGenerationAhead = 10 * 365 * 24 * 3600 // ten years; generations are counted in seconds
	maxCounter         = 1 << 48
)

// republishAbove restarts a publication with a sequence number above held. A root has claimed that
// it already stores a record with the sequence number held.
func (ps *publications) republishAbove(e env.Env, a attempt, held pointers.Sequence) {
	pub := a.pub
	if pub.raised == maxRaises || held.Generation > ps.generation+maxGenerationAhead || held.Counter > maxCounter {
		e.Emit(&env.Dropped{Why: "publish: sequence not believed"})
		ps.requests.awaitReply(e, env.Call(e.Rand().Uint64()), a) // not an acknowledgement, so retry the root on timeout
		return
	}
	if held.Above(ps.signer.last) {
		ps.signer.raiseSequence(held)
	}
	next := &publication{withdrawn: pub.withdrawn, single: &single{raised: pub.raised + 1}}
	ps.beginSingle(e, pub.key(pub.objects[0]), next)
}

// countAudited counts a root as acknowledged if minHolders nodes near its key hold the pointer.
func (ps *publications) countAudited(e env.Env, pub *publication, m *env.Audited) {
	for salt, r := range m.Roots {
		if at := &pub.roots[salt]; !at.answered && len(r.Have) >= minHolders {
			at.answered, at.id = true, r.Have[0]
			ps.count(pub, 0, true)
		}
	}
	ps.evaluate(e, pub)
}

// awaitsCopies reports whether pub is for a single object, and must wait for the nodes that store
// extra copies of its pointer, off the paths to the roots. A withdrawal must wait until these nodes
// have the tombstone, unless this node is leaving and has no time to wait. A publish waits only
// while no other node has acknowledged it.
func (ps *publications) awaitsCopies(e env.Env, pub *publication) bool {
	needsCopies := pub.single != nil && (pub.withdrawn || ps.onlyLocal(pub))
	if !needsCopies || pub.settled || pub.leave != nil {
		return false
	}
	mine := ps.store.Find(pub.key(pub.objects[0]), ps.self)
	return mine != nil && !ps.placement.Settled(e, mine)
}

// onlyLocal reports whether a caller waits for a single publish that no other node has answered. In
// a small overlay, a server can be a quorum of its object's roots.
func (ps *publications) onlyLocal(pub *publication) bool {
	return len(pub.waiters) > 0 &&
		!slices.ContainsFunc(pub.roots, func(at rootState) bool { return at.answered && at.id != ps.self })
}

// settle records that all copies of this node's pointer to the object key are up to date.
func (ps *publications) settle(e env.Env, key pointers.Key) {
	if pub := ps.singles[key]; pub != nil {
		pub.settled = true
		ps.evaluate(e, pub)
	}
}
