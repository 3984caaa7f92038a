package engine

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// Overhead is the size in bytes of a packet's headers: IP, UDP and QUIC, or TCP and yamux.
const Overhead = 60

const (
	// uplinkQueue is the maximum queueing delay of an uplink, above which it drops packets.
	uplinkQueue = 2 * time.Second
	// minRTO is the minimum retransmission timeout of a stream. RFC 6298 specifies 1 s, but kernels
	// and QUIC use about this value.
	minRTO = 200 * time.Millisecond
)

// Delays provides the one-way delay between two places.
type Delays interface {
	OneWay(from, to int) time.Duration
}

// Depart queues size bytes on an uplink that is busy until *busy. It returns when they leave, or
// false if the uplink drops them. A rate of 0 is unlimited.
func (e *Engine) Depart(busy *mono.Time, size int, bitsPerSecond float64) (mono.Time, bool) {
	if bitsPerSecond == 0 {
		return e.now, true
	}
	begin := max(e.now, *busy)
	if begin.Sub(e.now) > uplinkQueue {
		return 0, false
	}
	*busy = begin.Add(time.Duration(float64(8*size) / bitsPerSecond * float64(time.Second)))
	return *busy, true
}

// Jittered returns the delay of one packet: oneWay, and up to jitter times as much again.
func (e *Engine) Jittered(oneWay time.Duration, jitter float64) time.Duration {
	d := max(oneWay, time.Microsecond)
	if jitter > 0 {
		d += time.Duration(float64(d) * jitter * e.rng.Float64())
	}
	return d
}

// Retransmit returns how often a stream loses a packet, and the delay that this adds. The
// retransmission timeout doubles with each loss.
func (e *Engine) Retransmit(oneWay time.Duration, loss float64) (losses uint64, late time.Duration) {
	for rto := max(minRTO, 2*oneWay+minRTO/4); e.Chance(loss); rto *= 2 {
		losses++
		late += rto
	}
	return losses, late
}
