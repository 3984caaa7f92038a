package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// Offers and slices share the windows and the confirmations of pointers (flight.go).

const (
	// bytesPerPointer is the size that takes as much of a window as one pointer.
	bytesPerPointer = 512
	// minRunTurn is the capacity, in pointers, that runs get per second under loss.
	minRunTurn = initialWindow
	// maxRunFrame is the size at which a frame ends, so that others do not wait long behind it.
	maxRunFrame = 32 << 10
	// maxUnaskedRemoved is the number of removed keys up to which a first offer lists them. After a
	// restart of the sender, the receiver usually has them already.
	maxUnaskedRemoved = 32
)

func (of *offers) enqueue(o *offer) {
	if !o.queued {
		h := of.holders.ensure(o.to.Peer)
		o.queued, h.offers = true, append(h.offers, o)
		of.awaitTurn(h)
	}
}

func (of *offers) awaitTurn(h *holder) {
	if !h.awaitsTurn {
		h.awaitsTurn = true
		of.sending = append(of.sending, h)
	}
}

// queuedBytes returns the size of the slices that remain to be sent to h.
func (h *holder) queuedBytes() (size int) {
	h.transfers = slices.DeleteFunc(h.transfers, func(t *transfer) bool { return t.next == nil })
	for _, t := range h.transfers {
		size += len(t.next.Data)
	}
	return size
}

// capacity returns how much of the windows a turn of h may use. Pointers go first, and would starve
// runs in a window that loss has shrunk. So while pointers are queued, one turn per second has
// minRunTurn, unless the link is congested.
func (of *offers) capacity(e env.Env, h *holder) int {
	free := of.holders.runCapacity(h)
	overdue := h.flight != nil && h.flight.retries > 0
	if of.holders.window.Size() >= minRunTurn || overdue || e.Now().Sub(of.lastMinTurn) < time.Second || e.Congested() {
		return free
	}
	if !slices.ContainsFunc(of.holders.all, func(o *holder) bool { return len(o.queue) > 0 }) {
		return free
	}
	of.lastMinTurn = e.Now()
	return minRunTurn
}

// flush gives each neighbor a turn, as far as the windows allow.
func (of *offers) flush(e env.Env) {
	var served []*holder
	of.sending = slices.DeleteFunc(of.sending, func(h *holder) bool {
		budget := of.capacity(e, h) * bytesPerPointer
		if budget == 0 {
			return false
		}
		sent := 0
		for sent < budget && len(h.offers) > 0 {
			sent += of.sendOffers(e, h, min(budget-sent, maxRunFrame))
		}
		ended := h.sendSlices(e, &sent, budget)
		if sent > 0 {
			of.holders.awaitConfirmation(e, h, nil, (sent+bytesPerPointer-1)/bytesPerPointer)
		}
		for _, t := range ended {
			t.flight = h.flight
		}
		h.awaitsTurn = len(h.offers)+h.queuedBytes() > 0
		if h.awaitsTurn {
			served = append(served, h)
		}
		return true
	})
	of.sending = append(of.sending, served...)
}

// sendSlices sends queued slices until *sent reaches budget, and returns the transfers that end.
func (h *holder) sendSlices(e env.Env, sent *int, budget int) (ended []*transfer) {
	for _, t := range h.transfers {
		for t.next != nil && *sent < budget {
			m := t.next
			n := min(len(m.Data), budget-*sent, maxRunFrame)
			t.next = &wire.Slice{Id: m.Id, Whole: m.Whole, Size: m.Size, Offset: m.Offset + uint32(n), Data: m.Data[n:]}
			if n == len(m.Data) {
				t.next, ended = nil, append(ended, t)
			}
			m.Data = m.Data[:n]
			e.Send(h.peer, m)
			*sent += n
			t.run.SuppliedAt = e.Now()
		}
	}
	return ended
}

// sendOffers sends one frame with queued offers of one branch, and returns its approximate size.
func (of *offers) sendOffers(e env.Env, h *holder, budget int) (size int) {
	sv, copy := h.offers[0].run.Server, h.offers[0].to.Copy
	d := of.leases.shortDeposit(e, sv, copy, sv.Branch(h.peer, copy, true))
	m := &wire.Offer{Server: d.Server, Ref: d.Ref, Copy: copy, Pulse: d.Pulse}
	h.offers = slices.DeleteFunc(h.offers, func(o *offer) bool {
		if size >= budget || len(m.Ranges) == wire.MaxOffered || o.run.Server != sv || o.to.Copy != m.Copy {
			return false
		}
		if o.Keys != keyrange.None || o.branch != nil {
			r := of.packOffer(e, o)
			m.Ranges = append(m.Ranges, r)
			size += r.Header.Size() + len(r.Keys) + len(r.Ready) + len(r.Removed)
		}
		of.markSent(e, o)
		return true
	})
	if len(m.Ranges) == 0 {
		return 0
	}
	e.Send(h.peer, m)
	if b := sv.Branch(h.peer, copy, true); b != nil {
		// A receiver that lacks the record after all asks for the offers again.
		b.Known = pointers.ServerInfo{Record: sv.Record, Relays: cmp.Or(string(m.Pulse.Doors), b.Known.Relays)}
	}
	return size
}

func (of *offers) packOffer(e env.Env, o *offer) *wire.OfferedRange {
	r := &wire.OfferedRange{
		Id: o.ID, Version: o.Version, Header: o.signed, LeftS: secondsUntil(e, o.header.Expires()),
		LatencyUs: uint64(o.latency.Microseconds()), Salt: uint32(o.Salt), Keys: []byte(o.Keys),
		Count: uint32(o.Count), Pending: o.Pending, Ready: []byte(o.Ready), Whole: o.Whole, RemovedSum: o.Removed.Sum(),
	}
	if o.branch == nil && len(o.Removed) > maxUnaskedRemoved {
		return r
	}
	for _, head := range o.Removed[:min(len(o.Removed), wire.MaxItems)] {
		if o.allRemoved || !o.sent.Removed.Has(head) {
			r.Removed = wire.AppendPrint(r.Removed, head)
		}
	}
	return r
}

// markSent updates the digest of an offer's branch, and has the next poll scheduled.
func (of *offers) markSent(e env.Env, o *offer) {
	old := o.branch
	if o.Keys != keyrange.None {
		o.branch = of.branches.AddOffer(o.run.Server, o.to, o.Offer)
		of.holders.addBranch(o.branch)
		of.states.wake(o.run)
	}
	if old != nil {
		of.branches.RemoveOffer(old, o.sent)
	}
	o.queued, o.sent, o.sentAt = false, o.Offer, e.Now()
}
