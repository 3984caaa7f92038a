package choice

import (
	"time"

	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// probeInterval is the time between the probes of a server of an object that is in use.
	probeInterval = 5 * time.Second
	// refutationTTL is how long a response to a probe outweighs the suspicion of lookups.
	refutationTTL = 15 * time.Second
	// minPathDelay is the least delay of a probe that can explain slow calls.
	minPathDelay = 10 * time.Millisecond
	// distanceTTL is how long the distance that a probe has reported outweighs their estimates.
	distanceTTL = time.Minute
)

// A server holds the evidence about one application on one node.
type server struct {
	replicas.State
	id        idspace.ID
	isEvicted bool // from its pool

	distance time.Duration // as the node has last reported it; it does the filtering
	delay    time.Duration // the most by which a probe has exceeded it since PathClear

	// From the latest lookup:
	zone        string
	suspectedAt time.Time // since when lookups call it suspect; or zero

	heard       time.Time // when it has last responded, or has been listed
	lostUntil   time.Time // it is a last resort until then
	probedAt    time.Time // in the future after a failed probe
	respondedAt time.Time // to a probe
}

// setDistance records the server's distance. A rise explains why the latest calls were slow.
func (s *server) setDistance(rtt time.Duration, now time.Time) {
	if rtt > s.distance*3/2+minPathDelay {
		s.PathDelay, s.PathClear = rtt, now
	}
	s.distance = rtt
}

// isMeasured reports whether the server's distance follows from a recent probe.
func (s *server) isMeasured(now time.Time) bool { return now.Sub(s.respondedAt) <= distanceTTL }

// isSuspect reports whether lookups suspect the server, and no recent probe has proved them wrong.
// A report of its death can outlast a pause by half a minute.
func (s *server) isSuspect(now time.Time) bool {
	isRefuted := s.respondedAt.After(s.suspectedAt) && now.Sub(s.respondedAt) <= refutationTTL
	return !s.suspectedAt.IsZero() && !isRefuted
}

func (s *server) isLost(now time.Time) bool { return now.Before(s.lostUntil) }

// markLost makes s a last resort for at least the time d, unless it responds to a probe.
func (p *pool) markLost(s *server, now time.Time, d time.Duration) {
	if !s.isLost(now) {
		p.picker.Avoided(s, replicas.Unreachable)
	}
	s.lostUntil = now.Add(max(d, s.lostUntil.Sub(now)))
}
