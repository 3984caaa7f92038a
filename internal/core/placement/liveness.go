package placement

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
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

// Asked records that a lookup returned the server sv, so that its liveness gets checked.
func (pl *Placer) Asked(e env.Env, sv *pointers.Server) {
	pl.noteDemand(e, sv)
}

// noteDemand notifies the neighbors that sent this node the pointers of a server that is in demand.
// If there are none, or the server sent the pointers itself, this node probes the server.
func (pl *Placer) noteDemand(e env.Env, sv *pointers.Server) {
	if sv.ID == pl.cfg.Self || !sv.Alive() || sv.ReportedDead() || sv.DemandReportedAt != 0 && e.Now().Sub(sv.DemandReportedAt) < demandInterval {
		return
	}
	sv.DemandReportedAt = e.Now()
	upstream := pl.upstreamPeers(sv)
	if len(upstream) == 0 {
		pl.probe(e, sv)
	}
	ref := wire.ServerRefTo(sv.ID)
	for _, peer := range upstream {
		e.Send(peer, &wire.Refresh{Asked: ref[:]})
	}
}

// upstreamPeers returns the connected neighbors that sent this node pointers of sv. Senders of
// off-path copies count only if no pointer of sv arrived along a path. The result is nil if the
// server itself is one of the counted senders.
func (pl *Placer) upstreamPeers(sv *pointers.Server) (peers []idspace.ID) {
	onPath := slices.ContainsFunc(sv.Branches(), func(b *pointers.Branch) bool { return !b.Out && b.Copy.OnPath() })
	for _, b := range sv.Branches() {
		switch {
		case b.Out, onPath && !b.Copy.OnPath():
		case b.Peer == sv.ID:
			return nil
		case pl.Links.Link(b.Peer) != nil && !slices.Contains(peers, b.Peer):
			peers = append(peers, b.Peer)
		}
	}
	return peers
}

// probe requests a liveness probe of sv, unless a message from it has arrived recently.
func (pl *Placer) probe(e env.Env, sv *pointers.Server) {
	link := pl.Links.Link(sv.ID)
	if link != nil && e.Now().Sub(link.Heard) < probeIdleTimeout {
		return
	}
	if link == nil && sv.Node().GetClient() {
		return // only a client's routers can probe it
	}
	e.Post(&env.Probe{Peer: sv.ID, Use: wire.Use_USE_NONE, For: env.Placement})
}

// Sought notifies the publisher that a lookup for key has reached this node, which may serve
// the object without having published it yet.
func (pl *Placer) Sought(e env.Env, key pointers.Key) {
	if pl.publisher != nil {
		pl.publisher.OnSought(e, key)
	}
}

// OnVerdict handles the result (env.Verdict) of a liveness probe of a server: it hides or
// restores the server's pointers.
func (pl *Placer) OnVerdict(e env.Env, v *env.Verdict) {
	switch sv := pl.Store.Server(wire.ServerRefTo(v.Peer)); {
	case v.Alive && sv != nil && sv.ID == v.Peer:
		pl.markAlive(e, sv, e.Now())
	case !v.Alive && v.By.IsZero():
		pl.markDead(e, v.Peer)
		pl.flush(e)
	}
}

// markDead hides the pointers of a server that was found dead, and reports its death to the
// downstream holders.
func (pl *Placer) markDead(e env.Env, dead idspace.ID) {
	for _, hidden := range pl.Store.HidePointers(dead, e.Now()) {
		e.Emit(&env.Removed{GUID: hidden.GUID(), Server: dead, Why: "server dead"})
	}
	if sv := pl.Store.Server(wire.ServerRefTo(dead)); sv != nil && sv.ID == dead {
		pl.reportDead(sv)
	}
}

// markAlive records that sv was alive at the given time. If the server was found dead before that
// time, its hidden pointers become live again.
func (pl *Placer) markAlive(e env.Env, sv *pointers.Server, at mono.Time) {
	revived := pl.Store.RestorePointers(sv, at)
	for _, p := range revived {
		e.Emit(&env.Stored{GUID: p.GUID(), Server: sv.ID})
	}
	if len(revived) > 0 {
		// While the pointers were hidden, they were not moved after routing table changes. Recompute
		// where they belong.
		pl.sweepAll(e)
	}
}

// reportDead queues a death report about sv for each neighbor to which this node has sent pointers
// of sv.
func (pl *Placer) reportDead(sv *pointers.Server) {
	ref := wire.ServerRefTo(sv.ID)
	for _, b := range oneBranchPerPeer(sv, func(*pointers.Branch) bool { return true }) {
		if h := pl.holder(b.Peer); len(h.deadServers) < maxDeadReports*len(ref) {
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
func (pl *Placer) onReportedDead(e env.Env, from idspace.ID, ref wire.ServerRef) {
	sv := pl.Store.Server(ref)
	if sv != nil && sv.ReceivedFrom(from) && pl.Store.RankLast(sv, from, e.Now()) {
		pl.reportDead(sv)
	}
}
