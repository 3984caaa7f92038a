package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/keyrange"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// An offer is a key range of a run that this node keeps at a neighbor.
type offer struct {
	pointers.Offer
	extent
	run       *runState
	to        pointers.Destination
	header    *pointers.Header
	signed    *wire.SignedRecord // of header, as of Version
	latency   time.Duration
	heldAt    mono.Time
	holdUntil mono.Time // the offer is pending until then; see repairDelay

	queued     bool
	sent       pointers.Offer   // the last version sent, which is in the digest of branch
	branch     *pointers.Branch // nil until then
	allRemoved bool             // the next transmission lists all removed keys

	answered bool              // the neighbor has reported on this version
	progress pointers.Progress // its report
	sentAt   mono.Time
	polls    int // transmissions of this version since the last progress

	wanted   request   // the neighbor's pull, until it can be answered
	transfer *transfer // the last answer, or nil
}

// A request is the content of a wire.Pull.
type request struct {
	keys  keyrange.Range
	whole bool
}

// A transfer is the answer to a request.
type transfer struct {
	request
	next   *wire.Slice // the part that is not yet sent; nil at the end
	flight *flight     // in which the end was sent
}

func (pl *Placer) newOffer(e env.Env, st *runState, salt int, to pointers.Destination) *offer {
	o := &offer{Offer: pointers.Offer{ID: e.Rand().Uint64(), Salt: salt}, run: st, to: to}
	pl.runs.offers[o.ID] = o
	if h := pl.holder(to.Peer); h.generation == 0 {
		h.generation = pl.Peers.Known(to.Peer).Generation
	}
	return o
}

// endOffer tells the neighbor, once, that an offer has ended. A digest detects a loss.
func (pl *Placer) endOffer(o *offer) {
	delete(pl.runs.offers, o.ID)
	o.cancelTransfer()
	o.Removed = nil
	o.Version++
	pl.enqueueOffer(o)
}

func (o *offer) cancelTransfer() {
	if o.transfer != nil {
		o.transfer.next = nil
	}
	o.transfer = nil
}

