package membership

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// A client is a node that cannot be dialed or is only briefly online (docs/protocol/membership.md
// §5.13). It appears in no other node's tables. Its own neighbor map holds just a few members, its
// routers, which relay all traffic to and from the client (docs/design/connections.md#clients). A
// member must respond to a probe before it becomes a router, and may refuse the role.

const (
	// routers is the number of routers per client. With two, the client survives the loss of one.
	routers = 2
	// maxRouterProbes limits a client's concurrent probes, each of which needs a new connection.
	maxRouterProbes = 3
	// candidatesDelay is how long a new client waits for its router's candidates before it turns
	// to the other seeds, in addition to the round trips.
	candidatesDelay = 100 * time.Millisecond
)

// routerSet decides which members a client takes as routers. The routers themselves are the entries
// of its neighbor map.
//
// Invariant: the client's record never lists more routers than the client keeps.
type routerSet struct {
	tables *surrogate.Tables

	seeking    bool         // the client is looking for routers
	advertised []idspace.ID // routers listed in the client's record
}

func (s *routerSet) startSearch() { s.seeking = true }

// updateSearch starts or ends the search for routers, and reports whether it is on. age is the time
// since the join.
func (s *routerSet) updateSearch(age time.Duration) bool {
	s.seeking = s.tables.Map.Len() < routers || age < EagerFor
	return s.seeking
}

// wants reports whether member id is a candidate for a router.
func (s *routerSet) wants(id idspace.ID) bool { return s.seeking && !s.tables.Map.Has(id) }

// accepts reports whether a member with the given RTT should become one of this client's
// routers. That is the case if a router is missing, or if rtt is below two thirds of the farthest
// router's RTT. The margin is large because changing routers costs one message per published
// object.
func (s *routerSet) accepts(rtt time.Duration) bool {
	return s.tables.Map.Len() < routers || rtt < s.farthest().RTT*2/3
}

// farthest returns the router with the highest RTT.
func (s *routerSet) farthest() neighbormap.Neighbor {
	return slices.MaxFunc(s.tables.Map.All(), func(a, b neighbormap.Neighbor) int { return cmp.Compare(a.RTT, b.RTT) })
}

// advertise asks the host to list the routers ids in this client's record, so that other
// nodes can reach the client.
func (s *routerSet) advertise(e env.Env, ids []idspace.ID) {
	if len(ids) <= routers && !slices.Equal(ids, s.advertised) { // if there are more, one is about to be dropped
		s.advertised = ids
		e.Emit(&env.Routers{IDs: ids})
	}
}

// becomeClient completes the join of a client that has found its first router.
func (m *Member) becomeClient(e env.Env) {
	m.joiner.finish(e, surrogate.Client)
	m.findRouters(e)
	if len(m.partition.seeds) > 1 { // The router's reply takes two round trips, and may list no member.
		e.SetTimer(timerKey(timerRow), candidatesDelay+4*m.routers.farthest().RTT)
	}
}

// findRouters looks for routers if this client has too few, or has joined recently and may find
// closer ones. It probes nodes that it already knows and asks one router for more nodes. If it has
// no router to ask, or that knows no other member, it probes the seeds, which may not know each
// other.
//
// A client without routers is unreachable and has probably lost its own connectivity. Such a client
// therefore searches more often, and also retries the nodes that it had found dead.
func (m *Member) findRouters(e env.Env) {
	m.exchanger.schedule(e, timerRow, m.cfg.RowPeriod)
	if m.neighbors.isEmpty() {
		m.known.clearAllGone(e.Now())
		again := m.cfg.RowPeriod
		if m.partition.isEager(e.Now()) {
			again = m.cfg.Partition.Eager
		}
		e.SetTimer(timerKey(timerRow), env.Jitter(e, again))
	}
	if !m.routers.updateSearch(m.neighbors.age(e.Now())) {
		return
	}
	m.candidates.considerAll(e)
	if to, ok := randomOf(e, m.tables.Map.All()); ok {
		m.exchanger.requestCandidates(e, to)
		hasCandidates := m.neighbors.age(e.Now()) == 0 || m.candidates.inFlight() > 0 // At first, the reply may bring some.
		if hasCandidates || m.tables.Map.Len() >= routers {
			return
		}
	}
	for _, seed := range m.partition.seeds {
		if !m.tables.Map.Has(seed) && !m.candidates.isProbing(seed) && m.candidates.inFlight() < maxRouterProbes && affordable(e, seed) {
			m.candidates.startProbe(e, &env.Probe{Peer: seed, Use: wire.Use_USE_SOLE, Priority: env.Optional})
		}
	}
}

// onRouterProbed handles the probe result of a router candidate. An outdated probe precedes an
// Unlink.
func (m *Member) onRouterProbed(e env.Env, v *env.Verdict, use wire.Use, outdated bool) {
	switch {
	case !v.Alive:
		m.known.markGone(v.Peer, e.Now().Add(deadRetryDelay))
	case v.Refused:
		m.known.backOff(e, v.Peer, use, refusedRetryDelay)
		m.exchanger.requestCandidates(e, v.Peer)
	case use != wire.Use_USE_NONE && outdated: // Both sides have closed the link since.
		m.candidates.probe(e, v.Peer, wire.Use_USE_SOLE)
	case use != wire.Use_USE_NONE:
		m.admit(e, v)
		m.neighbors.dropExtraRouter(e)
		if m.isJoining() && m.tables.Map.Len() > 0 {
			m.becomeClient(e)
		} else if m.tables.Map.Has(v.Peer) && m.tables.Map.Len() == routers {
			// The routers may not know each other. The new one may have restarted, and lack the last row.
			delete(m.exchanger.digests, v.Peer)
			m.exchanger.sendRow(e, v.Peer, 0, stepReply)
		}
	case m.routers.accepts(v.RTT):
		m.candidates.probe(e, v.Peer, wire.Use_USE_SOLE)
	}
}

// dropExtraRouter drops the farthest router if the client has too many.
func (t *neighborTables) dropExtraRouter(e env.Env) {
	if t.tables.Map.Len() > routers {
		t.tables.Map.Remove(t.routers.farthest().ID)
		t.announceChanges(e, new(env.Changed))
	}
}
