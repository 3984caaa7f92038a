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

// Heartbeats alone detect a dead server too slowly for lookups: in a low-churn overlay they are up
// to a minute apart, and a node gets none from a peer that does not use it as a neighbor. A server
// is therefore monitored while it is in demand. A holder that returns the server in a lookup
// reports this to the upstream neighbors that sent it the pointers, and they forward the report.
// The report stops at a node that received the pointers directly from the server, or that has no
// upstream neighbor left. That node probes the server if the server has been idle.

// demandInterval is the minimum interval between two demand reports for the same server.
const demandInterval = 3 * time.Second

// Asked records that sv was returned in a lookup response. It reports the demand upstream, or
// probes the server if there is no upstream neighbor.
func (pl *Placer) Asked(e env.Env, sv *pointers.Server) {
	if sv.ID == pl.cfg.Self || !sv.Alive() || sv.SaidDead() || sv.DemandReportedAt != 0 && e.Now().Sub(sv.DemandReportedAt) < demandInterval {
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

// upstreamPeers returns the linked neighbors that sent this node pointers of sv along a path or, if
// this node is on no path, as off-path copies. It returns nil if the server itself is one of the
// senders.
func (pl *Placer) upstreamPeers(sv *pointers.Server) (peers []idspace.ID) {
	onPath := slices.ContainsFunc(sv.Branches(), func(b *pointers.Branch) bool { return !b.Out && b.Copy == wire.Copy_COPY_PATH })
	for _, b := range sv.Branches() {
		switch {
		case b.Out, onPath && b.Copy != wire.Copy_COPY_PATH:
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

// Sought notifies the publisher that a lookup for key has reached this node, which may serve the
// object without having published it yet.
func (pl *Placer) Sought(e env.Env, key pointers.Key) {
	if pl.publisher != nil {
		pl.publisher.OnSought(e, key)
	}
}

// OnVerdict handles the result of a liveness probe of a server.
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
		// Sweeps skip hidden pointers, so these may now be at the wrong neighbors.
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

// onReportedDead handles an upstream neighbor's report that a server is dead: the server is ranked
// last in lookups, and the report is forwarded. Reports are unsigned, so the server's next lease
// token overrides them. After two refuted reports about a server, the neighbor's further reports
// about it are ignored.
func (pl *Placer) onReportedDead(e env.Env, from idspace.ID, ref wire.ServerRef) {
	sv := pl.Store.Server(ref)
	if sv != nil && sv.ReceivedFrom(from) && pl.Store.RankLast(sv, from, e.Now()) {
		pl.reportDead(sv)
	}
}
