package stall

import (
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// minLoopPackets is how many packets a connection in a loop receives per sampleInterval.
	minLoopPackets = 6
	// datagramSlack is added to the RTT between two datagrams. quic-go's PTO adds at least 25 ms.
	datagramSlack = 20 * time.Millisecond
	// maxResampleTime bounds one attempt. It equals the default timeout of a dial.
	maxResampleTime = 5 * time.Second
	// maxResamples bounds the concurrent attempts, because a full uplink affects all connections at
	// once. Together they send at most 800 datagrams per second.
	maxResamples = 16
)

// isLooping reports whether a QUIC connection seems to retransmit data that has long arrived.
//
// That happens when the RTT rises suddenly, as it does when a queue fills. quic-go forgets a packet
// at its probe timeout (PTO), so the late acknowledgement yields no RTT sample. Each end also
// acknowledges the other's retransmissions, and the responses to those packets reset the PTO's
// backoff. The loop lasts until one end measures the RTT. The remedy is here because a library
// cannot patch a module of its users.
//
// The cause is in sentPacketHandler.ReceivedAck of quic-go v0.67, which resets ptoCount even if no
// newly acknowledged packet was ack-eliciting. TestWorkaroundIsStillNeeded tells when that changes.
func isLooping(before, now counters) bool {
	sendsData := now.sent-before.sent >= fullPacket
	receives := now.packetsReceived-before.packetsReceived >= minLoopPackets
	return sendsData && receives && now.acks == before.acks
}

// endLoop starts resampleRTT if c needs it. With a coarse clock, a working connection can measure
// the same RTT each time, so each estimate gets only one attempt. The caller holds m.mu.
func (m *Monitor) endLoop(c *conn, now counters) {
	if isLooping(c.last, now) && c.resampledAcks.Swap(now.acks) != now.acks {
		// It does not run in m.jobs, because it may wait for a full send queue until c is closed.
		go m.resampleRTT(c, now)
	}
}

// resampleRTT sends empty datagrams until c has measured its RTT, or its peer is silent. Each
// restarts the PTO timer, so quic-go still remembers the first one when it is acknowledged.
func (m *Monitor) resampleRTT(c *conn, last counters) {
	var q *quic.Conn
	isPlainQUIC := c.ConnState().Transport == "quic-v1" // WebTransport's datagrams need a header.
	if !isPlainQUIC || !c.As(&q) {
		return
	}
	if !m.overlay.Knows(c.node()) {
		c.resampledAcks.Store(0) // Its record may still arrive.
		return
	}
	select {
	case m.resamples <- struct{}{}:
	default:
		c.resampledAcks.Store(0) // The next sample tries again.
		return
	}
	// A peer that stops acknowledging blocks SendDatagram, but must not keep the slot.
	release := sync.OnceFunc(func() { <-m.resamples })
	defer release()
	defer time.AfterFunc(maxResampleTime, release).Stop()
	began, heardAt := time.Now(), time.Now()
	for time.Since(began) < maxResampleTime {
		if time.Since(heardAt) >= sampleInterval {
			c.resampledAcks.Store(0) // The loop may only have paused.
			return
		}
		if err := q.SendDatagram(nil); err != nil {
			return
		}
		if !job.Sleep(m.jobs.Context(), last.rtt+datagramSlack) {
			return
		}
		now := c.read()
		if now.acks != last.acks {
			return
		}
		if now.packetsReceived != last.packetsReceived {
			heardAt = time.Now()
		}
		last = now
	}
}
