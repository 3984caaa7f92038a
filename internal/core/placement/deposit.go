package placement

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Arrival describes a routed publish request that has reached this node.
type Arrival struct {
	Publish *wire.Publish
	From    idspace.ID    // the previous hop; this node at the origin
	Next    idspace.ID    // the next hop; this node at the root
	Latency time.Duration // time the request has spent in transit
}

// Arrive stores the pointer carried by a routed publish request (JSAC Fig. 2) and sends its
// off-path copies. The caller forwards the request itself to the next hop.
func (pl *Placer) Arrive(e env.Env, a Arrival) (pointers.Result, error) {
	result, err := pl.arrive(e, a)
	if err == nil {
		pl.flush(e)
	}
	return result, err
}

// arrive verifies, stores and places the pointer of a routed publish request.
func (pl *Placer) arrive(e env.Env, a Arrival) (pointers.Result, error) {
	m := a.Publish
	sv, until, err := pl.resolveServer(e, m.Server, a.From, m.Pulse)
	if err != nil {
		return pointers.Result{}, err
	}
	rec, err := pl.readHeader(m.Pointer, sv)
	switch {
	case err != nil:
		return pointers.Result{}, err
	case rec.Objects() != 1:
		return pointers.Result{}, fmt.Errorf("batch of %d objects, want one object", rec.Objects())
	}
	d := pointers.Deposit{
		Server: sv, Deadline: until, From: a.From, Copy: wire.Copy_COPY_PATH, Signed: m.Pointer, Record: rec,
		Slice: pointers.NewBatchSlice(m.Pointer, rec, nil), Salt: int(m.Salt), Roots: int(m.Roots), Latency: a.Latency,
	}
	if rtt, ok := pl.Links.RTT(sv.ID); ok {
		d.Latency = rtt
	}
	d.LifeLeft = remainingTTL(d, m.LeftS)
	pl.beforeDeposit(e, a.From)
	result := pl.put(e, d)
	if result.Pointer != nil && result.Kind != pointers.Older {
		pl.placeRequested(e, path{result.Pointer, d.Salt, d.Roots}, a.Next, result.Kind != pointers.Same)
		if sv.ID == pl.cfg.Self {
			pl.armToken(e)
		}
	}
	return result, nil
}

// OnDeposit stores the pointers that a neighbor sends and forwards the new ones. The host has
// already verified the records' signatures, and that each pointer is signed by the server it points
// to.
func (pl *Placer) OnDeposit(e env.Env, from idspace.ID, m *wire.Deposit) {
	if d, ok := pl.acceptServer(e, from, m); ok {
		pl.acceptDeposit(e, m, d)
		pl.flush(e)
	}
}

// aboutServer is a deposit or an offer.
type aboutServer interface {
	GetServer() *wire.SignedRecord
	GetRef() []byte
	GetPulse() *wire.Pulse
	GetCopy() wire.Copy
}

// acceptServer verifies the node record and the lease token with which m names its server. d
// identifies the server and the sender.
func (pl *Placer) acceptServer(e env.Env, from idspace.ID, m aboutServer) (d pointers.Deposit, ok bool) {
	record, pulse, copy := m.GetServer(), m.GetPulse(), m.GetCopy()
	if record == nil {
		return pl.acceptServerByRef(e, from, m)
	}
	known := pl.knownRecord(record)
	sv, until, err := pl.resolveServer(e, record, from, pulse)
	switch {
	case err != nil && copy != wire.Copy_COPY_NEWER && sv != nil && known != nil && sv.Record == known:
		// The token failed to verify against the local node record. The server may have restarted without
		// the sender knowing, so send the sender the local record.
		e.Send(from, pl.fullDeposit(e, sv, wire.Copy_COPY_NEWER))
		return d, false
	case err != nil:
		e.Emit(&env.Dropped{Why: "deposit: bad record", Peer: from})
		return d, false
	case known != nil && sv.Record != known:
		pl.sendRecord(e, sv, from)
	}
	return pointers.Deposit{Server: sv, Deadline: until, From: from, Copy: copy}, true
}

