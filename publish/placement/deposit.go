package placement

import (
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// deposits stores the pointers of routed requests, of neighbors and of this node's batches, and has
// them forwarded.
//
// Invariant: large deposits are stored in bounded chunks, and those of one sender in order.
type deposits struct {
	self     idspace.ID
	space    idspace.Space
	store    *pointers.Store
	links    *links.Table
	timers   *timers
	planner  *planner
	holders  *holders
	outbox   *outbox
	acks     *acks
	mover    *mover
	servers  *servers
	full     *fullBranches
	armToken func(env.Env)

	// unfinished holds the remaining work for messages that are processed in chunks, by sender.
	unfinished      map[idspace.ID][]chunkedTask
	batches         []*incomingDeposit // own batches that are being placed, oldest first
	coalescedChunks int                // chunks of own batches awaiting a send
}

// arrive verifies, stores and places the pointer of a routed publish request.
func (ds *deposits) arrive(e env.Env, a Arrival) (pointers.Result, error) {
	m := a.Publish
	sv, until, err := ds.servers.resolve(e, m.Server, a.From, m.Pulse)
	if err != nil {
		return pointers.Result{}, err
	}
	rec, err := ds.servers.readHeader(m.Pointer, sv)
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
	if rtt, ok := ds.links.RTT(sv.ID); ok {
		d.Latency = rtt
	}
	d.TTLLeft = remainingTTL(d, m.LeftS)
	ds.mover.beforeDeposit(e, a.From)
	result := ds.put(e, d)
	if result.Pointer != nil && result.Kind != pointers.Older {
		ds.mover.placeRequested(e, path{result.Pointer, d.Salt, d.Roots}, a.Next, result.Kind != pointers.Same)
		ds.outbox.expediteTombstone(result.Pointer)
		if sv.ID == ds.self {
			ds.armToken(e)
		}
	}
	return result, nil
}

// acceptDeposit stores the pointers in m; d identifies their server and the sender. Where this node
// already has a newer record, it sends that record back to the sender.
func (ds *deposits) acceptDeposit(e env.Env, m *wire.Deposit, d pointers.Deposit) {
	ds.mover.beforeDeposit(e, d.From)
	newer := &bundle{server: d.Server, copy: wire.Copy_COPY_NEWER}
	var ack *owedAck
	if m.Ask != 0 {
		timeout := min(time.Duration(m.PatienceMs)*time.Millisecond, maxAckTimeout)
		ack = ds.acks.begin(d.From, m.Ask, e.Now().Add(timeout))
	}
	a := &incomingDeposit{Deposit: d, singles: m.Laid, parts: m.Parts, ack: ack, newer: newer}
	ds.runChunked(e, d.From, func(e env.Env) bool { return ds.storeChunk(e, a) })
}

// acceptSingle stores a pointer that was sent on its own, not within a batch part.
func (ds *deposits) acceptSingle(e env.Env, a *incomingDeposit, l *wire.Laid) {
	d := a.Deposit
	if ds.servers.setHeader(&d, l.Pointer, l.LeftS, l.LatencyUs) != nil {
		e.Emit(&env.Dropped{Why: "deposit: bad record", Peer: d.From})
		return
	}
	proven, err := pointers.OpenSingle(ds.space, d.Signed, d.Record, l.Under, l.Proof)
	if err != nil {
		e.Emit(&env.Dropped{Why: "deposit: bad proof", Peer: d.From})
		return
	}
	d.Slice, d.Index = proven.Slice, proven.Index
	d.Salt, d.Roots = int(l.Salt), int(l.Roots)
	ds.acceptHeader(e, d, a.newer)
	ds.accept(e, d, a.ack, a.newer)
}

// accept stores and forwards one pointer. ack is the acknowledgement that the sender requested, or
// nil. If the stored record is newer than d, the stored record is added to newer, which is later
// sent back to the sender.
func (ds *deposits) accept(e env.Env, d pointers.Deposit, ack *owedAck, newer *bundle) {
	if d.Copy == wire.Copy_COPY_NEWER {
		ds.acceptNewer(e, d)
		return
	}
	result := ds.put(e, d)
	on := path{result.Pointer, d.Salt, d.Roots}
	switch {
	case result.Kind == pointers.Older:
		newer.add(nil, on)
	case result.Pointer != nil:
		if result.Kind == pointers.Renewed {
			ds.outbox.resendRecord(on.p)
		} else if result.Proven {
			ds.outbox.sendProven(on)
		}
		if d.Copy == wire.Copy_COPY_PATH {
			ds.mover.place(e, on)
		}
	}
	switch {
	case ack == nil || d.Copy != wire.Copy_COPY_PATH:
	case result.Kind == pointers.NotHeld, // a withdrawal of a pointer that is not stored here
		result.Limit == wire.Limit_LIMIT_OBJECT: // lookups find the object through its other servers
		ds.acks.ackWithoutPointer(e, ack, d, arrived)
	case result.Pointer != nil && result.Kind != pointers.Older:
		ds.acks.await(e, ackItem{ack, on})
	default:
		ds.acks.ackWithoutPointer(e, ack, d, refused)
	}
}

// acceptNewer handles a record that a neighbor sent back because this node's was outdated. It
// updates the stored pointer and sends the record to the pointer's other holders.
func (ds *deposits) acceptNewer(e env.Env, d pointers.Deposit) {
	p, ok := ds.store.Renew(d, e.Now())
	if !ok {
		return
	}
	ds.outbox.resendRecord(p)
	if p.State == pointers.Withdrawn {
		e.Emit(&env.Removed{GUID: p.GUID(), Server: p.Server.ID, Why: "withdrawn"})
	}
}

// put writes a pointer to the store, emits the resulting events and arms the timers.
func (ds *deposits) put(e env.Env, d pointers.Deposit) pointers.Result {
	if d.From != ds.self && d.Server.ID == ds.self && !ds.publishedSinceStart(d.Key()) {
		// This node published the object before its last restart and may no longer serve it.
		return pointers.Result{Kind: pointers.Ignored}
	}
	result := ds.store.Put(d, e.Now())
	if result.Kind == pointers.Full {
		ds.full.add(e, branchOf(d.From, d.Server.ID, d.Copy))
	}
	ds.emitResult(e, d, result)
	ds.timers.armExpiry(e, 0)
	ds.timers.armCheck(e)
	return result
}

// publishedSinceStart reports whether this node has published or withdrawn key since it started.
func (ds *deposits) publishedSinceStart(key pointers.Key) bool {
	p := ds.store.Find(key, ds.self)
	return p != nil && slices.ContainsFunc(p.PlacementList(), func(l pointers.Placement) bool { return l.CurrentBranch().Peer == ds.self })
}

// emitResult emits the observer events for the result of storing d.
func (ds *deposits) emitResult(e env.Env, d pointers.Deposit, result pointers.Result) {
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

// acceptSlice stores and forwards the objects at the given indexes of d.Slice. The objects are
// sorted by key, and the next hop depends on a key's leading digits, so consecutive objects usually
// have the same destinations. Within each such run, new pointers are stored in bulk and the others
// one by one.
func (ds *deposits) acceptSlice(e env.Env, a *incomingDeposit, d pointers.Deposit, items []int32) {
	if d.Copy == wire.Copy_COPY_NEWER || (d.Server.ID == ds.self && d.From != ds.self) {
		ds.acceptEach(e, a, d, items)
		return
	}
	for run, w := range ds.planner.ranges(d, items) {
		fresh := ds.store.PutMany(d, run, w.onward, e.Now())
		for _, to := range w.onward {
			if b := d.Server.Branch(to.Peer, to.Copy, true); b != nil {
				ds.holders.addBranch(b)
			}
		}
		for i, p := range fresh {
			if p != nil {
				ds.forwardNew(e, d, p, a.ack)
			} else {
				ds.acceptEach(e, a, d, run[i:i+1])
			}
		}
	}
	ds.timers.armExpiry(e, 0)
	ds.timers.armCheck(e)
}

func (ds *deposits) acceptEach(e env.Env, a *incomingDeposit, d pointers.Deposit, items []int32) {
	for _, d.Index = range items {
		ds.accept(e, d, a.ack, a.newer)
	}
}

// forwardNew queues the newly stored pointer p for all its destinations under the salt of d.
func (ds *deposits) forwardNew(e env.Env, d pointers.Deposit, p *pointers.Pointer, ack *owedAck) {
	if p.State == pointers.Live && p.StoredFrom(d.Slice) {
		e.Emit(&env.Stored{GUID: p.GUID(), Server: p.Server.ID})
	}
	for l := range p.Placements() {
		switch b := l.Branch(); {
		case !b.Out || l.Salt != d.Salt:
		case b.Copy == wire.Copy_COPY_PATH:
			ds.outbox.enqueue(l)
		default:
			ds.outbox.enqueueLater(e, l)
		}
	}
	if ack != nil && d.Copy == wire.Copy_COPY_PATH {
		ds.acks.await(e, ackItem{ack, path{p, d.Salt, d.Roots}})
	}
}
