package placement

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// The publisher of a batch needs to know when the roots have stored it, but a batch travels in
// deposits, not in a routed request that a root could answer. A deposit may therefore request an
// acknowledgement (wire.Placed). The receiver acknowledges once all its next hops have done so; a
// root acknowledges for itself. Each hop's timeout is shorter than the previous hop's. Pointers
// that are unacknowledged at the timeout are reported as missing.

// owedAck is an acknowledgement that this node owes to a neighbor or to the local publisher.
type owedAck struct {
	ackKey
	outstanding int       // unresolved pointers, plus one until the whole deposit is processed
	missing     []byte    // fingerprints of pointers not known to have reached their roots
	refused     []byte    // fingerprints of pointers that a node on the path refused
	deadline    mono.Time // when the requester stops waiting
}

// ackKey identifies an acknowledgement by its requester and request ID.
type ackKey struct {
	to idspace.ID // the requester; this node's own ID stands for the local publisher
	id uint64
}

// ackItem is one pointer, under one salt, that an owed acknowledgement covers.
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

// covers reports whether send x is still waiting for acknowledgement a.
func (a *expectedAck) covers(x *pendingSend) bool { return x.ack != nil && x.ackID == a.id }

// beginAck registers a request for an acknowledgement. The caller must call releaseAck after it has
// processed all pointers of the deposit. beginAck returns nil for a duplicate request, because only
// the first request is answered.
func (pl *Placer) beginAck(to idspace.ID, id uint64, until mono.Time) *owedAck {
	key := ackKey{to, id}
	if pl.owed[key] != nil {
		return nil
	}
	pl.owed[key] = &owedAck{ackKey: key, outstanding: 1, deadline: until}
	return pl.owed[key]
}

// releaseAck decrements the number of unresolved pointers of ack, and sends the acknowledgement
// when it reaches zero.
func (pl *Placer) releaseAck(e env.Env, ack *owedAck) {
	ack.outstanding--
	if ack.outstanding > 0 {
		return
	}
	delete(pl.owed, ack.ackKey)
	if ack.to != pl.cfg.Self {
		e.Send(ack.to, &wire.Placed{Ask: ack.id, Missing: ack.missing, Refused: ack.refused})
	}
}

// await adds a locally stored pointer to the acknowledgement a.ack, which then waits for the
// pointer's outcome.
func (pl *Placer) await(e env.Env, a ackItem) {
	a.ack.outstanding++
	pl.awaitNextHop(e, a)
}

// awaitNextHop sends the pointer to its next hop, whose acknowledgement determines the outcome. If
// the pointer has no next hop, the outcome is determined locally.
func (pl *Placer) awaitNextHop(e env.Env, a ackItem) {
	if next, ok := pl.nextHopPlacement(a.path); ok {
		pl.resolveSend(e, pl.pendingAt(next), lost) // the new request supersedes any earlier one
		x := pl.ensurePending(next)
		x.ack, x.ackID = a.ack, 0
		pl.enqueue(next)
		return
	}
	hop := pl.Tables.Course(pl.key(a.path))
	switch {
	case hop.Wait || hop.To != pl.cfg.Self:
		pl.resolveOutcome(e, a, lost)
	case pl.Unsure == nil || !pl.Unsure():
		pl.resolveOutcome(e, a, arrived)
	case e.Now() < a.ack.deadline:
		// This node is isolated, so it is probably not the real root. Check again later.
		pl.deferredAcks = append(pl.deferredAcks, a)
		pl.arm(e, timerAcks, e.Now().Add(confirmTimeout))
	default:
		pl.resolveOutcome(e, a, lost)
	}
}

// ackWithoutPointer records the outcome of a pointer that this node did not store.
func (pl *Placer) ackWithoutPointer(e env.Env, ack *owedAck, d pointers.Deposit, result outcome) {
	switch {
	case ack.to == pl.cfg.Self:
		pl.publisher.OnPlaced(e, ack.id, d.Key().GUID, result == arrived)
	case result == refused:
		ack.refused = wire.AppendPrint(ack.refused, d.Fingerprint())
	}
}

// resolveOutcome records the outcome of a locally stored pointer. A withdrawal counts as arrived
// only after the holders of off-path copies have confirmed it, so it may have to wait for them.
func (pl *Placer) resolveOutcome(e env.Env, a ackItem, result outcome) {
	if result == arrived && a.p.State == pointers.Withdrawn {
		if w := pl.waitForCopies(e, a.p); w != nil {
			w.acks = append(w.acks, a)
			return
		}
	}
	pl.addToAck(e, a, result)
}

