package placement

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// Heartbeats alone detect a dead server too slowly for lookups. In a low-churn overlay they are up
// to a minute apart, and a peer sends them only to its own neighbors. A server is therefore also
// probed while lookups are returning it ("in demand").
//
// A holder that returns the server in a lookup sends a demand report upstream, to the neighbors
// that sent it the server's pointers. They forward the report in the same way. It stops at a node
// that got the pointers directly from the server, or that has no upstream neighbor left. That node
// probes the server unless it has heard from the server recently.

// demandInterval is the minimum interval between two reports to upstream neighbors that lookups are
// returning the same server.
const demandInterval = 3 * time.Second

// noteDemand notifies the neighbors that sent this node the pointers of a server that is in demand.
// If there are none, or the server sent the pointers itself, this node probes the server.
func (ss *servers) noteDemand(e env.Env, sv *pointers.Server) {
	if sv.ID == ss.self || !sv.Alive() || sv.ReportedDead() {
		return
	}
	if recent := sv.DemandReportedAt != 0 && e.Now().Sub(sv.DemandReportedAt) < demandInterval; recent {
		return
	}
	sv.DemandReportedAt = e.Now()
	upstream := ss.upstreamPeers(sv)
	if len(upstream) == 0 {
		ss.probe(e, sv)
	}
	ref := wire.ServerRefTo(sv.ID)
	for _, peer := range upstream {
		e.Send(peer, &wire.Refresh{Asked: ref[:]})
	}
}

// upstreamPeers returns the connected neighbors that sent this node pointers of sv. Senders of
// off-path copies count only if no pointer of sv arrived along a path. The result is nil if the
// server itself is one of the counted senders.
func (ss *servers) upstreamPeers(sv *pointers.Server) (peers []idspace.ID) {
	onPath := slices.ContainsFunc(sv.Branches(), func(b *pointers.Branch) bool { return !b.Out && b.Copy.OnPath() })
	for _, b := range sv.Branches() {
		switch {
		case b.Out, onPath && !b.Copy.OnPath():
		case b.Peer == sv.ID:
			return nil
		case ss.links.Link(b.Peer) != nil && !slices.Contains(peers, b.Peer):
			peers = append(peers, b.Peer)
		}
	}
	return peers
}

// probe requests a liveness probe of sv, unless a message from it has arrived recently.
func (ss *servers) probe(e env.Env, sv *pointers.Server) {
	link := ss.links.Link(sv.ID)
	if link != nil && e.Now().Sub(link.Heard) < probeIdleTimeout {
		return
	}
	if link == nil && sv.Node().GetClient() {
		return // only a client's routers can probe it
	}
	e.Post(&env.Probe{Peer: sv.ID, Use: wire.Use_USE_NONE, For: env.Placement})
}

// markDead hides the pointers of a server that was found dead, and reports its death to the
// downstream holders.
func (ss *servers) markDead(e env.Env, dead idspace.ID) {
	for _, hidden := range ss.store.HidePointers(dead, e.Now()) {
		e.Emit(&env.Removed{GUID: hidden.GUID(), Server: dead, Why: "server dead"})
	}
	if sv := ss.store.FindServer(dead); sv != nil {
		ss.reportDead(sv)
	}
}

// markAlive records that sv was alive at the given time. If the server was found dead before that
// time, its hidden pointers become live again.
func (ss *servers) markAlive(e env.Env, sv *pointers.Server, at mono.Time) {
	revived := ss.store.RestorePointers(sv, at)
	for _, p := range revived {
		e.Emit(&env.Stored{GUID: p.GUID(), Server: sv.ID})
	}
	if len(revived) > 0 {
		// While the pointers were hidden, they were not moved after routing table changes. Recompute
		// where they belong.
		ss.onRevived(e)
	}
}

// reportDead queues a death report about sv for each neighbor to which this node has sent pointers
// of sv.
func (ss *servers) reportDead(sv *pointers.Server) {
	ref := wire.ServerRefTo(sv.ID)
	for _, b := range oneBranchPerPeer(sv, func(*pointers.Branch) bool { return true }) {
		if h := ss.holders.ensure(b.Peer); len(h.deadServers) < maxDeadReports*len(ref) {
			h.deadServers = append(h.deadServers, ref[:]...)
		}
	}
}

// maxDeadReports is the maximum number of servers that one message reports as dead.
const maxDeadReports = 256

// onReportedDead handles an upstream neighbor's report that a server is dead. It ranks the server
// last in lookups and forwards the report to the downstream holders. Reports are unsigned, so the
// server's next lease token overrides them. A neighbor that was wrong twice about a server is no
// longer believed about that server.
func (ss *servers) onReportedDead(e env.Env, from idspace.ID, ref wire.ServerRef) {
	sv := ss.store.Server(ref)
	if sv != nil && sv.ReceivedFrom(from) && ss.store.RankLast(sv, from, e.Now()) {
		ss.reportDead(sv)
	}
}

// onDemand handles a downstream neighbor's report that it returned these servers in lookups. For
// live servers, the report is forwarded toward the server. Servers that are believed dead are
// reported back to the neighbor.
func (ss *servers) onDemand(e env.Env, from idspace.ID, servers []wire.ServerRef) {
	var dead []byte
	for _, ref := range servers {
		switch sv := ss.store.Server(ref); {
		case sv == nil || !sv.SentTo(from):
		case sv.Alive() && !sv.ReportedDead():
			ss.noteDemand(e, sv)
		default:
			dead = append(dead, ref[:]...)
		}
	}
	if len(dead) > 0 {
		e.Send(from, &wire.Refresh{Dead: dead})
	}
}