// acceptServerByRef is for a message that names its server by a short reference, because the sender
// has already sent the full node record. If this node does not have the record, the deposit is
// dropped. The sender's next digest then mismatches, which makes it resend the record.
func (pl *Placer) acceptServerByRef(e env.Env, from idspace.ID, m aboutServer) (d pointers.Deposit, ok bool) {
	sv := pl.Store.Server(wire.ServerRef(m.GetRef()))
	if sv == nil {
		e.Emit(&env.Dropped{Why: "deposit: no record", Peer: from})
		return d, false
	}
	until, ok := pl.selfCopyDeadline(e), true
	if sv.ID != pl.cfg.Self {
		until, ok = pl.acceptToken(e, sv, m.GetPulse(), lease.MaxHashesUnsigned)
	}
	if !ok {
		e.Emit(&env.Dropped{Why: "deposit: bad record", Peer: from})
		return d, false
	}
	return pointers.Deposit{Server: sv, Deadline: until, From: from, Copy: m.GetCopy()}, true
}

// acceptDeposit stores the pointers in m; d identifies their server and the sender. Where this node
// already has a newer record, it sends that record back to the sender.
func (pl *Placer) acceptDeposit(e env.Env, m *wire.Deposit, d pointers.Deposit) {
	pl.beforeDeposit(e, d.From)
	newer := &bundle{server: d.Server, copy: wire.Copy_COPY_NEWER}
	var ack *owedAck
	if m.Ask != 0 {
		timeout := min(time.Duration(m.PatienceMs)*time.Millisecond, maxAckTimeout)
		ack = pl.beginAck(d.From, m.Ask, e.Now().Add(timeout))
	}
	a := &incomingDeposit{Deposit: d, singles: m.Laid, parts: m.Parts, ack: ack, newer: newer}
	pl.runChunked(e, d.From, func(e env.Env) bool { return pl.storeChunk(e, a) })
}

// acceptSingle stores a pointer that was sent on its own, not within a batch part.
func (pl *Placer) acceptSingle(e env.Env, d pointers.Deposit, l *wire.Laid, ack *owedAck, newer *bundle) {
	rec, err := pl.readHeader(l.Pointer, d.Server)
	if err != nil {
		e.Emit(&env.Dropped{Why: "deposit: bad record", Peer: d.From})
		return
	}
	proven, err := pointers.OpenSingle(pl.cfg.Space, l.Pointer, rec, l.Under, l.Proof)
	if err != nil {
		e.Emit(&env.Dropped{Why: "deposit: bad proof", Peer: d.From})
		return
	}
	d.Signed, d.Record, d.Slice, d.Index = proven.Signed, rec, proven.Slice, proven.Index
	d.Salt, d.Roots = int(l.Salt), int(l.Roots)
	d.LifeLeft, d.Latency = remainingTTL(d, l.LeftS), pl.latencyVia(d.From, l.LatencyUs)
	pl.acceptHeader(e, d, newer)
	pl.accept(e, d, ack, newer)
}

// accept stores and forwards one pointer. ack is the acknowledgement that the sender requested, or
// nil. If the stored record is newer than d, the stored record is added to newer, which is later
// sent back to the sender.
func (pl *Placer) accept(e env.Env, d pointers.Deposit, ack *owedAck, newer *bundle) {
	if d.Copy == wire.Copy_COPY_NEWER {
		pl.acceptNewer(e, d)
		return
	}
	result := pl.put(e, d)
	on := path{result.Pointer, d.Salt, d.Roots}
	switch {
	case result.Kind == pointers.Older:
		newer.add(nil, on)
	case result.Pointer != nil:
		if result.Kind == pointers.Renewed {
			pl.resendRecord(on.p)
		} else if result.Proven {
			pl.sendProven(on)
		}
		if d.Copy == wire.Copy_COPY_PATH {
			pl.place(e, on)
		}
	}
	switch {
	case ack == nil || d.Copy != wire.Copy_COPY_PATH:
	case result.Kind == pointers.NotHeld, // a withdrawal of a pointer that is not stored here
		result.Limit == wire.Limit_LIMIT_OBJECT: // lookups find the object through its other servers
		pl.ackWithoutPointer(e, ack, d, arrived)
	case result.Pointer != nil && result.Kind != pointers.Older:
		pl.await(e, ackItem{ack, on})
	default:
		pl.ackWithoutPointer(e, ack, d, refused)
	}
}

