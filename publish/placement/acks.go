package placement

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// The publisher of a batch needs to know when the roots have stored the batch. A batch travels hop
// by hop in Deposit messages, so there is no routed request that a root could answer. Instead, a
// Deposit may request an acknowledgement (wire.Placed). A root acknowledges for itself; any other
// node acknowledges once all its next hops have. Each hop's timeout is shorter than the previous
// hop's. Pointers that are unacknowledged at the timeout are reported to the previous hop as
// missing.

// acks tracks the end-to-end acknowledgements that this node owes and expects.
//
// Invariant: an owed acknowledgement is sent once, when all its pointers have an outcome.
type acks struct {
	self     idspace.ID
	space    idspace.Space
	tables   *surrogate.Tables
	links    *links.Table
	isolated func() bool // may be nil
	timers   *timers
	holders  *holders
	outbox   *outbox

	publisher Publisher // may be nil
	owed      map[ackKey]*owedAck
	expected  []*expectedAck
	// deferred are pointers that this node cannot acknowledge yet: it appears to be their root only
	// because it is isolated.
	deferred   []ackItem
	copyWaits  []*copyWait
	copyWaitOf map[*pointers.Pointer]*copyWait // index into copyWaits
}

// owedAck is an acknowledgement that this node owes to a neighbor or to the local publisher.
type owedAck struct {
	ackKey
	outstanding int       // pointers with no outcome yet, plus 1 until the deposit is stored
	missing     []byte    // fingerprints of pointers not known to have reached their roots
	refused     []byte    // fingerprints of pointers that a node on the path refused
	deadline    mono.Time // when the requester stops waiting
}

// ackKey identifies an acknowledgement by its requester and request ID.
type ackKey struct {
	to idspace.ID // the requester; this node's own ID stands for the local publisher
	id uint64
}

// ackItem links an owed acknowledgement to one pointer, under one salt, whose outcome the
// acknowledgement will report.
type ackItem struct {
	ack *owedAck
	path
}

// outcome is the result of sending a pointer toward its root.
type outcome uint8

const (
	arrived outcome = iota
	lost            // not known to have arrived; a retry may succeed
	refused         // a node on the path is full or holds a newer record
)

// expectedAck is an acknowledgement that this node has requested from a neighbor.
type expectedAck struct {
	id       uint64
	peer     idspace.ID
	sends    []*pendingSend
	deadline mono.Time
}

// covers reports whether the pointer sent as x is still waiting for the acknowledgement a.
func (a *expectedAck) covers(x *pendingSend) bool { return x.ack != nil && x.ackID == a.id }

// begin records that this node owes an acknowledgement for a deposit. It returns nil for a
// duplicate request, because only the first is answered. The caller must call release after
// processing all pointers of the deposit.
func (ak *acks) begin(to idspace.ID, id uint64, until mono.Time) *owedAck {
	key := ackKey{to, id}
	if ak.owed[key] != nil {
		return nil
	}
	ak.owed[key] = &owedAck{ackKey: key, outstanding: 1, deadline: until}
	return ak.owed[key]
}

// release decrements the number of unresolved pointers of ack, and sends the acknowledgement
// when it reaches zero.
func (ak *acks) release(e env.Env, ack *owedAck) {
	ack.outstanding--
	if ack.outstanding > 0 {
		return
	}
	delete(ak.owed, ack.ackKey)
	if ack.to != ak.self {
		e.Send(ack.to, &wire.Placed{Ask: ack.id, Missing: ack.missing, Refused: ack.refused})
	}
}

// await makes the acknowledgement a.ack wait until it is known whether the stored pointer a.p has
// reached its root.
func (ak *acks) await(e env.Env, a ackItem) {
	a.ack.outstanding++
	ak.awaitNextHop(e, a)
}

// awaitNextHop queues the pointer for its next hop, whose acknowledgement will tell whether the
// pointer reached its root. If there is no next hop, this node decides the outcome itself.
func (ak *acks) awaitNextHop(e env.Env, a ackItem) {
	if next, ok := ak.outbox.nextHopPlacement(a.path); ok {
		ak.resolveSend(e, ak.outbox.pendingAt(next), lost) // the new request supersedes any earlier one
		x := ak.outbox.ensurePending(next)
		x.ack, x.ackID = a.ack, 0
		ak.outbox.enqueue(next)
		return
	}
	hop := ak.tables.Course(a.key(ak.space))
	switch {
	case hop.Wait || hop.To != ak.self:
		ak.resolveOutcome(e, a, lost)
	case ak.isolated == nil || !ak.isolated():
		ak.resolveOutcome(e, a, arrived)
	case e.Now() < a.ack.deadline:
		// This node is isolated, so it is probably not the real root. Check again later.
		ak.deferred = append(ak.deferred, a)
		ak.timers.arm(e, timerAcks, e.Now().Add(confirmTimeout))
	default:
		ak.resolveOutcome(e, a, lost)
	}
}

// redirect makes the acknowledgement that waits for x, if any, wait for the current next hop.
func (ak *acks) redirect(e env.Env, x *pendingSend) {
	if ack := x.ack; ack != nil {
		x.ack, x.ackID = nil, 0
		ak.awaitNextHop(e, ackItem{ack, pathOf(x.Placement)})
	}
}

// ackWithoutPointer records in ack the outcome of the deposit d, which this node did not store.
func (ak *acks) ackWithoutPointer(e env.Env, ack *owedAck, d pointers.Deposit, result outcome) {
	switch {
	case ack.to == ak.self:
		ak.publisher.OnPlaced(e, ack.id, d.Key().GUID, result == arrived)
	case result == refused:
		ack.refused = wire.AppendPrint(ack.refused, d.Fingerprint())
	}
}

