package placement

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// offers is the sending side of runs. It keeps key ranges at neighbors, and answers their pulls.
//
// Invariant: an offer is repeated until its receiver reports the current version as placed, and the
// digest of its branch covers the version that was sent last.
type offers struct {
	branches *pointers.BranchTable
	links    *links.Table
	peers    Peers
	leases   *leases
	holders  *holders
	states   *runStates

	byID        map[uint64]*offer
	ended       map[uint64]*offer             // by ID; see awaitEnd
	sending     []*holder                     // those with offers or slices to send, in the order of their turns
	lastMinTurn mono.Time                     // see capacity
	relayed     map[*saltState]pointers.Slice // see relay
}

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
	vacateBy  mono.Time // see vacateTimeout

	generation uint64 // of the neighbor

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
	run    *pointers.Run
	next   *wire.Slice // the part that is not yet sent; nil at the end
	flight *flight     // in which the end was sent
}

func (of *offers) add(e env.Env, st *runState, salt int, to pointers.Destination) *offer {
	o := &offer{ID: e.Rand().Uint64(), Salt: salt, run: st, to: to}
	o.generation = of.peers.Known(to.Peer).Generation
	of.byID[o.ID] = o
	if h := of.holders.ensure(to.Peer); h.generation == 0 {
		h.generation = o.generation
	}
	return o
}

// revise makes an offer match its extent and its salt's input, and queues it if it has changed.
func (of *offers) revise(st *runState, o *offer) {
	s, was := &st.salts[o.Salt], o.Offer
	o.Keys = o.current
	if o.Keys == keyrange.None {
		of.end(o)
		return
	}
	o.wanted.keys = o.wanted.keys.Intersect(o.Keys)
	o.Removed = s.removed.Filter(o.Keys.Has)
	withheld := o.holdUntil != 0 || (was.Pending && o.planned == keyrange.None)
	o.Ready = o.Keys.Intersect(st.Held(o.Salt)) // One source that never delivers must not block the others.
	o.Pending = withheld || (o.Ready != o.Keys && !s.relayed)
	if withheld || !o.Pending || len(o.Ready) > wire.MaxRange {
		o.Ready = keyrange.None
	}
	o.Count = int(min(math.Ceil(s.density*o.Keys.Fraction()), float64(st.Record.Count)))
	o.Whole, o.latency = st.Whole() != nil, s.latency
	removes := !slices.Equal(o.Removed, was.Removed)
	if o.signed == s.header.Signed && o.Keys == was.Keys && o.Available() == was.Available() && !removes {
		o.header = s.header
		return
	}
	p := &o.progress
	p.Missing, p.Refused = p.Missing.Intersect(o.Keys).Union(o.Keys.Minus(was.Keys)), p.Refused.Intersect(o.Keys)
	if o.header == nil || o.header.Sequence != s.header.Sequence {
		*p = pointers.Progress{Missing: o.Keys, Vacating: p.Vacating, NeedsTombstones: p.NeedsTombstones}
	}
	takesBack := o.Version > 0 && (removes || s.header.Withdraws())
	p.Settling = p.Settling || takesBack
	o.header, o.signed = s.header, s.header.Signed
	o.Version++
	o.answered, o.polls = false, 0
	of.enqueue(o)
}

// end tells the neighbor, once, that an offer has ended. A digest detects a loss.
func (of *offers) end(o *offer) {
	delete(of.byID, o.ID)
	of.awaitEnd(o)
	o.cancelTransfer()
	o.Removed = nil
	o.Version++
	of.enqueue(o)
}

func (o *offer) cancelTransfer() {
	if o.transfer != nil {
		o.transfer.next = nil
	}
	o.transfer = nil
}