// addToAck records the final outcome of a pointer in the acknowledgement that covers it.
func (pl *Placer) addToAck(e env.Env, a ackItem, result outcome) {
	if result == refused && a.p.State == pointers.Withdrawn {
		// A node that refuses a tombstone holds no pointer to withdraw.
		result = arrived
	}
	switch ack := a.ack; {
	case ack.to == pl.cfg.Self:
		pl.publisher.OnPlaced(e, ack.id, a.p.GUID(), result == arrived)
	case result == lost:
		ack.missing = wire.AppendPrint(ack.missing, a.p.FingerprintForSalt(a.salt, a.roots))
	case result == refused:
		ack.refused = wire.AppendPrint(ack.refused, a.p.FingerprintForSalt(a.salt, a.roots))
	}
	pl.releaseAck(e, a.ack)
}

// resolveSend records the outcome of a forwarded pointer. It does nothing if x is nil or no
// acknowledgement is waiting for it.
func (pl *Placer) resolveSend(e env.Env, x *pendingSend, result outcome) {
	if x == nil || x.ack == nil {
		return
	}
	ack := x.ack
	x.ack, x.ackID = nil, 0
	pl.releaseIfIdle(x)
	pl.resolveOutcome(e, ackItem{ack, pathOf(x.Placement)}, result)
}

// onMissing handles a pointer that the next hop reported as missing or did not acknowledge in time.
// This node's own pointers are retried until the publisher's deadline; all others count as lost.
func (pl *Placer) onMissing(e env.Env, x *pendingSend) {
	if x.ack.to == pl.cfg.Self && x.CurrentBranch() != nil && x.removeAt == 0 && e.Now() < x.ack.deadline {
		x.ackID = 0
		pl.enqueueLater(e, x.Placement)
		return
	}
	pl.resolveSend(e, x, lost)
}

// requestAck sets the acknowledgement request in deposit m if an owed acknowledgement is waiting
// for any of its pointers. Pointers whose requester has too little time left count as lost.
func (pl *Placer) requestAck(e env.Env, to idspace.ID, m *wire.Deposit, sends []*pendingSend) {
	a := &expectedAck{peer: to}
	wait := ackTimeout
	for _, x := range sends {
		if x.ack == nil {
			continue
		}
		if x.ack.to != pl.cfg.Self {
			// Reserve a quarter of the remaining time for the return path.
			left := x.ack.deadline.Sub(e.Now()) * 3 / 4
			if left < minAckTimeout {
				pl.resolveSend(e, x, lost)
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
	pl.expected = append(pl.expected, a)
	pl.arm(e, timerAcks, a.deadline)
}

const (
	// minAckTimeout is the shortest timeout that this node gives a next hop. Timeouts shrink with each
	// hop, so the minimum also stops a request that is caught in a routing loop.
	minAckTimeout = 100 * time.Millisecond
	// maxAckTimeout caps the timeout that a neighbor may specify in a deposit.
	maxAckTimeout = time.Minute
)

// OnPlaced handles an acknowledgement from a neighbor.
func (pl *Placer) OnPlaced(e env.Env, from idspace.ID, m *wire.Placed) {
	i := slices.IndexFunc(pl.expected, func(a *expectedAck) bool { return a.id == m.Ask && a.peer == from })
	if i < 0 {
		return // the request has already timed out
	}
	a := pl.expected[i]
	pl.expected = slices.Delete(pl.expected, i, i+1)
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
			pl.onMissing(e, x)
		} else {
			pl.resolveSend(e, x, result)
		}
	}
	pl.flush(e)
}

// onAckTimeouts retries the pointers that were deferred because this node was isolated, and times
// out overdue acknowledgements.
func (pl *Placer) onAckTimeouts(e env.Env) {
	deferred := pl.deferredAcks
	pl.deferredAcks = nil
	for _, a := range deferred {
		pl.awaitNextHop(e, a)
	}
	next := forever
	pl.expected = slices.DeleteFunc(pl.expected, func(a *expectedAck) bool {
		if a.deadline > e.Now() {
			next = min(next, a.deadline)
			return false
		}
		for _, x := range a.sends {
			if a.covers(x) {
				pl.onMissing(e, x)
			}
		}
		return true
	})
	if next < forever {
		pl.arm(e, timerAcks, next)
	}
}
