package p2p

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Acknowledgements are delayed briefly, so that they can share a write with other frames to the
// same peer, usually the reply to the acknowledged request. All delayed acknowledgements of a link
// are sent as one frame (docs/protocol/README.md §6.3).

// maxAckDelay is the maximum delay of an acknowledgement. The peer's timeout is at least 100 ms.
const maxAckDelay = time.Millisecond

// delayedAcks accumulates the delayed acknowledgements of one link.
type delayedAcks struct {
	ack    *wire.Ack // nil if there are none
	first  mono.Time // when the first one was delayed
	latest mono.Time
}

// delayAck delays m if it is an acknowledgement that may be delayed, and reports whether it did.
func (l *loop) delayAck(k *link, m wire.Message) bool {
	a, ok := m.(*wire.Ack)
	if !ok || a.Busy {
		return false
	}
	h := &k.acks
	if h.ack == nil {
		h.ack, h.first = new(wire.Ack), l.now
		l.ackLinks = append(l.ackLinks, k)
	} else {
		h.ack.Earlier = append(h.ack.Earlier, h.ack.Tx)
	}
	h.ack.Tx, h.latest = a.Tx, l.now
	if len(h.ack.Earlier) == wire.MaxEarlier {
		l.releaseAcks(k)
	}
	return true
}

// releaseAcks queues the delayed acknowledgements of k as one frame.
func (l *loop) releaseAcks(k *link) {
	if a := k.acks.ack; a != nil {
		a.WaitedUs = uint32(min(l.now.Sub(k.acks.latest), wire.MaxAckWait).Microseconds())
		k.acks.ack = nil
		l.addFrame(k, a)
	}
}

// releaseDueAcks queues the delayed acknowledgements of each link that has reached maxAckDelay or
// has other frames to write. It sets ackTimer for the remaining links.
func (l *loop) releaseDueAcks() {
	if len(l.ackLinks) == 0 {
		return
	}
	l.now = l.clock.now()
	l.ackLinks = slices.DeleteFunc(l.ackLinks, func(k *link) bool {
		if k.needsFlush || l.now.Sub(k.acks.first) >= maxAckDelay {
			l.releaseAcks(k)
		}
		return k.acks.ack == nil
	})
	if len(l.ackLinks) > 0 && l.ackTimer == nil { // A running timer has an earlier deadline.
		l.ackTimer = time.After(maxAckDelay - l.now.Sub(l.ackLinks[0].acks.first))
	}
}