// acceptNewer handles a record that a neighbor sent back because this node's was outdated. It
// updates the stored pointer and sends the record to the pointer's other holders.
func (pl *Placer) acceptNewer(e env.Env, d pointers.Deposit) {
	p, ok := pl.Store.Renew(d, e.Now())
	if !ok {
		return
	}
	pl.resendRecord(p)
	if p.State == pointers.Withdrawn {
		e.Emit(&env.Removed{GUID: p.GUID(), Server: p.Server.ID, Why: "withdrawn"})
	}
}

// put writes a pointer to the store, emits the resulting events and arms the timers.
func (pl *Placer) put(e env.Env, d pointers.Deposit) pointers.Result {
	if d.From != pl.cfg.Self && d.Server.ID == pl.cfg.Self && !pl.publishedSinceStart(d.Key()) {
		// This node published the object before its last restart and may no longer serve it.
		return pointers.Result{Kind: pointers.Ignored}
	}
	result := pl.Store.Put(d, e.Now())
	if result.Kind == pointers.Full {
		pl.markFull(e, branchOf(d.From, d.Server.ID, d.Copy))
	}
	pl.emitResult(e, d, result)
	pl.armExpiry(e, 0)
	pl.armCheck(e)
	return result
}

// publishedSinceStart reports whether this node has published or withdrawn key since it started.
func (pl *Placer) publishedSinceStart(key pointers.Key) bool {
	p := pl.Store.Find(key, pl.cfg.Self)
	return p != nil && slices.ContainsFunc(p.PlacementList(), func(l pointers.Placement) bool { return l.CurrentBranch().Peer == pl.cfg.Self })
}

// emitResult emits the observer events for the result of storing d.
func (pl *Placer) emitResult(e env.Env, d pointers.Deposit, result pointers.Result) {
	guid, server := d.Key().GUID, d.Server.ID
	if gone := result.Evicted; gone != nil {
		e.Emit(&env.Removed{GUID: gone.GUID(), Server: gone.Server.ID, Why: "evicted"})
	}
	switch {
	case result.Kind == pointers.Full:
		e.Emit(&env.Dropped{Why: "publish: limit", Peer: server})
	case result.Kind == pointers.Renewed && result.Was == pointers.Live:
		if result.State == pointers.Withdrawn {
			e.Emit(&env.Removed{GUID: guid, Server: server, Why: "withdrawn"})
		}
	case result.Kind <= pointers.Renewed && result.State == pointers.Live:
		e.Emit(&env.Stored{GUID: guid, Server: server})
	}
}

// resolveServer returns the store's entry for the server with the given node record, and verifies
// the server's lease token in pulse. until is the time at which the server's pointers expire unless
// a newer token arrives.
func (pl *Placer) resolveServer(e env.Env, signed *wire.SignedRecord, from idspace.ID, pulse *wire.Pulse) (sv *pointers.Server, until mono.Time, err error) {
	node, err := signed.Node()
	if err != nil {
		return nil, 0, err
	}
	id := pl.cfg.Space.Truncate(node.ID())
	switch {
	case node.Network != pl.cfg.Network:
		return nil, 0, fmt.Errorf("record of network %q", node.Network)
	case id == pl.cfg.Self && from == pl.cfg.Self:
		return pl.ownServer(e), forever, nil
	case id == pl.cfg.Self:
		return pl.ownServer(e), pl.selfCopyDeadline(e), nil
	}
	sv = pl.Store.UpdateServer(id, signed, node)
	until, ok := pl.acceptToken(e, sv, pulse, lease.Length)
	if !ok {
		return sv, 0, errors.New("invalid lease token")
	}
	return sv, until, nil
}

