package transfer

import (
	"math"
	"sync/atomic"
	"time"
)

// This file is the policy of all downloads. No rate is too low in itself: a source is slow only
// beside another one. The constants say how long it takes to measure that.
const (
	// tick is how often a download samples its meters.
	tick = 100 * time.Millisecond
	// sampleTime is how long a source is observed before it has a rate.
	sampleTime = 500 * time.Millisecond
	// startRTTs is the number of round trips in which a new connection reaches a useful rate.
	startRTTs = 8
	// raceBackoff is the factor by which the pause after a lost race grows.
	raceBackoff = 4
)

// A price is the factor by which a source must be faster than the one in use, to replace it.
type price float64

const (
	peerPrice   price = 2 // more than the noise between two flows that share a link
	originPrice price = 3
)

// beats reports whether a source with this price and rate should replace the incumbent.
func (p price) beats(rate, incumbent float64) bool { return rate > float64(p)*incumbent }

// raceTime returns how long a source with the given round-trip time gets to show its rate.
func raceTime(rtt time.Duration) time.Duration { return sampleTime + startRTTs*rtt }

// A meter measures the rate of a source while a download waits for it. Only add may be called
// concurrently.
type meter struct {
	arrived        atomic.Int64 // bytes since the last sample
	bytes, seconds float64      // both decay
	observed       time.Duration
	total          int64         // bytes in all samples
	silence        time.Duration // since the last sample with bytes
	gap            time.Duration // the silence before that sample
}

func (m *meter) add(bytes int) { m.arrived.Add(int64(bytes)) }

// sample records that the download has waited for the source for the given time since the last
// call. Time in which nothing was requested, or the sink was blocked, does not count.
func (m *meter) sample(waited time.Duration) {
	arrived := m.arrived.Swap(0)
	if arrived == 0 {
		m.silence += waited
	} else {
		if m.total > 0 {
			m.gap = m.silence
		}
		m.silence = 0
	}
	decay := math.Exp(-waited.Seconds() / m.horizon().Seconds())
	m.bytes = decay*m.bytes + float64(arrived)
	m.seconds = decay*m.seconds + waited.Seconds()
	m.observed += waited
	m.total += arrived
}

// horizon returns the time over which the rate is averaged. On a slow link, frames arrive seconds
// apart, and it must span several.
func (m *meter) horizon() time.Duration { return min(max(4*m.gap, sampleTime), stallTimeout) }

// rate returns the recent bytes per second. It means little until observed reaches raceTime.
func (m *meter) rate() float64 {
	if m.seconds == 0 {
		return 0
	}
	return m.bytes / m.seconds
}

// A racePacer decides when to race another source against those in use. Its pauses grow, so lost
// races cost a shrinking share of a download.
type racePacer struct {
	next  time.Time
	pause time.Duration
	rate  float64 // of the incumbents at the last lost race
}

// due reports whether to start a race. rate is that of the sources in use, expected that of the
// challenger or 0 if it is unknown, and left the number of bytes that remain.
func (r *racePacer) due(now time.Time, p price, rate, expected float64, left int64) bool {
	switch {
	case float64(left) < 2*sampleTime.Seconds()*rate: // The race would outlast the download.
		return false
	case expected > 0 && !p.beats(expected, rate):
		return false
	}
	collapsed := r.rate > raceBackoff*rate && r.rate >= 1
	return collapsed || !now.Before(r.next)
}

// lost records that a challenger has not beaten incumbents with the given rate.
func (r *racePacer) lost(now time.Time, rate float64) {
	r.pause = min(raceBackoff*max(r.pause, sampleTime), rateTTL)
	r.next = now.Add(r.pause)
	r.rate = rate
}
