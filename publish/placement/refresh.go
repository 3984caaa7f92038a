package placement

import (
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// OnRefresh compares a neighbor's digests with the pointers that the neighbor has stored here. If a
// branch's digest matches and its lease token is valid, its pointers get a later deadline. The
// reply names all other branches. The message may also list servers that lookups have returned
// (Asked) or that are dead (Dead).
func (pl *Placer) OnRefresh(e env.Env, from idspace.ID, m *wire.Refresh) {
	reply := &wire.RefreshReply{Seq: m.Seq}
	badTokens := 0
	for _, b := range wire.Branches(m.Branches) {
		name := wire.BranchName{Server: b.Server, Copy: b.Copy}
		full := m.Seq == 0 && pl.full.has(e, fullBranch{from, name})
		switch match, tokenOK := pl.compareDigest(e, from, b, full, badTokens < maxBadTokens); {
		case !tokenOK:
			badTokens++
			reply.Stale = wire.AppendBranchName(reply.Stale, name)
		case !match:
			reply.Differ = wire.AppendBranchName(reply.Differ, name)
		}
	}
	pl.handOvers.onNotice(e, from, m)
	pl.servers.onDemand(e, from, wire.ServerRefs(m.Asked))
	for _, ref := range wire.ServerRefs(m.Dead) {
		pl.servers.onReportedDead(e, from, ref)
	}
	if m.Seq != 0 || len(reply.Differ)+len(reply.Stale) > 0 {
		e.Send(from, reply)
	}
	pl.flush(e)
}

// maxBadTokens is the number of invalid lease tokens in one message after which the remaining
// tokens are rejected unchecked. Each check costs up to lease.MaxHashesUnsigned hashes.
const maxBadTokens = 64

// compareDigest compares a neighbor's digest b with the digest of the pointers stored here, and
// extends their deadline if the two match. If full is set, the store had no space for some of the
// pointers, so a mismatch is ignored. tokenOK is false if the lease token in b is invalid, or if it
// would have to be verified and mayCheck is false.
func (pl *Placer) compareDigest(e env.Env, from idspace.ID, b wire.Branch, full, mayCheck bool) (match, tokenOK bool) {
	sv := pl.store.Server(b.Server)
	var held *pointers.Branch
	if sv != nil {
		held = sv.Branch(from, b.Copy, false)
	}
	switch {
	case b.Count == 0 && held != nil && b.Copy.OfRuns():
		for _, src := range held.Sources() {
			pl.runs.endSource(e, src)
		}
		return true, true
	case b.Count == 0:
		if held != nil {
			pl.deposits.dropBranch(e, held)
		}
		return true, true
	case held == nil && (full || pl.refusesPointers(from, b.Copy)):
		return true, true // the missing pointers would be refused anyway
	case sv == nil:
		// The token cannot be checked without the server's record, which arrives with the pointers.
		return false, true
	case !mayCheck:
		return false, false
	}
	until, ok := pl.servers.acceptToken(e, sv, &wire.Pulse{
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
	pl.store.Branches.ExtendDeadline(held, until)
	return true, true
}

// refusesPointers reports whether the store has no space for a neighbor's pointers of the given
// kind. Offers of runs have a budget of their own.
func (pl *Placer) refusesPointers(from idspace.ID, copy wire.Copy) bool {
	return !copy.OfRuns() && pl.store.FullFor(from)
}

// OnRefreshReply handles a holder's reply to this node's digests. The reply confirms the pointers
// in flight, which frees window capacity. It also names the branches whose digest mismatched
// (Differ) or whose lease token was rejected (Stale); these are resynchronized.
func (pl *Placer) OnRefreshReply(e env.Env, from idspace.ID, m *wire.RefreshReply) {
	pl.handOvers.onNoticeConfirmed(e, from, m.Seq)
	h := pl.holders.find(from)
	if h == nil {
		return
	}
	if h.flight != nil && m.Seq == h.flight.seq {
		pl.holders.onConfirmed(h)
	}
	for _, name := range wire.BranchNames(m.Stale) {
		b := pl.branchTo(from, name)
		if b == nil {
			continue
		}
		h.doubt(b)
		if allowListing(e, b) {
			// The holder may have an outdated node record of the server.
			copy := name.Copy
			if copy.OfRuns() { // A Deposit cannot name such a branch, and an empty one needs none.
				copy = wire.Copy_COPY_PATH
			}
			e.Send(from, pl.leases.fullDeposit(e, b.Server, copy))
		}
	}
	if differ := pl.mismatchedBranches(e, from, m.Differ); len(h.queue) > 0 || h.flight != nil {
		// The mismatch may be due to pointers that are still queued or in flight, so compare again later.
		for _, b := range differ {
			b.Changed = true
			h.doubt(b)
		}
		h.mismatchPending = h.mismatchPending || len(differ) > 0
	} else {
		pl.sendListings(e, h, differ)
		if h.mismatchPending {
			h.mismatchPending = false
			pl.holders.refreshSoon(e, h)
			if pl.handOvers.active() { // It must not end before the repair.
				pl.holders.confirmChanged(e, h)
			}
		}
	}
	pl.flush(e)
	pl.handOvers.endFinished(e)
	pl.acks.endCopyWaits(e)
}

// mismatchedBranches returns the outgoing branches for which a neighbor reported a digest mismatch.
// If this node no longer has one of the named branches, it sends an empty digest, which makes the
// neighbor drop that branch's pointers.
func (pl *Placer) mismatchedBranches(e env.Env, from idspace.ID, names []byte) (differ []*pointers.Branch) {
	var empty []byte
	for _, name := range wire.BranchNames(names) {
		if b := pl.branchTo(from, name); b != nil {
			b.Known = pointers.ServerInfo{}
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

// branchTo returns the outgoing branch to peer with the given name, or nil if it is missing or
// empty.
func (pl *Placer) branchTo(peer idspace.ID, name wire.BranchName) *pointers.Branch {
	if sv := pl.store.Server(name.Server); sv != nil {
		if b := sv.Branch(peer, name.Copy, true); b != nil && b.Len() > 0 {
			return b
		}
	}
	return nil
}

// maxListings is how many times per half lease period this node sends the fingerprint list of one
// branch. It bounds the work caused by a neighbor that is full or malicious, and so always reports
// a mismatch.
const maxListings = 4

// allowListing reports whether this node may answer another mismatch report for b with a
// fingerprint list or a node record. If the rate limit is exceeded, it marks b as changed, so that
// the next digest retries the repair.
func allowListing(e env.Env, b *pointers.Branch) bool {
	allowed := countListing(e, b, maxListings)
	b.Changed = b.Changed || !allowed
	return allowed
}

// countListing counts one more exchange of b's fingerprint list. It reports whether there have been
// at most limit exchanges in the current half lease period.
func countListing(e env.Env, b *pointers.Branch, limit int) bool {
	if now := e.Now(); b.Listings == 0 || now >= b.ListingsSince.Add(lease.Period/2) {
		b.Listings, b.ListingsSince = 0, now
	}
	b.Listings++
	return b.Listings <= limit
}

const (
	// largeBranch is the number of pointers from which a branch counts as large: listing its
	// fingerprints takes milliseconds.
	largeBranch = 4096
	// maxListingDelay limits how long deferListing postpones the repair of a large branch that keeps
	// changing.
	maxListingDelay = 2 * lease.Period
)

// deferListing reports whether to postpone sending the fingerprint list of a large branch after a
// digest mismatch. The list is expensive, and the mismatch may be transient: during a mass
// withdrawal, the holder may have received more of the withdrawals than this node. So the digest is
// resent first. The list is sent once the same digest has mismatched twice, or after
// maxListingDelay.
func (pl *Placer) deferListing(e env.Env, h *holder, b *pointers.Branch) bool {
	if b.Len() < largeBranch {
		return false
	}
	_, sum := b.Digest()
	since := e.Now().Sub(b.MismatchSince)
	switch {
	case b.MismatchSince == 0 || since > 2*maxListingDelay:
		b.MismatchSince = e.Now()
	case sum == b.MismatchSum || since > maxListingDelay:
		b.MismatchSince = 0
		return false
	}
	b.MismatchSum, b.Changed = sum, true
	pl.holders.refreshSoon(e, h)
	return true
}

// sendListings sends h the fingerprint list of each mismatched branch, followed by a confirmation
// request. The holder handles messages in order. By the time it confirms, it has therefore
// requested the missing pointers and dropped the extra ones.
func (pl *Placer) sendListings(e env.Env, h *holder, differ []*pointers.Branch) {
	slices.SortFunc(differ, compareBranches)
	differ = slices.DeleteFunc(slices.Compact(differ), func(b *pointers.Branch) bool { return pl.deferListing(e, h, b) || !allowListing(e, b) })
	for _, b := range differ {
		pl.sendListing(e, b)
	}
	if len(differ) > 0 {
		h.flight = &flight{branches: differ}
		pl.holders.requestConfirm(e, h)
	}
}

// sendListing sends the fingerprints of all pointers and headers on b, in as many Listing messages
// as necessary.
func (pl *Placer) sendListing(e env.Env, b *pointers.Branch) {
	pulse := pl.leases.pulseOf(e, b.Server)
	var sorted []indexEntry
	if b.Copy.OfRuns() {
		sorted = pl.offers.list(b)
	} else {
		sorted = pl.indexes.current(b).sorted
	}
	low := uint64(0)
	b.OpenListings = 0
	for {
		n := min(len(sorted), wire.MaxPrints)
		m := &wire.Listing{Server: b.Server.ID[:], Copy: b.Copy, Low: low, High: math.MaxUint64, Pulse: pulse}
		for _, p := range sorted[:n] {
			m.Prints = wire.AppendPrint(m.Prints, p.fingerprint)
		}
		sorted = sorted[n:]
		if len(sorted) > 0 {
			m.High = sorted[0].fingerprint - 1
		}
		e.Send(b.Peer, m)
		b.OpenListings++
		if len(sorted) == 0 {
			return
		}
		low = m.High + 1
	}
}

// OnListing handles a neighbor's list of the pointers that it expects this node to hold. It drops
// that branch's pointers that are not listed, and requests the listed ones that are missing.
func (pl *Placer) OnListing(e env.Env, from idspace.ID, m *wire.Listing) {
	wanted := &wire.Wanted{Server: m.Server, Copy: m.Copy}
	sv := pl.store.ServerAt(wire.ID(m.Server))
	if sv == nil {
		wanted.Prints = m.Prints
		e.Send(from, wanted)
		return
	}
	b := sv.Branch(from, m.Copy, false)
	// Rate-limit the listings. Allow twice the sender's limit, because the two nodes' rate-limit
	// intervals are not aligned.
	if b != nil && m.High == math.MaxUint64 && !countListing(e, b, 2*maxListings) {
		return
	}
	if m.Copy.OfRuns() {
		wanted.Prints = pl.runs.onOfferListing(e, b, m)
	} else {
		wanted.Prints = pl.onPointerListing(e, b, m)
	}
	full := pl.full.has(e, branchOf(from, sv.ID, m.Copy))
	if len(wanted.Prints) > 0 && !full {
		e.Send(from, wanted)
	}
	// The listed pointers that are here must stay even if the missing ones are never stored. A
	// tombstone without space is one of those, and it does not make the branch full.
	if until, ok := pl.servers.acceptToken(e, sv, m.Pulse, lease.MaxHashesUnsigned); ok && b != nil && b.Len() > 0 {
		pl.store.Branches.ExtendDeadline(b, until)
	}
	pl.flush(e)
}

// onPointerListing drops the pointers of b that are not listed, and returns the fingerprints that
// this node lacks.
func (pl *Placer) onPointerListing(e env.Env, b *pointers.Branch, m *wire.Listing) (wanted []byte) {
	have, listed := pl.indexes.current(b), wire.Prints(m.Prints)
	for _, fingerprint := range listed {
		if _, here := have.find(fingerprint); !here {
			wanted = wire.AppendPrint(wanted, fingerprint)
		}
	}
	for _, l := range have.unlisted(m.Low, m.High, listed) {
		pl.mover.drop(e, l)
	}
	have.keepAfterDrops()
	return wanted
}

// OnWanted sends the pointers and headers that a neighbor requests in response to a listing.
func (pl *Placer) OnWanted(e env.Env, from idspace.ID, m *wire.Wanted) {
	b := pl.branchTo(from, wire.BranchName{Server: wire.ServerRefTo(wire.ID(m.Server)), Copy: m.Copy})
	if b == nil || b.OpenListings == 0 {
		return // not a response to a listing
	}
	b.OpenListings--
	if b.Copy.OfRuns() {
		pl.offers.onWanted(b, wire.Prints(m.Prints))
		pl.flush(e)
		return
	}
	have := pl.indexes.listed(b)
	for _, fingerprint := range wire.Prints(m.Prints) {
		switch p, ok := have.find(fingerprint); {
		case !ok:
		case p.header != nil:
			pl.outbox.enqueueHeader(p.header, b)
		default:
			pl.outbox.enqueue(p.Placement)
		}
	}
	pl.flush(e)
}