// offersTo returns the offers to a neighbor, in a deterministic order.
func (pl *Placer) offersTo(peer idspace.ID) (all []*offer) {
	for _, o := range pl.runs.offers { // unordered: sorted below
		if o.to.Peer == peer {
			all = append(all, o)
		}
	}
	slices.SortFunc(all, func(a, b *offer) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// offerAgain repeats all offers to a neighbor that has restarted.
func (pl *Placer) offerAgain(peer idspace.ID) {
	for _, o := range pl.offersTo(peer) {
		pl.repeatOffer(o)
	}
	if h := pl.findHolder(peer); h != nil && h.flight != nil && len(h.offers) > 0 {
		h.flight.retries = 0
	}
}

// includeRecord has the server's node record sent with the next offer of o's branch.
func (o *offer) includeRecord() {
	if o.branch != nil {
		o.branch.Known = pointers.ServerInfo{}
	}
}

// repeatOffer sends an offer that the neighbor may have lost.
func (pl *Placer) repeatOffer(o *offer) {
	o.answered, o.polls, o.progress.Missing = false, 0, o.Keys
	o.includeRecord()
	pl.enqueueOffer(o)
}

const (
	// maxPollDoublings limits the backoff between the transmissions of an offer.
	maxPollDoublings = 6
	// refusedPollInterval applies if only capacity is lacking, which may last for days.
	refusedPollInterval = 10 * time.Minute
)

// poll repeats an offer until the neighbor reports that it is placed. Receipts therefore need no
// acknowledgement.
func (pl *Placer) poll(e env.Env, st *runState, o *offer) {
	if o.queued || o.answered && o.progress == (pointers.Progress{}) {
		return
	}
	wait := pl.Links.Stretched(confirmTimeout) << min(o.polls, maxPollDoublings)
	if o.answered && !o.progress.Settling && o.progress.Missing == o.progress.Refused {
		wait = refusedPollInterval
	}
	if !st.due(e, o.sentAt.Add(wait)) {
		return
	}
	if heard, ok := pl.Links.Heard(o.to.Peer); ok && heard <= o.sentAt {
		e.Post(&env.Unheard{Peer: o.to.Peer})
	}
	if !o.answered {
		o.includeRecord()
	}
	o.polls++
	pl.enqueueOffer(o)
}

// OnReceipt handles a neighbor's reports on offers, and its pulls.
func (pl *Placer) OnReceipt(e env.Env, from idspace.ID, m *wire.Receipt) {
	pl.onReceipt(e, from, m)
	pl.flush(e)
}

// onReceipt records the reports and pulls in m, and wakes their runs.
func (pl *Placer) onReceipt(e env.Env, from idspace.ID, m *wire.Receipt) {
	for _, s := range m.States {
		o := pl.runs.offers[s.Id]
		switch {
		case o == nil || o.to.Peer != from || o.Version != s.Version:
		case s.Resend && !o.allRemoved:
			o.allRemoved = true
			o.includeRecord()
			pl.enqueueOffer(o)
		case !s.Resend:
			p := unpackProgress(s, o.Offer)
			if p != o.progress {
				o.polls, o.sentAt = 0, e.Now()
			}
			o.answered, o.allRemoved, o.progress = true, false, p
			pl.wake(o.run)
		}
	}
	for _, p := range m.Pulls {
		if o := pl.runs.offers[p.Id]; o != nil && o.to.Peer == from {
			pl.onPull(o, request{keyrange.Range(p.Keys).Intersect(o.Keys), p.Whole})
		}
	}
}

func unpackProgress(s *wire.RangeState, of pointers.Offer) pointers.Progress {
	p := pointers.Progress{Missing: keyrange.Range(s.Missing).Intersect(of.Keys), Settling: s.Settling}
	p.Refused = keyrange.Range(s.Refused).Intersect(p.Missing)
	if len(s.Full) > 0 {
		p.Refusal = pointers.Refusal{By: wire.ID(s.Full), Limit: s.Limit, Objects: int(min(s.Lacking, uint32(of.Count)))}
	}
	return p
}

// onPull records a request, unless it is a retry that has crossed its answer.
func (pl *Placer) onPull(o *offer, r request) {
	if t := o.transfer; t != nil && t.request == r && (t.next != nil || t.flight == pl.holder(o.to.Peer).flight) {
		return
	}
	o.cancelTransfer()
	o.wanted = r
	pl.wake(o.run)
}

// supply queues the answer to the neighbor's request, if this node has the objects: in its store,
// or in the slice that it is relaying.
func (pl *Placer) supply(st *runState, o *offer) {
	r, held := o.wanted, st.Slice(o.Salt)
	stored := held.Keys.Covers(r.keys)
	if !stored {
		held = pl.runs.relayed[&st.salts[o.Salt]]
	}
	if r.keys == keyrange.None || !held.Keys.Covers(r.keys) {
		return
	}
	o.wanted = request{}
	h := pl.holder(o.to.Peer)
	if h.queuedBytes() > 2*pullWindow*idspace.Size {
		return // The neighbor exceeds its window, and will ask again.
	}
	m := &wire.Slice{Id: o.ID, Whole: r.whole && st.Whole() != nil}
	if m.Whole {
		m.Data = st.Whole().GUIDs()
	} else {
		if stored {
			held.List = pl.listOf(st.Run, o.Salt)
		}
		if held.List == nil {
			return
		}
		m.Data = held.List.Prove(held.List.Select(r.keys).Indexes)
		pl.charge(len(m.Data) / idspace.Size)
	}
	m.Size = uint32(len(m.Data))
	o.transfer = &transfer{request: r, next: m}
	h.transfers = append(h.transfers, o.transfer)
	pl.awaitTurn(h)
}

// listOffers returns the entries for a Listing of an outgoing branch of runs.
func (pl *Placer) listOffers(b *pointers.Branch) (sorted []indexEntry) {
	for _, o := range pl.offersTo(b.Peer) {
		if o.branch == b {
			sorted = append(sorted, indexEntry{fingerprint: o.sent.Fingerprint()})
		}
	}
	slices.SortFunc(sorted, compareFingerprints)
	return sorted
}

// onOffersWanted repeats the listed offers that the neighbor lacks.
func (pl *Placer) onOffersWanted(b *pointers.Branch, fingerprints []uint64) {
	wanted := keyrange.Heads(nil).With(fingerprints)
	for _, o := range pl.offersTo(b.Peer) {
		if o.branch == b && wanted.Has(o.sent.Fingerprint()) {
			pl.repeatOffer(o)
		}
	}
}

// runsAreBusy reports whether a hand-over must wait for runs. to is the joining node, or zero if
// this node is leaving.
func (pl *Placer) runsAreBusy(to idspace.ID) bool {
	if r, at := pl.Store.NextRun(); r != nil && at < 0 || pl.runs.expanding > 0 && !understandsRuns(pl.Peers, to) {
		return true
	}
	return pl.offersAreBusy(to)
}

// offersAreBusy reports whether a hand-over must wait for offers. A joining node only has to know
// what it should hold. A leaving node, for which to is zero, waits until others have pulled what
// they need from it.
func (pl *Placer) offersAreBusy(to idspace.ID) bool {
	for _, o := range pl.runs.offers { // unordered: any will do
		needed := to.IsZero() && !o.Pending && o.progress.Missing != o.progress.Refused && o.run.Server.Alive()
		if o.to.Peer == to && !o.answered || needed && pl.isNeighbor(o.to.Peer) && pl.responds(o.to.Peer) {
			return true
		}
	}
	return false
}
