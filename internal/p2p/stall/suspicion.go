package stall

import (
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/quic-go/quic-go"
)

const (
	// fullPacket is the size in bytes from which a packet may exceed a path's MTU.
	fullPacket = 1100
	// flowing is the number of bytes between two samples that shows that a connection works.
	flowing = 64 << 10
	// maxUnanswered is how many packets may go unanswered. Acknowledgements are never answered.
	maxUnanswered = 3
)

// counters is a reading of a transport's statistics.
type counters struct {
	sent, received, lost int64 // bytes; sent includes retransmissions
	packetsSent          int64
	packetsReceived      int64
	// acks changes when the peer acknowledges new data. For TCP, it counts those bytes.
	acks   int64
	rtt    time.Duration // the mean plus its deviation
	queued time.Duration // the latest RTT less the lowest; only QUIC reports it
	// windowFull means that data waits for the peer to read. Only TCP reports it.
	windowFull bool
}

func isQUIC(c network.Conn) bool { return c.As(new(*quic.Conn)) }

// quicCounters returns nil unless c is a QUIC connection.
func quicCounters(c network.Conn) func() counters {
	var q *quic.Conn
	if !c.As(&q) {
		return nil
	}
	return func() counters {
		s := q.ConnectionStats()
		return counters{
			sent: int64(s.BytesSent), received: int64(s.BytesReceived), lost: int64(s.BytesLost),
			packetsSent: int64(s.PacketsSent), packetsReceived: int64(s.PacketsReceived),
			// quic-go does not count acknowledged bytes, but each acknowledgement is an RTT sample.
			acks: int64(s.LatestRTT + s.MeanDeviation), rtt: s.SmoothedRTT + s.MeanDeviation, queued: s.LatestRTT - s.MinRTT,
		}
	}
}

// suspicion decides from successive counters when a connection needs a probe. A connection that
// carries only links is left to the failure detector: under congestion, all of them lose packets,
// and their probes would sustain it.
type suspicion struct {
	smallDue bool      // the connection has gone quiet
	largeDue bool      // full packets may be getting lost
	largeAt  time.Time // when the last check with a large probe ended
	flowedAt time.Time

	last       counters
	receiving  bool  // data arrived in the last interval
	unanswered int64 // packets sent since one was received
}

// due returns the probe that should be sent now.
func (s *suspicion) due() probeSize {
	switch {
	case s.largeDue && time.Since(s.largeAt) >= echoInterval:
		return largeProbe
	case s.smallDue:
		return smallProbe
	}
	return noProbe
}

// checked records the end of a check that began with the given probe.
func (s *suspicion) checked(size probeSize) {
	s.smallDue = false
	if size == largeProbe {
		s.largeDue, s.largeAt = false, time.Now()
	}
}

// update takes the next sample. newest is the time from Monitor.dataStreams, or zero.
func (s *suspicion) update(now counters, newest time.Time) {
	sent, received, lost := now.sent-s.last.sent, now.received-s.last.received, now.lost-s.last.lost
	acked, inUse := now.acks != s.last.acks, !newest.IsZero()
	s.unanswered += now.packetsSent - s.last.packetsSent
	if now.packetsReceived != s.last.packetsReceived {
		s.unanswered = 0
	}
	unacked := inUse && sent >= fullPacket && !acked
	ceased := inUse && s.receiving && received < fullPacket
	// A receiver cannot see what is lost, only that little arrives on a new or formerly fast stream.
	slow := inUse && (newest.After(s.largeAt) || s.flowedAt.After(s.largeAt))
	silent := inUse && s.unanswered > maxUnanswered
	lossy := inUse && lost >= fullPacket
	s.smallDue = s.smallDue || unacked || ceased || silent
	s.largeDue = s.largeDue || unacked || slow || lossy
	sendsWell := sent >= flowing && acked && lost < sent/8
	if received >= flowing || sendsWell {
		s.smallDue, s.largeDue, s.flowedAt = false, false, time.Now()
	}
	s.last, s.receiving = now, received >= fullPacket
}

// progressed reports whether the counters explain a failed probe by a backlog.
func (c *conn) progressed(before, after counters) bool {
	received, packets := after.received-before.received, after.packetsReceived-before.packetsReceived
	if c.quic {
		return received > echoSize && received >= packets*fullPacket
	}
	return received >= fullPacket || after.acks-before.acks >= fullPacket || after.windowFull
}
