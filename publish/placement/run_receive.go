package placement

import (
	"cmp"
	"math"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// inbound is the placement state of a source.
type inbound struct {
	*pointers.Source

	owed       bool // the sender awaits a receipt
	reported   pointers.Progress
	reportedAt mono.Time
	vacating   keyrange.Range // the keys that it has lost, and that nodes behind this one may hold

	pull      *pull     // or nil
	waiting   bool      // for space in the supplier's window
	failures  int       // consecutive pulls that failed
	hedgeAt   mono.Time // see pullHedgeDelay
	waitUntil mono.Time // see maxWholeWait
	retryAt   mono.Time
	refused   bool // this node has no capacity for all objects
	limit     wire.Limit
}

func (st *runState) inboundOf(src *pointers.Source) *inbound {
	for _, in := range st.inbound {
		if in.Source == src {
			return in
		}
	}
	in := &inbound{Source: src}
	st.inbound = append(st.inbound, in)
	return in
}

func (in *inbound) density() float64 { return float64(in.Count) / in.Keys.Fraction() }

// pullable returns the keys that this node lacks, and the sender can supply.
func (in *inbound) pullable() keyrange.Range { return in.Lacking().Intersect(in.Available()) }

// estimate returns the number of objects in a part of the source's range.
func (in *inbound) estimate(keys keyrange.Range) int {
	return int(math.Ceil(in.density() * keys.Fraction()))
}

// awaitTimeout is how long a neighbor that delivers nothing can keep this node from voting absent
// on the range that it has offered.
const awaitTimeout = 10 * time.Minute

// onOffer updates the sources of the offered ranges, if m names a valid server.
func (rn *runs) onOffer(e env.Env, from idspace.ID, m *wire.Offer) (accepted bool) {
	d, ok := rn.servers.accept(e, from, m)
	if !ok && m.Server == nil {
		for _, r := range m.Ranges {
			rn.receipts.addState(from, &wire.RangeState{Id: r.Id, Version: r.Version, Resend: true})
		}
		rn.receipts.send(e)
	}
	if !ok || d.Server.ID == rn.self {
		return false
	}
	rn.mover.beforeDeposit(e, from)
	for _, r := range m.Ranges {
		err := rn.servers.setHeader(&d, r.Header, r.LeftS, r.LatencyUs)
		if err != nil || int(r.Salt) >= d.Record.Salts() || d.Record.Count > wire.MaxItems {
			e.Emit(&env.Dropped{Why: "offer: bad record", Peer: from})
			continue
		}
		rn.acceptRange(e, d, r)
	}
	rn.receipts.send(e)
	return true
}

func (rn *runs) acceptRange(e env.Env, d pointers.Deposit, r *wire.OfferedRange) {
	o := pointers.Offer{
		ID: r.Id, Version: r.Version, Salt: int(r.Salt), Keys: keyrange.Range(r.Keys),
		Count: int(min(r.Count, d.Record.Count)), Pending: r.Pending, Ready: keyrange.Range(r.Ready), Whole: r.Whole,
	}
	var old pointers.Offer
	run := rn.runTable.Find(d.Server, d.Record)
	src := run.Source(d.From, d.Copy, o.Salt)
	if src != nil {
		old = src.Offer
	}
	same := src != nil && old.ID == o.ID
	switch {
	case same && o.Version < old.Version, rn.states.hasEnded(run, d.From, o.ID):
		return
	case same && o.Keys == keyrange.None:
		rn.onEnd(e, src, o)
		return
	case o.Keys == keyrange.None || d.TTLLeft <= 0 || d.Deadline <= e.Now():
		return
	case same && o.Version == old.Version:
		src.EndAt = 0
		rn.states.ensure(src.Run).inboundOf(src).owed = true
		rn.runTable.Wake(src.Run)
		return
	}
	listed := keyrange.Heads(nil).With(wire.Prints(r.Removed))
	o.Removed = old.Removed.With(listed).Filter(o.Keys.Has)
	if o.Removed.Sum() != r.RemovedSum {
		o.Removed = listed.Filter(o.Keys.Has)
	}
	if o.Removed.Sum() != r.RemovedSum || len(o.Removed) > int(d.Record.Count) {
		rn.receipts.addState(d.From, &wire.RangeState{Id: o.ID, Version: o.Version, Resend: true})
		return
	}
	src = rn.runTable.PutSource(pointers.SourceUpdate{Offer: o, Deposit: d}, e.Now())
	if src == nil {
		rn.full.add(e, branchOf(d.From, d.Server.ID, d.Copy))
		refusal := pointers.Refusal{By: rn.self, Limit: wire.Limit_LIMIT_BYTES, Objects: o.Count}
		rn.receipts.addState(d.From, packProgress(o, pointers.Progress{Missing: o.Keys, Refused: o.Keys, Refusal: refusal, NeedsTombstones: true}))
		return
	}
	in := rn.states.ensure(src.Run).inboundOf(src)
	in.owed = true
	if rn.trusting && d.Copy.OnPath() {
		in.vacating = in.vacating.Union(old.Keys.Minus(o.Keys)).Widen(wire.MaxRange)
	}
	pullsUnavailable := o.Pending && in.pull != nil && !o.Ready.Covers(in.pull.keys)
	if !same || pullsUnavailable {
		in.endPull()
	}
	if !same || o.Keys != old.Keys {
		src.AwaitUntil = max(src.AwaitUntil, e.Now().Add(awaitTimeout))
	}
}

// onOfferListing is OnListing for an incoming branch of runs, which may be nil. It returns the
// fingerprints that this node lacks.
func (rn *runs) onOfferListing(e env.Env, b *pointers.Branch, m *wire.Listing) (wanted []byte) {
	listed, have := keyrange.Heads(nil).With(wire.Prints(m.Prints)), make(map[uint64]bool)
	if b != nil {
		for _, src := range b.Sources() {
			fingerprint := src.Fingerprint()
			have[fingerprint] = src.EndAt == 0
			if m.Low <= fingerprint && fingerprint <= m.High && !listed.Has(fingerprint) {
				rn.endSource(e, src)
			}
		}
	}
	for _, fingerprint := range listed {
		if !have[fingerprint] {
			wanted = wire.AppendPrint(wanted, fingerprint)
		}
	}
	return wanted
}

// endSource drops a source that its sender does not know, after removalDelay. A sender that has
// restarted may be about to offer it again.
func (rn *runs) endSource(e env.Env, src *pointers.Source) {
	src.EndAt = cmp.Or(src.EndAt, e.Now().Add(removalDelay))
	rn.runTable.Wake(src.Run)
}

// localProgress returns what this node itself lacks of a source.
func (rn *runs) localProgress(in *inbound) pointers.Progress {
	p := pointers.Progress{Missing: in.Lacking()}
	if in.refused && p.Missing != keyrange.None {
		p.Refusal = pointers.Refusal{By: rn.self, Limit: in.limit, Objects: in.estimate(p.Missing)}
		if !in.waiting && (in.pull == nil || in.pull.relay) {
			p.Refused = p.Missing
		}
	}
	return p
}

// report tells the senders of a run's sources how far their ranges are placed. A range that is
// still in progress is reported at most once per coalesceDelay.
func (rn *runs) report(e env.Env, st *runState) {
	if st.Own != nil {
		rn.publisher.OnRunProgress(e, st.Own)
		return
	}
	rn.confirmEnds(e, st)
	for _, in := range st.inbound {
		p := rn.localProgress(in)
		p.NeedsTombstones = rn.needsTombstones(e, st)
		if s := &st.salts[in.Salt]; in.Branch.Copy.OnPath() {
			p = pointers.Progress{Missing: in.Keys.Minus(s.keys)}
			addProgress(&p, st.Progress[in.Salt], in.Keys)
			// Two nodes may offer each other different keys, and must not wait for each other.
			p.Settling = s.settling.Intersect(in.Keys) != keyrange.None
			in.vacating = in.vacating.Intersect(p.Vacating)
			p.Vacating = p.Vacating.Intersect(in.Keys).Union(in.vacating)
		}
		if !in.owed && p == in.reported {
			continue
		}
		urgent := in.owed || p.Missing == p.Refused || p.Settling != in.reported.Settling
		if urgent || st.due(e, in.reportedAt.Add(coalesceDelay)) {
			in.owed, in.reported, in.reportedAt = false, p, e.Now()
			rn.receipts.addState(in.Branch.Peer, packProgress(in.Offer, p))
		}
	}
}

func packProgress(o pointers.Offer, p pointers.Progress) *wire.RangeState {
	s := &wire.RangeState{
		Id: o.ID, Version: o.Version, Settling: p.Settling, Removable: !p.NeedsTombstones,
		Missing: []byte(p.Missing.Widen(wire.MaxRange)), Refused: []byte(p.Refused.Widen(wire.MaxRange)),
		Vacating: []byte(p.Vacating.Widen(wire.MaxRange)),
	}
	if r := p.Refusal; r.Objects > 0 {
		s.Full, s.Limit, s.Lacking = r.By[:], r.Limit, uint32(r.Objects)
	}
	return s
}