// resolveOutcome records in a.ack whether a stored pointer has reached its root. A withdrawal
// counts as arrived only after the holders of off-path copies have confirmed it too, so the outcome
// may be recorded later.
func (ak *acks) resolveOutcome(e env.Env, a ackItem, result outcome) {
	if result == arrived && a.p.State == pointers.Withdrawn {
		if w := ak.waitForCopies(e, a.p); w != nil {
			w.acks = append(w.acks, a)
			return
		}
	}
	ak.addToAck(e, a, result)
}

// addToAck records the final outcome of a pointer in the acknowledgement that covers it.
func (ak *acks) addToAck(e env.Env, a ackItem, result outcome) {
	if result == refused && a.p.State == pointers.Withdrawn {
		// A node refuses a tombstone only if it has no pointer to withdraw, which counts as success.
		result = arrived
	}
	switch ack := a.ack; {
	case ack.to == ak.self:
		ak.publisher.OnPlaced(e, ack.id, a.p.GUID(), result == arrived)
	case result == lost:
		ack.missing = wire.AppendPrint(ack.missing, a.p.FingerprintForSalt(a.salt, a.roots))
	case result == refused:
		ack.refused = wire.AppendPrint(ack.refused, a.p.FingerprintForSalt(a.salt, a.roots))
	}
	ak.release(e, a.ack)
}

// resolveSend records the outcome of a forwarded pointer in the acknowledgement that waits for it.
// If x is nil or no acknowledgement is waiting, resolveSend does nothing.
func (ak *acks) resolveSend(e env.Env, x *pendingSend, result outcome) {
	if x == nil || x.ack == nil {
		return
	}
	ack := x.ack
	x.ack, x.ackID = nil, 0
	ak.outbox.releaseIfIdle(x)
	ak.resolveOutcome(e, ackItem{ack, pathOf(x.Placement)}, result)
}

// onMissing handles a pointer that the next hop reported as missing or did not acknowledge in time.
// This node's own pointers are retried until the publisher's deadline; all others count as lost.
func (ak *acks) onMissing(e env.Env, x *pendingSend) {
	if x.ack.to == ak.self && x.CurrentBranch() != nil && x.removeAt == 0 && e.Now() < x.ack.deadline {
		x.ackID = 0
		ak.outbox.enqueueLater(e, x.Placement)
		return
	}
	ak.resolveSend(e, x, lost)
}

// requestAck makes the deposit m request an acknowledgement if this node owes one for any pointer
// in m. A pointer counts as lost if the previous hop's timeout leaves too little time to wait for
// the next hop.
func (ak *acks) requestAck(e env.Env, to idspace.ID, m *wire.Deposit, sends []*pendingSend) {
	a := &expectedAck{peer: to}
	wait := ackTimeout
	for _, x := range sends {
		if x.ack == nil {
			continue
		}
		if x.ack.to != ak.self {
			// Reserve a quarter of the remaining time for the return path.
			left := x.ack.deadline.Sub(e.Now()) * 3 / 4
			if left < minAckTimeout {
				ak.resolveSend(e, x, lost)
				continue
			}
			wait = min(wait, left)
		}
		a.sends = append(a.sends, x)
	}
	if len(a.sends) == 0 {
		return
	}
	a.id, a.deadline = e.Rand().Uint64()|1, e.Now().Add(wait)
	for _, x := range a.sends {
		x.ackID = a.id
	}
	m.Ask, m.PatienceMs = a.id, uint32(wait.Milliseconds())
	ak.expected = append(ak.expected, a)
	ak.timers.arm(e, timerAcks, a.deadline)
}

const (
	// minAckTimeout is the shortest timeout that this node gives a next hop. Timeouts shrink with each
	// hop, so the minimum also stops a request that is caught in a routing loop.
	minAckTimeout = 100 * time.Millisecond
	// maxAckTimeout caps the timeout that a neighbor may specify in a deposit.
	maxAckTimeout = time.Minute
)

// onPlaced resolves the pointers that an acknowledgement covers.
func (ak *acks) onPlaced(e env.Env, from idspace.ID, m *wire.Placed) (expected bool) {
	i := slices.IndexFunc(ak.expected, func(a *expectedAck) bool { return a.id == m.Ask && a.peer == from })
	if i < 0 {
		return false // the request has already timed out
	}
	a := ak.expected[i]
	ak.expected = slices.Delete(ak.expected, i, i+1)
	failed := make(map[uint64]outcome)
	for _, fingerprint := range wire.Prints(m.Missing) {
		failed[fingerprint] = lost
	}
	for _, fingerprint := range wire.Prints(m.Refused) {
		failed[fingerprint] = refused
	}
	for _, x := range a.sends {
		if !a.covers(x) {
			continue
		}
		result := arrived
		if len(failed) > 0 {
			result = failed[x.Fingerprint()]
		}
		if result == lost {
			ak.onMissing(e, x)
		} else {
			ak.resolveSend(e, x, result)
		}
	}
	return true
}

// onTimer times out the acknowledgements that next hops have not sent in time. It also
// retries the pointers whose outcome was deferred because this node was isolated.
func (ak *acks) onTimer(e env.Env) {
	deferred := ak.deferred
	ak.deferred = nil
	for _, a := range deferred {
		ak.awaitNextHop(e, a)
	}
	next := forever
	ak.expected = slices.DeleteFunc(ak.expected, func(a *expectedAck) bool {
		if a.deadline > e.Now() {
			next = min(next, a.deadline)
			return false
		}
		for _, x := range a.sends {
			if a.covers(x) {
				ak.onMissing(e, x)
			}
		}
		return true
	})
	if next < forever {
		ak.timers.arm(e, timerAcks, next)
	}
}
