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

// Heartbeats come up to a minute apart where neighbors rarely die, and nodes that only have this
// one in their tables get none. A lookup should not lead to a dead server for so long. So a server
// is watched while it is looked for. A holder that names it in an answer says so to the neighbors
// that have stored its pointers there, and they pass that on. A node that has the pointers from
// the server itself, or from no neighbor that is left, asks the server whether it lives if it was
// silent.

// demandInterval is how often a holder says that a server is looked for.
const demandInterval = 3 * time.Second

// Asked notes that a server was named in the answer to a lookup.
func (pl *Placer) Asked(e env.Env, sv *pointers.Server) {
	if sv.ID == pl.cfg.Self || !sv.Alive() || sv.SaidDead() || sv.DemandToldAt != 0 && e.Now().Sub(sv.DemandToldAt) < demandInterval {
		return
	}
	sv.DemandToldAt = e.Now()
	sources := pl.sources(sv)
	if len(sources) == 0 {
		pl.probe(e, sv)
	}
	ref := wire.ServerRefTo(sv.ID)
	for _, peer := range sources {
		e.Send(peer, &wire.Refresh{Asked: ref[:]})
	}
}

// sources lists the neighbors that this node has a server's pointers from: those on its paths or,
// if this node is on none, those whose copies it holds. There are none if it has them from the
// server.
func (pl *Placer) sources(sv *pointers.Server) (peers []idspace.ID) {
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

// probe asks a server whether it lives, unless it was heard of lately.
func (pl *Placer) probe(e env.Env, sv *pointers.Server) {
	link := pl.Links.Link(sv.ID)
	if link != nil && e.Now().Sub(link.Heard) < probeAfter {
		return
	}
	if link == nil && sv.Node().GetClient() {
		return // only its routers can ask a client
	}
	e.Post(&env.Probe{Peer: sv.ID, Use: wire.Use_USE_NONE, For: env.Placement})
}

// Sought notes that an object is looked for here. This node may serve it without having published
// it yet.
func (pl *Placer) Sought(e env.Env, key pointers.Key) {
	if pl.publisher != nil {
		pl.publisher.OnSought(e, key)
	}
}

// OnVerdict takes the answer to whether a server lives.
func (pl *Placer) OnVerdict(e env.Env, v *env.Verdict) {
	switch sv := pl.Store.Server(wire.ServerRefTo(v.Peer)); {
	case v.Alive && sv != nil && sv.ID == v.Peer:
		pl.revive(e, sv, e.Now())
	case !v.Alive && v.By.IsZero():
		pl.bury(e, v.Peer)
		pl.flush(e)
	}
}

// bury hides the pointers of a server that was found dead, and tells the neighbors that hold some
// of them from here.
func (pl *Placer) bury(e env.Env, dead idspace.ID) {
	for _, hidden := range pl.Store.HidePointers(dead, e.Now()) {
		e.Emit(&env.Removed{GUID: hidden.GUID(), Server: dead, Why: "server dead"})
	}
	if sv := pl.Store.Server(wire.ServerRefTo(dead)); sv != nil && sv.ID == dead {
		pl.reportDead(sv)
	}
}

// revive shows the pointers of a server again that was found dead before the time at which it is
// now known to have lived.
func (pl *Placer) revive(e env.Env, sv *pointers.Server, at mono.Time) {
	revived := pl.Store.RestorePointers(sv, at)
	for _, p := range revived {
		e.Emit(&env.Stored{GUID: p.GUID(), Server: sv.ID})
	}
	if len(revived) > 0 {
		pl.sweepAll(e) // hidden pointers are not moved
	}
}

// reportDead tells the neighbors that hold pointers of a server from here that it is dead.
func (pl *Placer) reportDead(sv *pointers.Server) {
	ref := wire.ServerRefTo(sv.ID)
	for _, b := range oneBranchPerPeer(sv, func(*pointers.Branch) bool { return true }) {
		if h := pl.holder(b.Peer); len(h.dead) < maxReports*len(ref) {
			h.dead = append(h.dead, ref[:]...)
		}
	}
}

// maxReports is how many servers one message may report dead.
const maxReports = 256

// onReportedDead has the pointers of a server be offered last, because a neighbor that has stored
// some of them here says that it is dead. The report is not signed: the next token undoes it. A
// neighbor that was wrong twice about a server is not believed about it any more.
func (pl *Placer) onReportedDead(e env.Env, from idspace.ID, ref wire.ServerRef) {
	sv := pl.Store.Server(ref)
	if sv != nil && sv.CameFrom(from) && pl.Store.RankLast(sv, from, e.Now()) {
		pl.reportDead(sv)
	}
}
