package placement

import (
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// OnRefresh compares what a neighbor has stored here with its digests. The pointers of branches
// that agree count longer, for the tokens show that their servers live.
func (pl *Placer) OnRefresh(e env.Env, from idspace.ID, m *wire.Refresh) {
	reply := &wire.RefreshReply{Seq: m.Seq}
	badTokens := 0
	for _, b := range wire.Branches(m.Branches) {
		name := wire.BranchName{Server: b.Server, Copy: b.Copy}
		full := m.Seq == 0 && pl.isFull(e, fullBranch{from, name})
		switch agrees, believed := pl.compare(e, from, b, full, badTokens < maxBadTokens); {
		case !believed:
			badTokens++
			reply.Stale = wire.AppendBranchName(reply.Stale, name)
		case !agrees:
			reply.Differ = wire.AppendBranchName(reply.Differ, name)
		}
	}
	pl.onAsked(e, from, wire.ServerRefs(m.Asked))
	for _, ref := range wire.ServerRefs(m.Dead) {
		pl.onReportedDead(e, from, ref)
	}
	if m.Seq != 0 || len(reply.Differ)+len(reply.Stale) > 0 {
		e.Send(from, reply)
	}
	pl.flush(e)
}

// onAsked passes on that a neighbor names servers to those who look for their objects. If this node
// knows that some are dead, the neighbor has missed that, and is told again.
func (pl *Placer) onAsked(e env.Env, from idspace.ID, servers []wire.ServerRef) {
	var dead []byte
	for _, ref := range servers {
		switch sv := pl.Store.Server(ref); {
		case sv == nil || !sv.SentTo(from):
		case sv.Alive() && !sv.SaidDead():
			pl.Asked(e, sv)
		default:
			dead = append(dead, ref[:]...)
		}
	}
	if len(dead) > 0 {
		e.Send(from, &wire.Refresh{Dead: dead})
	}
}

// maxBadTokens is how many tokens of one message may be wrong before the others are not checked:
// each costs up to lease.MaxHashesUnsigned hashes.
const maxBadTokens = 64

// compare compares a branch with the digest of the neighbor that it comes from. A full branch is
// called right whatever it lacks. The token is only checked if mayCheck is set; believed reports
// whether it is the server's.
func (pl *Placer) compare(e env.Env, from idspace.ID, b wire.Branch, full, mayCheck bool) (agrees, believed bool) {
	sv := pl.Store.Server(b.Server)
	var held *pointers.Branch
	if sv != nil {
		held = sv.Branch(from, b.Copy, false)
	}
	switch {
	case b.Count == 0:
		if held != nil {
			pl.inPortions(e, from, func(e env.Env) bool { return pl.dropSome(e, held) })
		}
		return true, true
	case held == nil && (full || pl.Store.FullFor(from)):
		return true, true // there is no room for what is missing
	case sv == nil:
		return false, true // the pointers bring its record, which is not kept without them
	case !mayCheck:
		return false, false
	}
	until, ok := pl.acceptToken(e, sv, &wire.Pulse{
		Index: b.Index, Token: b.Token[:], AgeMs: uint32(b.Age.Milliseconds()), Seldom: b.Seldom, Coord: b.Coord.Packed(),
	}, lease.MaxHashesUnsigned)
	if !ok {
		return false, false
	}
	if held == nil {
		return false, true
	}
	if count, sum := held.Digest(); !full && (count != b.Count || sum != b.Sum) {
		return false, true
	}
	pl.Store.ExtendDeadline(held, until)
	return true, true
}

// drop removes a placement that a neighbor does not have any more.
func (pl *Placer) drop(e env.Env, l pointers.Placement) {
	if pl.Store.ExpirePlacement(l, e.Now()) {
		e.Emit(&env.Removed{GUID: l.GUID(), Server: l.Server.ID, Why: "moved"})
		return
	}
	pl.leavePath(e, pathOf(l))
}

// OnRefreshReply confirms what is in flight to a neighbor, and lists the branches that differ
// there. Then more can be sent.
func (pl *Placer) OnRefreshReply(e env.Env, from idspace.ID, m *wire.RefreshReply) {
	h := pl.findHolder(from)
	if h == nil {
		return
	}
	if h.flight != nil && m.Seq == h.flight.seq {
		pl.confirmed(h)
	}
	for _, name := range wire.BranchNames(m.Stale) {
		b := pl.branchTo(from, name)
		if b == nil {
			continue
		}
		b.Known = pointers.Introduction{}
		if pl.mayAnswer(e, b) {
			e.Send(from, pl.fullDeposit(e, b.Server, name.Copy)) // it may have an old record of the server
		}
	}
	if differ := pl.differing(e, from, m.Differ); len(h.queue) > 0 || h.flight != nil {
		for _, b := range differ { // it may lack what is under way
			b.Changed = true
		}
		h.differs = h.differs || len(differ) > 0
	} else {
		pl.listAll(e, h, differ)
		if h.differs {
			h.differs = false
			pl.tellSoon(e, h)
		}
	}
	pl.flush(e)
	pl.endHandOvers(e)
	pl.endCopyWaits(e)
}

// differing finds the branches that a neighbor names because they differ there. Of those that this
// node does not have, it tells the neighbor so.
func (pl *Placer) differing(e env.Env, from idspace.ID, names []byte) (differ []*pointers.Branch) {
	var empty []byte
	for _, name := range wire.BranchNames(names) {
		if b := pl.branchTo(from, name); b != nil {
			b.Known = pointers.Introduction{}
			differ = append(differ, b)
		} else {
			empty = wire.AppendBranch(empty, wire.Branch{Server: name.Server, Copy: name.Copy})
		}
	}
	if len(empty) > 0 {
		e.Send(from, &wire.Refresh{Branches: empty})
	}
	return differ
}

// branchTo finds a branch to a neighbor by its name, nil if there are no pointers on it.
func (pl *Placer) branchTo(peer idspace.ID, name wire.BranchName) *pointers.Branch {
	if sv := pl.Store.Server(name.Server); sv != nil {
		if b := sv.Branch(peer, name.Copy, true); b != nil && b.Len() > 0 {
			return b
		}
	}
	return nil
}

// maxLists bounds how often a branch is listed within half a period to a neighbor with which it
// never agrees, because it has no room or means harm.
const maxLists = 4

// mayAnswer counts how often a neighbor makes this node list a branch, or introduce its server. If
// it is too often, the next digest has to do.
func (pl *Placer) mayAnswer(e env.Env, b *pointers.Branch) bool {
	may := countListing(e, b, maxLists)
	b.Changed = b.Changed || !may
	return may
}

// countListing counts the listings of a branch within half a period, and reports whether there
// were at most so many.
func countListing(e env.Env, b *pointers.Branch, most int) bool {
	if now := e.Now(); b.Listings == 0 || now >= b.ListingsSince.Add(lease.Period/2) {
		b.Listings, b.ListingsSince = 0, now
	}
	b.Listings++
	return b.Listings <= most
}

const (
	// largeBranch is from how many pointers on a listing takes milliseconds.
	largeBranch = 4096
	// agreeWithin is after how long a large branch is listed though it changes all the time.
	agreeWithin = 2 * lease.Period
)

// mayAgreeSoon reports whether a large branch is not listed yet, although it differs. Its server
// may just be withdrawing what is on it, and the holder may know more of that than this node did.
// So the holder is told the digest again, until one that has not changed meanwhile differs.
func (pl *Placer) mayAgreeSoon(e env.Env, h *holder, b *pointers.Branch) bool {
	if b.Len() < largeBranch {
		return false
	}
	_, sum := b.Digest()
	since := e.Now().Sub(b.DifferedAt)
	switch {
	case b.DifferedAt == 0 || since > 2*agreeWithin:
		b.DifferedAt = e.Now()
	case sum == b.DifferedSum || since > agreeWithin:
		b.DifferedAt = 0
		return false
	}
	b.DifferedSum, b.Changed = sum, true
	pl.tellSoon(e, h)
	return true
}

// listAll lists branches, and asks then whether they agree. By that time the holder has asked for
// what it lacks, and dropped what it should not have.
func (pl *Placer) listAll(e env.Env, h *holder, differ []*pointers.Branch) {
	slices.SortFunc(differ, compareBranches)
	differ = slices.DeleteFunc(slices.Compact(differ), func(b *pointers.Branch) bool { return pl.mayAgreeSoon(e, h, b) || !pl.mayAnswer(e, b) })
	for _, b := range differ {
		pl.list(e, b)
	}
	if len(differ) > 0 {
		h.flight = &flight{branches: differ}
		pl.confirm(e, h)
	}
}

// list sends the prints of all pointers of a branch, and of their headers.
func (pl *Placer) list(e env.Env, b *pointers.Branch) {
	pulse := pl.pulseOf(e, b.Server)
	sorted := pl.printsOf(b).sorted
	low := uint64(0)
	for b.Unanswered = 0; ; {
		n := min(len(sorted), wire.MaxPrints)
		m := &wire.Listing{Server: b.Server.ID[:], Copy: b.Copy, Low: low, High: math.MaxUint64, Pulse: pulse}
		for _, p := range sorted[:n] {
			m.Prints = wire.AppendPrint(m.Prints, p.print)
		}
		if sorted = sorted[n:]; len(sorted) > 0 {
			m.High = sorted[0].print - 1
		}
		e.Send(b.Peer, m)
		if b.Unanswered++; len(sorted) == 0 {
			return
		}
		low = m.High + 1
	}
}

// OnListing drops what a neighbor does not list, and asks for what is missing here.
func (pl *Placer) OnListing(e env.Env, from idspace.ID, m *wire.Listing) {
	wanted := &wire.Wanted{Server: m.Server, Copy: m.Copy}
	sv := pl.Store.Server(wire.ServerRefTo(wire.ID(m.Server)))
	if sv == nil {
		wanted.Prints = m.Prints
		e.Send(from, wanted)
		return
	}
	b := sv.Branch(from, m.Copy, false)
	// Twice as many listings are accepted as are sent: the sender's half periods begin at other
	// times.
	if b != nil && m.High == math.MaxUint64 && !countListing(e, b, 2*maxLists) {
		return
	}
	have, listed := pl.printsOf(b), wire.Prints(m.Prints)
	for _, print := range listed {
		if _, here := have.find(print); !here {
			wanted.Prints = wire.AppendPrint(wanted.Prints, print)
		}
	}
	for _, l := range have.others(m.Low, m.High, listed) {
		pl.drop(e, l)
	}
	have.keepAfterDrops()
	full := pl.isFull(e, branchOf(from, sv.ID, m.Copy))
	switch until, ok := pl.acceptToken(e, sv, m.Pulse, lease.MaxHashesUnsigned); {
	case len(wanted.Prints) > 0 && !full:
		e.Send(from, wanted)
	case ok && b != nil && b.Len() > 0:
		pl.Store.ExtendDeadline(b, until)
	}
	pl.flush(e)
}

// OnWanted sends the listed pointers and headers that a neighbor lacks.
func (pl *Placer) OnWanted(e env.Env, from idspace.ID, m *wire.Wanted) {
	b := pl.branchTo(from, wire.BranchName{Server: wire.ServerRefTo(wire.ID(m.Server)), Copy: m.Copy})
	if b == nil || b.Unanswered == 0 {
		return // nothing was listed
	}
	b.Unanswered--
	have := pl.listedOf(b)
	for _, print := range wire.Prints(m.Prints) {
		switch p, ok := have.find(print); {
		case !ok:
		case p.header != nil:
			pl.enqueueHeader(p.header, b)
		default:
			pl.enqueue(p.Placement)
		}
	}
	pl.flush(e)
}
