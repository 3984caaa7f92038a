package membership

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// The methods in this file pass each event or query to the parts that it concerns.

// OnTimer handles the expiry of a timer that this state machine set.
func (m *Member) OnTimer(e env.Env, k env.TimerKey) {
	switch k.What {
	case timerLeaf:
		m.candidates.retryUnreachable(e)
		m.exchanger.exchangeLeaves(e)
	case timerRow:
		m.maintainMap(e)
	case timerJoin:
		m.joiner.onTimer(e)
	case timerLeave:
		m.departure.onTimer(e)
	case timerInsertion:
		m.inserter.insertionTimeout(e, k.Peer)
	case timerProbe:
		m.partition.startProbe(e)
	case timerIsolation:
		m.partition.endIsolation(e)
	case timerStalled:
		m.stall.check(e)
	case timerPositionCheck:
		m.position.onTimer(e)
	}
}

// Network returns the label of a known node's IP network, or "" if it has none.
func (m *Member) Network(id idspace.ID) string { return m.known.groupOf(id) }

// Record returns the signed record of node id, or nil if the node is unknown.
func (m *Member) Record(id idspace.ID) *wire.SignedRecord { return m.known.record(id) }

// Known returns the stamp (generation and version) of the cached record of node id, or the zero
// stamp if the node is unknown.
func (m *Member) Known(id idspace.ID) wire.Stamp {
	if p := m.known.find(id); p != nil {
		return p.stamp
	}
	return wire.Stamp{}
}

// Reaches returns the linked neighbor that last reached the unreachable node id, or the zero ID.
func (m *Member) Reaches(id idspace.ID) (by idspace.ID) { return m.unreachable.relay(id) }

// Candidates returns the nodes that would fill an empty slot and are not yet known to be reachable,
// unreachable or dead, sorted by ID.
func (m *Member) Candidates() []idspace.ID { return m.candidates.undecided() }

// Hub returns the hub of this node, even if it is still on trial, or the zero ID.
func (m *Member) Hub() idspace.ID { return m.neighbors.hub.id }

// MaybeCutOff returns the nodes that would fill an empty slot, and were found dead without asking a
// hub that peers have named.
func (m *Member) MaybeCutOff(now mono.Time) []idspace.ID { return m.candidates.maybeCutOff(now) }

// Changes returns a counter that increases whenever the state that Check inspects changes.
func (m *Member) Changes() uint64 { return m.neighbors.changes() }

// Check returns an error for the first violated invariant of the tables.
func (m *Member) Check() error { return m.neighbors.check() }

// OnUp handles the recovery of a suspected neighbor.
func (m *Member) OnUp(e env.Env, x *env.Up) { m.neighbors.onUp(e, x) }

// OnSuspect handles the suspicion that a neighbor has failed.
func (m *Member) OnSuspect(e env.Env, x *env.Suspect) { m.neighbors.onSuspect(e, x) }

// PutBack removes an unresponsive node from the sampled peers.
func (m *Member) PutBack(id idspace.ID) { m.sampler.remove(id) }

// OnNamed checks whether a node that a hole check has found is alive.
func (m *Member) OnNamed(e env.Env, n *env.HoleCandidate) { m.candidates.onNamed(e, n) }

// OnLeafSet handles a peer's leaf set.
func (m *Member) OnLeafSet(e env.Env, from idspace.ID, s *wire.LeafSet) {
	m.exchanger.onLeafSet(e, from, s)
}

// OnRow handles a row of a peer's neighbor map.
func (m *Member) OnRow(e env.Env, from idspace.ID, r *wire.Row) {
	m.joiner.noteOtherJoiners(from)
	m.exchanger.onRow(e, from, r)
}

