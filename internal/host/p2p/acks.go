package p2p

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// An acknowledgement waits a moment for other frames to the same peer: most often for the reply to
// the request that it acknowledges. All that wait then leave as one frame (docs/protocol.md §6.3).

// ackWait is how long an acknowledgement waits at most. Its peer waits 100 ms or more for it.
const ackWait = time.Millisecond

// heldAcks are the acknowledgements that wait at a link.
type heldAcks struct {
	ack    *wire.Ack // nil if none waits
	first  mono.Time // since when the first one waits
	latest mono.Time
}

// hold keeps m back, if it is an acknowledgement that may wait.
func (l *loop) hold(k *link, m wire.Message, features wire.Feature) bool {
	a, ok := m.(*wire.Ack)
	if !ok || a.Busy || features&wire.LateAcks == 0 {
		return false
	}
	h := &k.acks
	if h.ack == nil {
		h.ack, h.first = new(wire.Ack), l.now
		l.holding = append(l.holding, k)
	} else {
		h.ack.Earlier = append(h.ack.Earlier, h.ack.Tx)
	}
	h.ack.Tx, h.latest = a.Tx, l.now
	if len(h.ack.Earlier) == wire.MaxEarlier {
		l.releaseAcks(k)
	}
	return true
}

// releaseAcks adds the acknowledgements that wait at a link to its frames.
func (l *loop) releaseAcks(k *link) {
	if a := k.acks.ack; a != nil {
		a.WaitedUs = uint32(min(l.now.Sub(k.acks.latest), wire.MaxAckWait).Microseconds())
		k.acks.ack = nil
		l.addFrame(k, a)
	}
}

// releaseDueAcks releases the acknowledgements that have waited long enough, and those of links
// that have other frames. It sets the alarm for the rest.
func (l *loop) releaseDueAcks() {
	if len(l.holding) == 0 {
		return
	}
	l.now = l.clock.now()
	l.holding = slices.DeleteFunc(l.holding, func(k *link) bool {
		if k.toWake || l.now.Sub(k.acks.first) >= ackWait {
			l.releaseAcks(k)
		}
		return k.acks.ack == nil
	})
	if len(l.holding) > 0 && l.ackAlarm == nil { // one that is set is for earlier ones
		l.ackAlarm = time.After(ackWait - l.now.Sub(l.holding[0].acks.first))
	}
}
