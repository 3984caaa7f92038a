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

// Arrival is a routed publish at this node.
type Arrival struct {
	Publish *wire.Publish
	From    idspace.ID    // the hop before; this node itself at the origin
	Next    idspace.ID    // the next hop; this node itself at the root
	Latency time.Duration // how long the request has traveled
}

// Arrive stores the pointer that a routed publish brings (JSAC Fig. 2), and sends the copies that
// belong beside its path. The request itself goes on to the next hop.
func (pl *Placer) Arrive(e env.Env, a Arrival) (pointers.Result, error) {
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
	d.LifeLeft = pl.lifeLeft(d, m.LeftS)
	pl.beforeDeposit(a.From)
	result := pl.put(e, d)
	if result.Pointer != nil && result.Kind != pointers.Older {
		pl.placeRequested(e, path{result.Pointer, d.Salt, d.Roots}, a.Next, result.Kind != pointers.Same)
		if sv.ID == pl.cfg.Self {
			pl.armToken(e)
		}
	}
	pl.flush(e)
	return result, nil
}

// OnDeposit stores the pointers that a neighbor sends, and passes on what is new. The host has
// checked the signatures of the records, and that each pointer is signed by the server it names.
func (pl *Placer) OnDeposit(e env.Env, from idspace.ID, m *wire.Deposit) {
	if m.Server == nil {
		pl.onDepositByRef(e, from, m)
		return
	}
	known := pl.knownRecord(m)
	sv, until, err := pl.resolveServer(e, m.Server, from, m.Pulse)
	switch {
	case err != nil && m.Copy != wire.Copy_COPY_NEWER && sv != nil && known != nil && sv.Record == known:
		// The sender's record may be one from before the server's restart.
		e.Send(from, pl.fullDeposit(e, sv, wire.Copy_COPY_NEWER))
		return
	case err != nil:
		e.Emit(&env.Dropped{Why: "deposit: bad record", Peer: from})
		return
	case known != nil && sv.Record != known:
		pl.sendRecord(e, sv, from)
	}
	pl.acceptDeposit(e, m, pointers.Deposit{Server: sv, Deadline: until, From: from, Copy: m.Copy})
}

// onDepositByRef takes a deposit that only refers to the server's record: the sender has stored
// pointers of the server here before. If the record is missing here, the digest that follows
// differs, and then the record comes.
func (pl *Placer) onDepositByRef(e env.Env, from idspace.ID, m *wire.Deposit) {
	sv := pl.Store.Server(wire.ServerRef(m.Ref))
	if sv == nil {
		e.Emit(&env.Dropped{Why: "deposit: no record", Peer: from})
		return
	}
	until, ok := pl.untilAtHeir(e), true
	if sv.ID != pl.cfg.Self {
		until, ok = pl.acceptToken(e, sv, m.Pulse, lease.MaxHashesUnsigned)
	}
	if !ok {
		e.Emit(&env.Dropped{Why: "deposit: bad record", Peer: from})
		return
	}
	pl.acceptDeposit(e, m, pointers.Deposit{Server: sv, Deadline: until, From: from, Copy: m.Copy})
}

// acceptDeposit stores the pointers of a message; d says whose they are and who sent them. If this
// node has newer records, they go back to the sender.
func (pl *Placer) acceptDeposit(e env.Env, m *wire.Deposit, d pointers.Deposit) {
	pl.beforeDeposit(d.From)
	back := &bundle{server: d.Server, copy: wire.Copy_COPY_NEWER}
	var ack *owedAck
	if m.Ask != 0 {
		patience := min(time.Duration(m.PatienceMs)*time.Millisecond, maxPatience)
		ack = pl.beginAck(d.From, m.Ask, e.Now().Add(patience))
	}
	a := &arriving{Deposit: d, laid: m.Laid, parts: m.Parts, ack: ack, back: back}
	pl.inPortions(e, d.From, func(e env.Env) bool { return pl.storeSome(e, a) })
	pl.flush(e)
}

// acceptSingle stores a pointer that travels alone.
func (pl *Placer) acceptSingle(e env.Env, d pointers.Deposit, l *wire.Laid, ack *owedAck, back *bundle) {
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
	d.LifeLeft, d.Latency = pl.lifeLeft(d, l.LeftS), pl.latencyVia(d.From, l.LatencyUs)
	pl.acceptHeader(e, d, back)
	pl.accept(e, d, ack, back)
}

// accept stores one pointer. If the sender waits for an acknowledgement, ack covers the pointer.
func (pl *Placer) accept(e env.Env, d pointers.Deposit, ack *owedAck, back *bundle) {
	if d.Copy == wire.Copy_COPY_NEWER {
		pl.acceptNewer(e, d)
		return
	}
	result := pl.put(e, d)
	on := path{result.Pointer, d.Salt, d.Roots}
	switch {
	case result.Kind == pointers.Older:
		back.add(nil, on)
	case result.Pointer != nil:
		if result.Kind == pointers.Renewed {
			pl.sendAgain(on.p)
		} else if result.Proven {
			pl.sendProven(on)
		}
		if d.Copy == wire.Copy_COPY_PATH {
			pl.place(e, on)
		}
	}
	switch {
	case ack == nil || d.Copy != wire.Copy_COPY_PATH:
	case result.Kind == pointers.NotHeld, // it withdraws what is not here
		result.Limit == wire.Limit_LIMIT_OBJECT: // the object is found by its other servers
		pl.ackWithoutPointer(e, ack, d, arrived)
	case result.Pointer != nil && result.Kind != pointers.Older:
		pl.await(e, awaited{ack, on})
	default:
		pl.ackWithoutPointer(e, ack, d, refused)
	}
}

