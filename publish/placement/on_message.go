package placement

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// Arrival describes a routed publish request that has reached this node.
type Arrival struct {
	Publish *wire.Publish
	From    idspace.ID    // the previous hop; this node at the origin
	Next    idspace.ID    // the next hop; this node at the root
	Latency time.Duration // time the request has spent in transit
}

// Arrive stores the pointer carried by a routed publish request (JSAC §III-B) and sends its
// off-path copies. The caller forwards the request itself to the next hop.
func (pl *Placer) Arrive(e env.Env, a Arrival) (pointers.Result, error) {
	result, err := pl.deposits.arrive(e, a)
	if err == nil {
		pl.flush(e)
	}
	return result, err
}

// OnDeposit stores the pointers that a neighbor sends and forwards the new ones. The host has
// already verified the records' signatures, and that each pointer is signed by the server it points
// to.
func (pl *Placer) OnDeposit(e env.Env, from idspace.ID, m *wire.Deposit) {
	if d, ok := pl.servers.accept(e, from, m); ok {
		pl.deposits.acceptDeposit(e, m, d)
		pl.flush(e)
	}
}

// Unfinished reports whether work remains for the last message from a neighbor.
func (pl *Placer) Unfinished(from idspace.ID) bool { return len(pl.deposits.unfinished[from]) > 0 }

// Continue runs the next chunk of work for the last message from a neighbor. Unfinished must be
// true for that neighbor.
func (pl *Placer) Continue(e env.Env, from idspace.ID) {
	pl.deposits.continueTask(e, from)
	pl.flush(e)
}

// OnPlaced handles a Placed message: a next hop's acknowledgement of a deposit, which lists the
// pointers that did not reach their roots.
func (pl *Placer) OnPlaced(e env.Env, from idspace.ID, m *wire.Placed) {
	if pl.acks.onPlaced(e, from, m) {
		pl.flush(e)
	}
}

// OnOffer records the ranges that a neighbor offers. The host has verified the signatures.
func (pl *Placer) OnOffer(e env.Env, from idspace.ID, m *wire.Offer) {
	if pl.runs.onOffer(e, from, m) {
		pl.flush(e)
	}
}

// OnReceipt handles a neighbor's reports on offers, and its pulls.
func (pl *Placer) OnReceipt(e env.Env, from idspace.ID, m *wire.Receipt) {
	pl.offers.onReceipt(e, from, m)
	pl.flush(e)
}

// OnSlice handles a part of the answer to a pull. After a gap, the pull is repeated.
func (pl *Placer) OnSlice(e env.Env, from idspace.ID, m *wire.Slice) {
	if verify := pl.pulls.onSlice(e, from, m); verify != nil {
		pl.deposits.runChunked(e, from, verify)
		pl.flush(e)
	}
}

// Asked records that a lookup returned the server sv, so that its liveness gets checked.
func (pl *Placer) Asked(e env.Env, sv *pointers.Server) {
	pl.servers.noteDemand(e, sv)
}

// Sought notifies the publisher that a lookup for key has reached this node, which may serve
// the object without having published it yet.
func (pl *Placer) Sought(e env.Env, key pointers.Key) {
	if pl.publisher != nil {
		pl.publisher.OnSought(e, key)
	}
}
