package node

import (
	"cmp"
	"fmt"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// dispatch passes a peer's message to the state machine that handles it.
func (n *Node) dispatch(e env.Env, from idspace.ID, m wire.Message) {
	switch m := m.(type) {
	case *wire.Hello:
		n.membership.OnHello(e, from, m)
		n.placement.OnHello(e, from)
	case *wire.Beacon:
		n.heartbeat.OnBeacon(e, from, m)
	case *wire.BeaconAck:
		n.heartbeat.OnBeaconAck(e, from, m)
	case *wire.Unlink:
		n.heartbeat.OnUnlink(e, from)
	case *wire.Leave:
		n.heartbeat.OnLeave(e, from, m)
	case *wire.LeafSet:
		n.membership.OnLeafSet(e, from, m)
	case *wire.Row:
		n.membership.OnRow(e, from, m)
	case *wire.RecordRequest:
		n.membership.OnRecordRequest(e, from, m)
	case *wire.Records:
		n.membership.OnRecords(e, from, m)
	case *wire.Strangers:
		n.membership.OnStrangers(e, from, m)
	case *wire.Routed:
		n.router.OnRouted(e, from, m)
	case *wire.Ack:
		n.router.OnAck(e, from, m)
	case *wire.Multicast:
		n.multicast.OnMulticast(e, from, m)
	case *wire.MulticastAck:
		n.multicast.OnMulticastAck(e, from, m)
	case *wire.Inserted:
		n.membership.OnInserted(e, from, m)
	case *wire.Witness:
		n.holeCheck.OnWitness(e, from, m)
	case *wire.WitnessReply:
		n.holeCheck.OnWitnessReply(e, from, m)
	case *wire.IndirectProbe:
		n.heartbeat.OnIndirectProbe(e, from, m)
	case *wire.IndirectAck:
		n.heartbeat.OnIndirectAck(e, from, m)
	case *wire.Refresh:
		n.placement.OnRefresh(e, from, m)
	case *wire.RefreshReply:
		n.placement.OnRefreshReply(e, from, m)
	case *wire.Listing:
		n.placement.OnListing(e, from, m)
	case *wire.Wanted:
		n.placement.OnWanted(e, from, m)
	case *wire.Placed:
		n.placement.OnPlaced(e, from, m)
	case *wire.Deposit:
		n.placement.OnDeposit(e, from, m)
	case *wire.Offer:
		n.placement.OnOffer(e, from, m)
	case *wire.Receipt:
		n.placement.OnReceipt(e, from, m)
	case *wire.Slice:
		n.placement.OnSlice(e, from, m)
	}
}

// local passes a local message to the state machines that handle it.
func (n *Node) local(e env.Env, l env.Local) {
	n.noteLocal(e.Now(), l)
	if !(n.fromHost(e, l) || n.fromApplication(e, l) || n.aboutNodes(e, l) || n.aboutMembership(e, l)) {
		panic(fmt.Sprintf("node: no state machine handles %T", l)) // a test checks that every type has a case
	}
}

// fromHost dispatches a notification from the host. It returns false if l is of another type.
func (n *Node) fromHost(e env.Env, l env.Local) bool {
	switch l := l.(type) {
	case *env.Unreachable:
		n.heartbeat.OnUnreachable(e, l)
		n.multicast.OnUnreachable(e, l)
		n.router.OnUnreachable(e, l)
	case *env.LinkOpened:
		n.heartbeat.OnLinkOpened(e, l)
		n.membership.OnLinkOpened(e, l)
	case *env.LinkClosed:
		n.heartbeat.OnLinkClosed(e, l)
	case *env.SelfChanged:
		n.membership.OnSelf(e, l)
		n.placement.OnSelf(e, l)
		n.publish.OnSelf(e, l)
	case *env.Attributes:
		n.heartbeat.OnAttributes(e, l)
	case *env.Seeds:
		n.membership.OnSeeds(e, l)
	case *env.Reachable:
		n.membership.OnReachable(e, l)
	case *env.Stranger:
		n.membership.OnStranger(e, l)
	case *env.PeerFate:
		n.noteFate(l)
	case *env.HandlerReply:
		n.handlerReply(e, l)
	default:
		return false
	}
	return true
}

// fromApplication dispatches an application request. It returns false if l is of another type.
func (n *Node) fromApplication(e env.Env, l env.Local) bool {
	switch l := l.(type) {
	case *env.JoinRequest:
		n.heartbeat.OnJoin(e, l)
		n.membership.OnJoin(e, l)
	case *env.LeaveRequest:
		n.membership.OnLeave(e, l)
	case *env.Cancel:
		n.cancel(e, l.Call)
	case *env.PublishBatchRequest:
		n.publish.OnPublishBatch(e, l)
	case *env.UnpublishBatchRequest:
		n.publish.OnUnpublishBatch(e, l)
	case *env.PublishRunRequest:
		n.publish.OnPublishRun(e, l)
	case *env.WithdrawRunsRequest:
		n.publish.OnWithdrawRuns(e, l)
	case *env.PublishRequest:
		n.publish.OnPublish(e, l)
	case *env.UnpublishRequest:
		n.publish.OnUnpublish(e, l)
	case *env.LocateRequest:
		n.locate.OnLocate(e, l)
	case *env.SendRequest:
		n.messages.OnSend(e, l)
	case *env.MeasureRequest:
		n.messages.OnMeasure(e, l)
	case *env.MulticastRequest:
		n.multicast.OnRequest(e, l)
	default:
		return false
	}
	return true
}

// aboutNodes dispatches a message between state machines that concerns other nodes, such as a probe
// or a table change. It returns false if l is of another type.
func (n *Node) aboutNodes(e env.Env, l env.Local) bool {
	switch l := l.(type) {
	case *env.Heard:
		n.heartbeat.OnHeard(e, l)
	case *env.Missed:
		n.heartbeat.OnMissed(e, l)
	case *env.Unheard:
		n.heartbeat.OnUnheard(e, l)
	case *env.Ranked:
		n.heartbeat.OnRanked(e, l)
	case *env.Probe:
		n.heartbeat.OnProbe(e, l)
	case *env.Use:
		n.heartbeat.OnUse(e, l)
	case *env.Hints:
		n.heartbeat.OnHints(e, l)
	case *env.Verdict:
		n.probeResult(e, l)
	case *env.BackpointerAdded:
		n.membership.OnPointed(e, l)
	case *env.Up:
		n.membership.OnUp(e, l)
	case *env.Suspect:
		n.membership.OnSuspect(e, l)
	case *env.Down:
		n.router.OnDown(l)
		n.membership.OnDown(e, l)
		n.locate.OnDown(e, l)
		n.placement.OnDown(e, l)
	case *env.Changed:
		n.holeCheck.OnChanged(e, l)
		n.router.OnChanged(e, l)
		n.placement.OnChanged(e, l)
		n.multicast.OnChanged(e, l)
	case *env.Stalled:
		n.membership.OnStalled(e, l)
	case *env.HoleCandidate:
		n.membership.OnNamed(e, l)
	case *env.HoleCandidateResult:
		n.holeCheck.OnJudged(e, l)
	case *env.Witnessed:
		n.router.OnWitnessed(e)
	case *env.OutOfReach:
		n.holeCheck.OnOutOfReach(e, l)
	case *env.Strangers:
		n.locate.OnStrangers(l)
		n.holeCheck.OnStrangers()
	case *env.Settle:
		n.locate.OnSettle(e, l)
	case *env.Audit:
		n.locate.OnAudit(e, l)
	case *env.Audited:
		n.placement.OnAudited(e, l)
		n.publish.OnAudited(e, l)
	case *env.Located:
		n.messages.OnLocated(e, l)
	default:
		return false
	}
	return true
}

// aboutMembership dispatches a message between state machines that concerns a join or a leave. It
// returns false if l is of another type.
func (n *Node) aboutMembership(e env.Env, l env.Local) bool {
	switch l := l.(type) {
	case *env.Activated:
		n.router.OnActivated(e)
		n.placement.OnActivated(e)
		n.publish.OnActivated()
		n.publish.RenewRuns(e)
		n.multicast.OnActivated(e)
	case *env.Insert:
		n.multicast.OnInsert(e, l)
	case *env.Inserted:
		n.membership.OnSpread(e, l)
	case *env.Inserting:
		n.membership.OnInserting(e, l)
	case *env.InsertingDone:
		n.multicast.OnInsertingDone(e, l)
	case *env.Unpinned:
		n.membership.OnUnpinned(l)
	case *env.HandOver:
		n.placement.OnHandOver(e, l)
	case *env.HandedOver:
		n.membership.OnHandedOver(e, l)
	case *env.Settled:
		n.publish.OnSettled(e, l)
	case *env.Drained:
		n.membership.OnDrained(e)
	case *env.LeaveAcked:
		n.membership.OnReleased(e, l)
	case *env.Departing:
		n.heartbeat.OnDeparting()
	case *env.Withdraw:
		n.publish.OnWithdraw(e)
	case *env.Withdrawn:
		n.membership.OnWithdrawn(e)
	default:
		return false
	}
	return true
}

// handlerReply passes an application handler's reply to the state machine that delivered the
// message.
func (n *Node) handlerReply(e env.Env, r *env.HandlerReply) {
	if r.For == env.Multicast {
		n.multicast.OnHandlerReply(e, r)
		return
	}
	n.messages.OnHandlerReply(e, r)
}

// probeResult passes a probe result from heartbeat to the state machine that requested the probe.
func (n *Node) probeResult(e env.Env, v *env.Verdict) {
	switch v.For {
	case env.Routing:
		n.router.OnVerdict(e, v)
	case env.Placement:
		v.By = cmp.Or(v.By, n.membership.Reaches(v.Peer)) // Its probes are not repeated through neighbors.
		n.placement.OnVerdict(e, v)
	case env.Heartbeat:
		n.membership.OnMet(e, v)
	case env.Messages:
		n.messages.OnVerdict(e, v)
	case env.Locate:
		n.locate.OnVerdict(e, v)
		n.membership.OnMet(e, v)
	default:
		n.membership.OnVerdict(e, v)
	}
}

// cancel notifies every state machine that serves application calls that a call was canceled. Only
// the one that owns the call acts on it.
func (n *Node) cancel(e env.Env, call env.Call) {
	n.membership.OnCancel(e, call)
	n.publish.OnCancel(e, call)
	n.locate.OnCancel(e, call)
	n.messages.OnCancel(e, call)
	n.multicast.OnCancel(call)
}