// acceptNewer takes a newer record of a pointer that is stored here.
func (pl *Placer) acceptNewer(e env.Env, d pointers.Deposit) {
	p, ok := pl.Store.Renew(d, e.Now())
	if !ok {
		return
	}
	if pl.sendAgain(p); p.State == pointers.Withdrawn {
		e.Emit(&env.Removed{GUID: p.GUID(), Server: p.Server.ID, Why: "withdrawn"})
	}
}

// put gives a pointer to the store.
func (pl *Placer) put(e env.Env, d pointers.Deposit) pointers.Result {
	if d.From != pl.cfg.Self && d.Server.ID == pl.cfg.Self && !pl.placedHere(d.Key()) {
		return pointers.Result{Kind: pointers.Ignored} // this node published it before a restart
	}
	result := pl.Store.Put(d, e.Now())
	if result.Kind == pointers.Full {
		pl.noteFull(e, branchOf(d.From, d.Server.ID, d.Copy))
	}
	pl.emitResult(e, d, result)
	pl.armExpiry(e, 0)
	pl.armCheck(e)
	return result
}

// placedHere reports whether this node has published key, or withdrawn it, since it was started.
func (pl *Placer) placedHere(key pointers.Key) bool {
	p := pl.Store.Find(key, pl.cfg.Self)
	return p != nil && slices.ContainsFunc(p.PlacementList(), func(l pointers.Placement) bool { return l.CurrentBranch().Peer == pl.cfg.Self })
}

// emitResult tells the observers what became of a deposit.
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

// resolveServer finds the server of a node record, and checks the token that comes with it. Its
// pointers count until the returned time.
func (pl *Placer) resolveServer(e env.Env, signed *wire.SignedRecord, from idspace.ID, pulse *wire.Pulse) (sv *pointers.Server, until mono.Time, err error) {
	node, err := signed.Node()
	if err != nil {
		return nil, 0, err
	}
	id := pl.cfg.Space.Truncate(node.ID())
	if id == pl.cfg.Self && from != pl.cfg.Self {
		if own, err := pl.cfg.Record.Node(); err == nil && node.Generation > own.Generation {
			e.Emit(&env.Outlived{Generation: node.Generation})
		}
	}
	switch {
	case node.Network != pl.cfg.Network:
		return nil, 0, fmt.Errorf("record of network %q", node.Network)
	case id == pl.cfg.Self && from == pl.cfg.Self:
		return pl.ownServer(e), forever, nil
	case id == pl.cfg.Self:
		return pl.ownServer(e), pl.untilAtHeir(e), nil
	}
	sv = pl.Store.UpdateServer(id, signed, node)
	until, ok := pl.acceptToken(e, sv, pulse, lease.Length)
	if !ok {
		return sv, 0, errors.New("no token of the server's lease")
	}
	return sv, until, nil
}

// untilAtHeir is how long pointers to this node itself count that a neighbor stores here. This
// node may be the neighbor's heir, and may cease to be without a message.
func (pl *Placer) untilAtHeir(e env.Env) mono.Time {
	return e.Now().Add(lease.PointerLife(pl.own.countsLong))
}

// knownRecord returns the record that this node has of the server of a deposit, nil if none.
func (pl *Placer) knownRecord(m *wire.Deposit) *wire.SignedRecord {
	node, err := m.Server.Node()
	if err != nil {
		return nil
	}
	if sv := pl.Store.Server(wire.ServerRefTo(pl.cfg.Space.Truncate(node.ID()))); sv != nil {
		return sv.Record
	}
	return nil
}

// readHeader reads the header of a batch, which may be of one object. It must name the server.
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

// lifeLeft is how long the record of d still counts if its sender says that leftS seconds are
// left.
func (pl *Placer) lifeLeft(d pointers.Deposit, leftS uint32) time.Duration {
	return min(inSeconds(leftS), inSeconds(d.Record.LifeS)-minAge(d), maxLife)
}

// minAge is how long ago the record of d was signed, at least: its server has revealed tokens
// since. The age of a token that neighbors state does not count. So nobody can bring back an old
// record where a newer token is known.
func minAge(d pointers.Deposit) time.Duration {
	newest, _, ok := d.Server.Lease.Newest()
	next := d.Record.Token + 1
	if anchor, _ := d.Server.Anchor(); d.Record.Lease != leaseID(anchor) && d.Record.Lease != 0 {
		next = 0 // it was signed before this lease
	}
	if !ok || next > newest {
		return 0
	}
	return time.Duration(newest-next) * lease.Period
}

func inSeconds(s uint32) time.Duration { return time.Duration(s) * time.Second }

// latencyTo is how far the server of a pointer is from here.
func (pl *Placer) latencyTo(p *pointers.Pointer) time.Duration {
	if p.Server.ID == pl.cfg.Self {
		return 0
	}
	if rtt, ok := pl.Links.RTT(p.Server.ID); ok {
		return rtt
	}
	return p.Latency
}

// latencyVia is how far a server is from here that is us microseconds from a neighbor.
func (pl *Placer) latencyVia(from idspace.ID, us uint64) time.Duration {
	rtt, _ := pl.Links.RTT(from)
	return rtt + time.Duration(min(us, maxLatency))*time.Microsecond
}

// maxLatency bounds what a neighbor may claim, in microseconds.
const maxLatency = uint64(time.Hour / time.Microsecond)
