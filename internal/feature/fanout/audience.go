package fanout

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// An audience is the set of recipients of the last message to an object. The next message is sent
// to them immediately, in parallel with the query to the roots.
//
// The audience also makes up for roots that have been replaced in a partition, and so have never
// heard of a server on the other side. After a neighbor has failed, a server that the roots no
// longer list counts as silent, unless it says that it has withdrawn the object.
type audience struct {
	servers   []knownServer
	multicast bool
	at        time.Time
}

type knownServer struct {
	id   idspace.ID
	seen time.Time // when the server has last confirmed a message
	gone bool      // the roots did not list it as live
}

const (
	maxAudiences = 256
	audienceTTL  = time.Minute
)

// NeighborFailed reports that a neighbor does not respond, so the overlay may be partitioned. It
// does not block.
func (s *Service) NeighborFailed() {
	now := time.Now()
	s.lastFailure.Store(&now)
}

// afterFailure reports whether a neighbor has failed since the given time.
func (s *Service) afterFailure(since time.Time) bool {
	at := s.lastFailure.Load()
	return at != nil && !at.Before(since)
}

func (d *delivery) audience() audience {
	a := audience{multicast: d.truncated, at: time.Now()}
	for id, to := range d.servers {
		switch {
		case d.multicast && !to.listed: // The next multicast finds it again.
		case (to.answered || !to.running.IsZero()) && !to.gone: // Its handler may outlast the call.
			a.servers = append(a.servers, knownServer{id, a.at, false})
		case !to.answered && (!to.gone || to.silent) && time.Since(to.seen) < audienceTTL:
			a.servers = append(a.servers, knownServer{id, to.seen, true})
		}
	}
	return a
}

func (d *delivery) startWith(last audience) {
	if time.Since(last.at) > audienceTTL {
		return
	}
	d.multicast = last.multicast
	if d.multicast {
		d.subtrees = wholeOverlay()
	}
	for _, s := range last.servers {
		d.servers[s.id] = &recipient{listed: true, subscribed: true, seen: s.seen, gone: s.gone}
	}
}

// mayBeCutOff reports whether a server of the audience may be missing from the roots' lists only
// because of a partition.
func (d *delivery) mayBeCutOff(to *recipient) bool {
	return !to.answered && time.Since(to.seen) < audienceTTL && d.afterFailure(to.seen)
}

// An unresponsiveSet holds the servers that recently failed to answer. Send does not wait for them;
// the repair loop delivers their messages if they recover.
type unresponsiveSet struct {
	lru.Cache[idspace.ID, time.Time]
}

// unresponsiveTTL is how long a server stays in the set. By then the roots have dropped a dead one.
const unresponsiveTTL = 2 * time.Minute

func (s unresponsiveSet) has(id idspace.ID) bool {
	at, _ := s.Peek(id)
	return time.Since(at) < unresponsiveTTL
}
