package choice

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
)

const (
	// probeInterval is the time between the probes of a server of an object that is in use.
	probeInterval = 5 * time.Second
	// A server's distance is its lowest RTT within sampleWindow before the latest. It falls at
	// once, and only a lasting delay raises it. After sampleTTL, the estimates of lookups count
	// again.
	sampleWindow = 15 * time.Second
	sampleTTL    = time.Minute
)

// A server holds the evidence about one application on one node.
type server struct {
	replicas.State
	id        idspace.ID
	isEvicted bool // from its pool

	// From the latest lookup:
	zone        string
	estimate    time.Duration
	suspectedAt time.Time // since when lookups call it suspect; or zero

	heard     time.Time // when it has last responded, or has been listed
	lostUntil time.Time // it is a last resort until then
	samples   []sample  // oldest first
	probedAt  time.Time // in the future after a failed probe
}

type sample struct {
	at  time.Time
	rtt time.Duration
}

// distance returns the server's RTT, and whether this node has measured it.
func (s *server) distance(now time.Time) (rtt time.Duration, measured bool) {
	if len(s.samples) == 0 || now.Sub(s.samples[len(s.samples)-1].at) > sampleTTL {
		return s.estimate, false
	}
	return slices.MinFunc(s.samples, func(a, b sample) int { return cmp.Compare(a.rtt, b.rtt) }).rtt, true
}

func (s *server) addSample(now time.Time, rtt time.Duration) {
	s.samples = slices.DeleteFunc(s.samples, func(old sample) bool { return now.Sub(old.at) > sampleWindow })
	s.samples = append(s.samples, sample{now, rtt})
	s.heard, s.lostUntil = now, time.Time{}
}

// isSuspect reports whether lookups suspect the server, and no recent probe has proved them wrong.
// A report of its death can outlast a pause by half a minute.
func (s *server) isSuspect(now time.Time) bool {
	refutes := func(p sample) bool { return p.at.After(s.suspectedAt) && now.Sub(p.at) <= sampleWindow }
	return !s.suspectedAt.IsZero() && !slices.ContainsFunc(s.samples, refutes)
}

func (s *server) isLost(now time.Time) bool { return now.Before(s.lostUntil) }

// markLost makes s a last resort for at least the time d, unless it responds to a probe.
func (p *pool) markLost(s *server, now time.Time, d time.Duration) {
	if !s.isLost(now) {
		p.picker.Avoided(s, replicas.Unreachable)
	}
	s.lostUntil = now.Add(max(d, s.lostUntil.Sub(now)))
}
