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

// The publisher of a batch wants to know when the roots have it, but no request travels there that
// could be answered. So a deposit may ask for an acknowledgement. Its receiver gives it when the
// neighbors to which it has passed the pointers on have given theirs; a root answers for itself.
// No node waits longer than the one before it. What is not known to have arrived by then is
// missing.

// owedAck is an acknowledgement that this node owes to a neighbor, or to its own publisher.
type owedAck struct {
	ackKey
	left    int       // pointers whose outcome is open, and one more while the deposit is read
	missing []byte    // prints of those that are not known to be at their roots
	refused []byte    // prints of those that a node on the way does not take
	until   mono.Time // nobody waits for it after that
}

// ackKey says who asked for an acknowledgement, and under which number.
type ackKey struct {
	to idspace.ID // this node itself: its publisher, which asks for a batch
	id uint64
}

// awaited is a pointer that an owed acknowledgement covers, under one salt.
type awaited struct {
	ack *owedAck
	path
}

// outcome is what has become of a pointer on its way to a root.
type outcome uint8

const (
	arrived outcome = iota
	lost            // it is not known to have arrived: another try may help
	refused         // a node on the way has no room for it, or has something newer
)

// expectedAck is an acknowledgement that a neighbor owes to this node.
type expectedAck struct {
	id    uint64
	peer  idspace.ID
	of    []*pendingSend
	until mono.Time
}

// covers reports whether x still waits for this acknowledgement.
func (a *expectedAck) covers(x *pendingSend) bool { return x.ack != nil && x.asked == a.id }

// beginAck notes that an acknowledgement is asked for; finishOne must follow once all pointers
// were read. It returns nil if the same was asked before: the first request is answered.
func (pl *Placer) beginAck(to idspace.ID, id uint64, until mono.Time) *owedAck {
	key := ackKey{to, id}
	if pl.owed[key] != nil {
		return nil
	}
	pl.owed[key] = &owedAck{ackKey: key, left: 1, until: until}
	return pl.owed[key]
}

// finishOne notes that one outcome less is open, and sends the acknowledgement if none is.
func (pl *Placer) finishOne(e env.Env, ack *owedAck) {
	if ack.left--; ack.left > 0 {
		return
	}
	delete(pl.owed, ack.ackKey)
	if ack.to != pl.cfg.Self {
		e.Send(ack.to, &wire.Placed{Ask: ack.id, Missing: ack.missing, Refused: ack.refused})
	}
}

// await has an acknowledgement cover a pointer that was stored here.
func (pl *Placer) await(e env.Env, a awaited) {
	a.ack.left++
	pl.awaitNextHop(e, a)
}

// awaitNextHop has the outcome of a pointer be that of the next hop, or decides it if the path
// ends here.
func (pl *Placer) awaitNextHop(e env.Env, a awaited) {
	if next, ok := pl.nextOn(a.path); ok {
		pl.endWait(e, pl.pendingAt(next), lost) // the neighbor is asked anew
		x := pl.makePending(next)
		x.ack, x.asked = a.ack, 0
		pl.enqueue(next)
		return
	}
	hop := pl.Tables.Course(pl.key(a.path))
	switch {
	case hop.Wait || hop.To != pl.cfg.Self:
		pl.decide(e, a, lost)
	case pl.Unsure == nil || !pl.Unsure():
		pl.decide(e, a, arrived)
	case e.Now() < a.ack.until: // another node is the root, most likely
		pl.unsure = append(pl.unsure, a)
		pl.arm(e, timerAcks, e.Now().Add(retry))
	default:
		pl.decide(e, a, lost)
	}
}

// ackWithoutPointer notes the outcome of a deposit that was not stored here.
func (pl *Placer) ackWithoutPointer(e env.Env, ack *owedAck, d pointers.Deposit, end outcome) {
	switch {
	case ack.to == pl.cfg.Self:
		pl.publisher.OnPlaced(e, ack.id, d.Key().GUID, end == arrived)
	case end == refused:
		ack.refused = wire.AppendPrint(ack.refused, d.Print())
	}
}

// decide takes the outcome of a pointer that is stored here. A withdrawal has arrived only when
// the holders of copies beside the path know it, too.
func (pl *Placer) decide(e env.Env, a awaited, end outcome) {
	if end == arrived && a.p.State == pointers.Withdrawn {
		if w := pl.waitForCopies(e, a.p); w != nil {
			w.parts = append(w.parts, a)
			return
		}
	}
	pl.addToAck(e, a, end)
}