// OnSeeds replaces the list of seeds. If this node is joining, it tries the new seeds next.
func (m *Member) OnSeeds(e env.Env, s *env.Seeds) {
	m.partition.onSeeds(e, s)
	if m.isJoining() {
		m.joiner.addSeeds(s)
	}
	if m.tables.Phase == surrogate.Client && m.neighbors.isEmpty() {
		m.findRouters(e)
	}
}

// OnReachable handles a lost neighbor or a seed that the host has just reached.
func (m *Member) OnReachable(e env.Env, r *env.Reachable) { m.partition.onReachable(e, r) }

// OnStranger checks whether a connected node belongs to another overlay.
func (m *Member) OnStranger(e env.Env, s *env.Stranger) { m.partition.probeStranger(e, s.Peer) }

// OnStrangers handles a neighbor's notice that another overlay was found.
func (m *Member) OnStrangers(e env.Env, from idspace.ID, s *wire.Strangers) {
	m.partition.onStrangers(e, from, s)
}

// SelfProbes returns the handler for routed requests of kind BODY_SELF_PROBE.
func (m *Member) SelfProbes() routing.Upcall { return m.partition }

// OnHandedOver is called when package placement has finished transferring pointers. If h.To is set,
// the pointers went to that joining node, and this node's part in its insertion is complete. If
// h.To is zero, this node is leaving and can now send its Leave messages.
func (m *Member) OnHandedOver(e env.Env, h *env.HandedOver) {
	if h.To.IsZero() {
		m.departure.sendLeave(e)
		return
	}
	m.inserter.onHandedOver(e, h.To)
}

// OnHop handles a join request that is routed through this node.
func (m *Member) OnHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	return m.inserter.onHop(e, r, at)
}

// OnLinkOpened handles a new connection.
func (m *Member) OnLinkOpened(e env.Env, x *env.LinkOpened) { m.inserter.onLinkOpened(e, x) }

// OnInserting handles a multicast that announces a joiner.
func (m *Member) OnInserting(e env.Env, x *env.Inserting) { m.inserter.onInserting(e, x) }

// OnSpread handles the end of a multicast with which this node announced a joiner.
func (m *Member) OnSpread(e env.Env, x *env.Inserted) { m.inserter.onSpread(e, x) }

// OnUnpinned removes a joiner's pin from the neighbor map. While pinned, the joiner is reported to
// other nodes that join at the same time.
func (m *Member) OnUnpinned(u *env.Unpinned) { m.tables.Map.Unpin(u.Node) }

// OnWithdrawn continues a graceful leave once this node's objects are withdrawn.
func (m *Member) OnWithdrawn(e env.Env) { m.departure.onWithdrawn(e) }

// OnReleased handles a peer's acknowledgement of the Leave message.
func (m *Member) OnReleased(e env.Env, r *env.LeaveAcked) { m.departure.onReleased(e, r) }

// OnLost is called when the join request could not be sent. It does nothing, because the join timer
// moves on to the next seed.
func (m *Member) OnLost(env.Env, *wire.Routed, wire.Refusal) {}

// OnJoin starts joining an overlay through r.Seeds. Without seeds, it founds a new overlay.
func (m *Member) OnJoin(e env.Env, r *env.JoinRequest) { m.joiner.onJoin(e, r) }

// OnReply handles the reply to this node's join request.
func (m *Member) OnReply(e env.Env, r *wire.Routed) { m.joiner.onReply(e, r) }

// OnInserted handles a surrogate's report on the multicast that announced this node.
func (m *Member) OnInserted(e env.Env, from idspace.ID, i *wire.Inserted) {
	m.joiner.onInserted(e, from, i)
}

// OnDrained completes the join once the requests that this node has forwarded are answered.
func (m *Member) OnDrained(e env.Env) { m.joiner.onDrained(e) }

// OnCancel handles the cancellation of an application's call.
func (m *Member) OnCancel(e env.Env, call env.Call) { m.joiner.onCancel(e, call) }

func timerKey(what uint8) env.TimerKey { return env.TimerKey{Machine: env.Membership, What: what} }