// selfCopyDeadline returns the deadline for this node's own pointers when a neighbor sends them
// back here. That happens when the neighbor is a root and this node is its successor. Such copies
// must expire, because this node can stop being the successor without being notified.
func (pl *Placer) selfCopyDeadline(e env.Env) mono.Time {
	return e.Now().Add(lease.PointerLife(pl.own.longTTL))
}

// knownRecord returns the locally stored node record of the server that signed, or nil.
func (pl *Placer) knownRecord(signed *wire.SignedRecord) *wire.SignedRecord {
	node, err := signed.Node()
	if err != nil {
		return nil
	}
	if sv := pl.Store.Server(wire.ServerRefTo(pl.cfg.Space.Truncate(node.ID()))); sv != nil {
		return sv.Record
	}
	return nil
}

// readHeader decodes a signed batch header and checks that it belongs to this network and to the
// given server. A single object counts as a batch of one.
func (pl *Placer) readHeader(signed *wire.SignedRecord, server *pointers.Server) (*wire.BatchRecord, error) {
	rec, err := signed.Batch()
	switch {
	case err != nil:
		return nil, err
	case rec.Network != pl.cfg.Network:
		return nil, fmt.Errorf("record of network %q", rec.Network)
	case wire.ID(rec.Server) != server.ID:
		return nil, fmt.Errorf("pointer to %s with the node record of %s", wire.ID(rec.Server).Short(), server.ID.Short())
	}
	return rec, nil
}

// remainingTTL returns the remaining lifetime of the record in d. The sender claims leftS seconds.
// The claim is capped by maxRecordTTL, and by the record's signed lifetime minus its minimum age.
func remainingTTL(d pointers.Deposit, leftS uint32) time.Duration {
	return min(inSeconds(leftS), inSeconds(d.Record.LifeS)-minAge(d), maxRecordTTL)
}

// minAge returns a lower bound on the age of the record in d, so that a replayed old record cannot
// pass as fresh. The bound comes from the number of lease tokens that the server has revealed since
// signing the record. It does not rely on the token ages that neighbors report, which could be
// false.
func minAge(d pointers.Deposit) time.Duration {
	newest, _, ok := d.Server.Lease.Newest()
	next := d.Record.Token + 1
	if anchor, _ := d.Server.Anchor(); d.Record.Lease != leaseID(anchor) && d.Record.Lease != 0 {
		next = 0 // the record was signed under an earlier lease
	}
	if !ok || next > newest {
		return 0
	}
	return time.Duration(newest-next) * lease.Period
}

func inSeconds(s uint32) time.Duration { return time.Duration(s) * time.Second }

// latencyTo returns the estimated latency from this node to the server of p.
func (pl *Placer) latencyTo(p *pointers.Pointer) time.Duration {
	if p.Server.ID == pl.cfg.Self {
		return 0
	}
	if rtt, ok := pl.Links.RTT(p.Server.ID); ok {
		return rtt
	}
	return p.Latency
}

// latencyVia estimates this node's latency to a server. It adds the RTT to the neighbor from and
// that neighbor's reported latency to the server, us, in microseconds.
func (pl *Placer) latencyVia(from idspace.ID, us uint64) time.Duration {
	rtt, _ := pl.Links.RTT(from)
	return rtt + time.Duration(min(us, maxLatency))*time.Microsecond
}

// maxLatency caps the latency that a neighbor may report, in microseconds.
const maxLatency = uint64(time.Hour / time.Microsecond)
