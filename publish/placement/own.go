package placement

import (
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// This file has the entry points for this node's own objects.

// Publisher is the component that publishes this node's objects. The Placer calls it synchronously,
// so its methods must not call back into the Placer.
type Publisher interface {
	// OnSought is called when a lookup for key reaches this node.
	OnSought(e env.Env, key pointers.Key)
	// OnPlaced reports the outcome of publishing a batch, once for each object and salt. placed is
	// true if the root for that salt is known to have stored the pointer.
	OnPlaced(e env.Env, batch uint64, guid idspace.ID, placed bool)
}

// SetPublisher registers the Publisher that receives the Placer's callbacks.
func (pl *Placer) SetPublisher(p Publisher) { pl.publisher, pl.acks.publisher = p, p }

// RunPublisher is the component that publishes this node's runs. Like a Publisher, it must not call
// back into the Placer.
type RunPublisher interface {
	// OnRunProgress is called when the Progress of an own run may have changed.
	OnRunProgress(e env.Env, seg *pointers.Segment)
}

// SetRunPublisher registers the RunPublisher.
func (pl *Placer) SetRunPublisher(p RunPublisher) { pl.runs.publisher = p }

// Serve starts sending the pointers of this node's own signed batch toward their roots, one chunk
// at a time. Pointers that do not reach their roots are retried until the given time. Each outcome
// is reported to Publisher.OnPlaced, with id as the batch ID.
func (pl *Placer) Serve(e env.Env, id uint64, signed *wire.SignedRecord, part *batch.Part, until mono.Time) {
	pl.deposits.serveBatch(e, id, signed, part, until)
}

// Renew replaces the header of one of this node's own batches and propagates the new one. It
// reports false if the store holds no pointer of the batch.
func (pl *Placer) Renew(e env.Env, signed *wire.SignedRecord, rec *wire.BatchRecord) bool {
	h := pl.servers.own(e).Header(rec)
	if h == nil {
		return false
	}
	pl.store.Batches.RenewHeader(h, signed, rec, e.Now().Add(inSeconds(rec.TtlS)))
	pl.outbox.sendHeader(h, pl.self)
	pl.flush(e)
	return true
}

// ServeRun places, renews or withdraws one of this node's runs under a new header.
func (pl *Placer) ServeRun(e env.Env, seg *pointers.Segment, signed *wire.SignedRecord, rec *wire.BatchRecord) {
	pl.runs.serve(e, seg, signed, rec)
}

// Forget deletes this node's own pointers to objects that have moved into a run. The holders drop
// theirs after the next digest. Tombstones stay.
func (pl *Placer) Forget(e env.Env, keys []pointers.Key) {
	for _, key := range keys {
		p := pl.store.Find(key, pl.self)
		if p == nil || p.State == pointers.Withdrawn {
			continue
		}
		for _, l := range p.PlacementList() {
			if b := l.Branch(); b.Out {
				pl.holders.refreshSoon(e, pl.holders.ensure(b.Peer))
			} else {
				pl.store.RemovePlacement(l)
			}
		}
	}
	pl.flush(e)
}

// Settled reports whether all holders of off-path copies have confirmed the newest record of p. If
// not, env.Settled is posted later, when they have confirmed or the wait times out. A withdrawal
// uses this so that it does not complete while some node still returns the object in lookups. A
// publish uses it if no other node has the pointer.
func (pl *Placer) Settled(e env.Env, p *pointers.Pointer) bool {
	return pl.acks.settled(e, p)
}

// OnSelf installs this node's new node record. It sends the record to all neighbors that hold
// pointers to this node, so that lookups do not return stale addresses.
func (pl *Placer) OnSelf(e env.Env, m *env.SelfChanged) {
	pl.servers.onSelf(e, m)
}

// Pulse returns the message that proves that this node is alive: its newest lease token, together
// with its network coordinates and relay neighbors. The first call starts the lease.
func (pl *Placer) Pulse(now mono.Time) *wire.Pulse { return pl.leases.pulse(now) }

// Date stamps rec with this node's lease ID and current token index, from which holders derive the
// record's age. Call it before signing rec.
func (pl *Placer) Date(now mono.Time, rec *wire.BatchRecord) {
	pl.leases.date(now, rec)
}

// HasDirectReplicas reports whether this node has direct replicas for key: nodes to
// which it sends its pointer directly because an audit found the pointer missing there.
func (pl *Placer) HasDirectReplicas(key idspace.ID) bool {
	_, has := pl.direct.sets.Find(key)
	return has
}

// IsOwnOffer reports whether id is that of an offer of one of this node's own runs.
func (pl *Placer) IsOwnOffer(id uint64) bool {
	o := pl.offers.byID[id]
	return o != nil && o.run.Own != nil
}