// addToAck notes the final outcome of a pointer in the acknowledgement that covers it.
func (pl *Placer) addToAck(e env.Env, a awaited, end outcome) {
	if end == refused && a.p.State == pointers.Withdrawn {
		end = arrived // a node without room for the tombstone has no pointer to withdraw
	}
	switch ack := a.ack; {
	case ack.to == pl.cfg.Self:
		pl.publisher.OnPlaced(e, ack.id, a.p.GUID(), end == arrived)
	case end == lost:
		ack.missing = wire.AppendPrint(ack.missing, a.p.PrintUnder(a.salt, a.roots))
	case end == refused:
		ack.refused = wire.AppendPrint(ack.refused, a.p.PrintUnder(a.salt, a.roots))
	}
	pl.finishOne(e, a.ack)
}

// endWait ends the wait for the outcome of a pointer that was passed on, if there is one.
func (pl *Placer) endWait(e env.Env, x *pendingSend, end outcome) {
	if x == nil || x.ack == nil {
		return
	}
	ack := x.ack
	x.ack, x.asked = nil, 0
	pl.forgetIfDone(x)
	pl.decide(e, awaited{ack, pathOf(x.Placement)}, end)
}

// onMissing notes that a pointer is not known to have arrived. What this node serves itself is
// sent again, for a while.
func (pl *Placer) onMissing(e env.Env, x *pendingSend) {
	if x.ack.to == pl.cfg.Self && x.CurrentBranch() != nil && x.removeAt == 0 && e.Now() < x.ack.until {
		x.asked = 0
		pl.enqueueLater(e, x.Placement)
		return
	}
	pl.endWait(e, x, lost)
}

// requestAck has a deposit ask for an acknowledgement of those of its pointers whose outcome is
// awaited, if there is enough time for it.
func (pl *Placer) requestAck(e env.Env, to idspace.ID, m *wire.Deposit, sends []*pendingSend) {
	a := &expectedAck{peer: to}
	wait := ackTimeout
	for _, x := range sends {
		if x.ack == nil {
			continue
		}
		if x.ack.to != pl.cfg.Self {
			left := x.ack.until.Sub(e.Now()) * 3 / 4 // the rest is for the way back
			if left < minPatience {
				pl.endWait(e, x, lost)
				continue
			}
			wait = min(wait, left)
		}
		a.of = append(a.of, x)
	}
	if len(a.of) == 0 {
		return
	}
	a.id, a.until = e.Rand().Uint64()|1, e.Now().Add(wait)
	for _, x := range a.of {
		x.asked = a.id
	}
	m.Ask, m.PatienceMs = a.id, uint32(wait.Milliseconds())
	pl.expected = append(pl.expected, a)
	pl.arm(e, timerAcks, a.until)
}

const (
	// minPatience is the least time that a neighbor is given, so that no request goes around for
	// ever.
	minPatience = 100 * time.Millisecond
	// maxPatience bounds how long a neighbor may claim to wait.
	maxPatience = time.Minute
)

// OnPlaced takes an acknowledgement from a neighbor.
func (pl *Placer) OnPlaced(e env.Env, from idspace.ID, m *wire.Placed) {
	i := slices.IndexFunc(pl.expected, func(a *expectedAck) bool { return a.id == m.Ask && a.peer == from })
	if i < 0 {
		return // it comes too late
	}
	a := pl.expected[i]
	pl.expected = slices.Delete(pl.expected, i, i+1)
	failed := make(map[uint64]outcome)
	for _, print := range wire.Prints(m.Missing) {
		failed[print] = lost
	}
	for _, print := range wire.Prints(m.Refused) {
		failed[print] = refused
	}
	for _, x := range a.of {
		if !a.covers(x) {
			continue
		}
		end := arrived
		if len(failed) > 0 {
			end = failed[x.Print()]
		}
		if end == lost {
			pl.onMissing(e, x)
		} else {
			pl.endWait(e, x, end)
		}
	}
	pl.flush(e)
}

// onAckTimeouts looks again at paths that seemed to end here, and gives up acknowledgements that
// did not come in time.
func (pl *Placer) onAckTimeouts(e env.Env) {
	unsure := pl.unsure
	pl.unsure = nil
	for _, a := range unsure {
		pl.awaitNextHop(e, a)
	}
	next := forever
	pl.expected = slices.DeleteFunc(pl.expected, func(a *expectedAck) bool {
		if a.until > e.Now() {
			next = min(next, a.until)
			return false
		}
		for _, x := range a.of {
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