// offersTo returns the offers to a neighbor, in a deterministic order.
func (of *offers) offersTo(peer idspace.ID) (all []*offer) {
	for _, o := range of.byID { // unordered: sorted below
		if o.to.Peer == peer {
			all = append(all, o)
		}
	}
	slices.SortFunc(all, func(a, b *offer) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// repeatAll repeats all offers to a neighbor that has restarted.
func (of *offers) repeatAll(peer idspace.ID) {
	for _, o := range of.offersTo(peer) {
		of.repeat(o)
	}
	if h := of.holders.find(peer); h != nil && h.flight != nil && len(h.offers) > 0 {
		h.flight.retries = 0
	}
}

// includeRecord has the server's node record sent with the next offer of o's branch.
func (o *offer) includeRecord() {
	if o.branch != nil {
		o.branch.Known = pointers.ServerInfo{}
	}
}

// repeat sends an offer that the neighbor may have lost.
func (of *offers) repeat(o *offer) {
	o.answered, o.polls, o.progress.Missing = false, 0, o.Keys
	o.includeRecord()
	of.enqueue(o)
}

const (
	// maxPollDoublings limits the backoff between the transmissions of an offer.
	maxPollDoublings = 6
	// refusedPollInterval applies if only capacity is lacking, which may last for days.
	refusedPollInterval = 10 * time.Minute
)

// poll repeats an offer until the neighbor reports that it is placed. Receipts therefore need no
// acknowledgement.
func (of *offers) poll(e env.Env, st *runState, o *offer) {
	placed := pointers.Progress{NeedsTombstones: o.progress.NeedsTombstones}
	if o.queued || (o.answered && o.progress == placed) {
		return
	}
	wait := of.links.Stretched(confirmTimeout) << min(o.polls, maxPollDoublings)
	if o.answered && !o.progress.Settling && o.progress.Vacating == keyrange.None && o.progress.Missing == o.progress.Refused {
		wait = refusedPollInterval
	}
	if !st.due(e, o.sentAt.Add(wait)) {
		return
	}
	if heard, ok := of.links.Heard(o.to.Peer); ok && heard <= o.sentAt {
		e.Post(&env.Unheard{Peer: o.to.Peer})
	}
	if !o.answered {
		o.includeRecord()
	}
	o.polls++
	of.enqueue(o)
}

// onReceipt records the reports and pulls in m, and wakes their runs.
func (of *offers) onReceipt(e env.Env, from idspace.ID, m *wire.Receipt) {
	for _, s := range m.States {
		o := cmp.Or(of.byID[s.Id], of.ended[s.Id])
		switch {
		case o == nil || o.to.Peer != from || o.Version != s.Version:
		case o.Keys == keyrange.None && s.Resend: // The end was ignored, and times out.
		case o.Keys == keyrange.None:
			o.progress.Vacating = o.stillVacating(e, s)
			of.states.wake(o.run)
		case s.Resend && !o.allRemoved:
			o.allRemoved = true
			o.includeRecord()
			of.enqueue(o)
		case !s.Resend:
			p := unpackProgress(s, o.Offer)
			p.Vacating = o.stillVacating(e, s)
			if p != o.progress {
				o.polls, o.sentAt = 0, e.Now()
			}
			o.answered, o.allRemoved, o.progress = true, false, p
			of.states.wake(o.run)
		}
	}
	for _, p := range m.Pulls {
		if o := of.byID[p.Id]; o != nil && o.to.Peer == from {
			of.onPull(o, request{keyrange.Range(p.Keys).Intersect(o.Keys), p.Whole})
		}
	}
}

func unpackProgress(s *wire.RangeState, of pointers.Offer) pointers.Progress {
	p := pointers.Progress{Missing: keyrange.Range(s.Missing).Intersect(of.Keys), Settling: s.Settling, NeedsTombstones: !s.Removable}
	p.Refused = keyrange.Range(s.Refused).Intersect(p.Missing)
	if len(s.Full) > 0 {
		p.Refusal = pointers.Refusal{By: wire.ID(s.Full), Limit: s.Limit, Objects: int(min(s.Lacking, uint32(of.Count)))}
	}
	return p
}

// onPull records a request, unless it is a retry that has crossed its answer.
func (of *offers) onPull(o *offer, r request) {
	if t := o.transfer; t != nil && t.request == r && (t.next != nil || t.flight == of.holders.ensure(o.to.Peer).flight) {
		return
	}
	o.cancelTransfer()
	o.wanted = r
	of.states.wake(o.run)
}

// supply queues the answer to the neighbor's request, if this node has the objects: in its store,
// or in the slice that it is relaying.
func (of *offers) supply(st *runState, o *offer) {
	r, held := o.wanted, st.Slice(o.Salt)
	stored := held.Keys.Covers(r.keys)
	if !stored {
		held = of.relayed[&st.salts[o.Salt]]
	}
	if r.keys == keyrange.None || !held.Keys.Covers(r.keys) {
		return
	}
	o.wanted = request{}
	h := of.holders.ensure(o.to.Peer)
	if h.queuedBytes() > 2*pullWindow*idspace.Size {
		return // The neighbor exceeds its window, and will ask again.
	}
	m := &wire.Slice{Id: o.ID, Whole: r.whole && st.Whole() != nil}
	if m.Whole {
		m.Data = st.Whole().GUIDs()
	} else {
		if stored {
			held.List = of.states.listOf(st.Run, o.Salt)
		}
		if held.List == nil {
			return
		}
		m.Data = held.List.Prove(held.List.Select(r.keys).Indexes)
		of.states.charge(len(m.Data) / idspace.Size)
	}
	m.Size = uint32(len(m.Data))
	o.transfer = &transfer{request: r, run: st.Run, next: m}
	h.transfers = append(h.transfers, o.transfer)
	of.awaitTurn(h)
}

// wantedOf returns the keys of a source that other nodes have requested, and this node lacks.
func (of *offers) wantedOf(st *runState, in *inbound) (keys keyrange.Range) {
	for _, o := range st.salts[in.Salt].offers {
		if !st.Held(in.Salt).Covers(o.wanted.keys) {
			keys = keys.Union(o.Keys.Intersect(in.Available()))
		}
	}
	return keys.Minus(of.relayed[&st.salts[in.Salt]].Keys)
}

// maxRelayed is how many slices a full node keeps for requests that span several sources.
const maxRelayed = 16

// relay answers the waiting requests from a slice that this node does not store.
func (of *offers) relay(e env.Env, st *runState, in *inbound, slice pointers.Slice) {
	s := &st.salts[in.Salt]
	slice, ok := st.Join(of.relayed[s], slice)
	if ok {
		of.relayed[s] = slice
	}
	waiting := false
	for _, o := range s.offers {
		of.supply(st, o)
		waiting = waiting || o.wanted.keys != keyrange.None
	}
	if ok && waiting && len(of.relayed) <= maxRelayed {
		return
	}
	delete(of.relayed, s)
	if waiting {
		in.failPull(e.Now())
	}
}

// list returns the entries for a Listing of an outgoing branch of runs.
func (of *offers) list(b *pointers.Branch) (sorted []indexEntry) {
	for _, o := range of.offersTo(b.Peer) {
		if o.branch == b {
			sorted = append(sorted, indexEntry{fingerprint: o.sent.Fingerprint()})
		}
	}
	slices.SortFunc(sorted, compareFingerprints)
	return sorted
}

// onWanted repeats the listed offers that the neighbor lacks.
func (of *offers) onWanted(b *pointers.Branch, fingerprints []uint64) {
	wanted := keyrange.Heads(nil).With(fingerprints)
	for _, o := range of.offersTo(b.Peer) {
		if o.branch == b && wanted.Has(o.sent.Fingerprint()) {
			of.repeat(o)
		}
	}
}

// busy reports whether a hand-over must wait for offers. A joining node only has to know
// what it should hold. A leaving node, for which to is zero, waits until others have pulled what
// they need from it.
func (of *offers) busy(to idspace.ID) bool {
	for _, o := range of.byID { // unordered: any will do
		needed := to.IsZero() && !o.Pending && o.progress.Missing != o.progress.Refused && o.run.Server.Alive()
		unanswered := o.to.Peer == to && !o.answered
		awaitsPull := needed && of.holders.isNeighbor(o.to.Peer) && of.holders.responds(o.to.Peer)
		if unanswered || awaitsPull {
			return true
		}
	}
	return false
}
