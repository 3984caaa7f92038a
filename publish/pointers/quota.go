package pointers

import (
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// quota accounts for the capacity that pointers, servers and runs use, and decides whether more fit
// within the limits.
type quota struct {
	tally
	limits         Limits
	tombstoneLimit load
	counts         Counts
}

func newQuota(self idspace.ID, limits Limits) quota {
	return quota{tally: newTally(self), limits: limits.WithDefaults(), tombstoneLimit: limits.forTombstones()}
}

// Counts holds the cumulative event counters of a Store.
type Counts struct {
	Refused        uint64                            // deposits refused because of a limit
	RefusedByLimit [wire.Limit_LIMIT_PEER + 1]uint64 // Refused, broken down by limit
	Evicted        uint64                            // pointers evicted to make space for another server's
	Expired        uint64
}

// free returns the capacity that remains for other servers' pointers.
func (q *quota) free() load { return q.limits.total().plus(q.limited(), -1) }

// fits reports whether the pointers of sv from a neighbor may grow by needed while free remains. If
// ok is false, limit is the reason.
func (q *quota) fits(sv *Server, from idspace.ID, needed, free load) (limit wire.Limit, ok bool) {
	switch used := sv.used().plus(needed, 1); {
	case needed.pointers > free.pointers || needed.places > free.places:
		return wire.Limit_LIMIT_NODE, false
	case !needed.within(free):
		return wire.Limit_LIMIT_BYTES, false
	case used.pointers > q.limits.PerServer || used.memory/memoryShare > free.memory:
		return wire.Limit_LIMIT_SERVER, false
	}
	return wire.Limit_LIMIT_PEER, q.peers[from].plus(needed, 1).withinShare(free)
}

// admitsExisting reports whether the limits allow d to update the stored pointer p and to add it to
// the sender's branch. If ok is false, limit is the reason.
func (q *quota) admitsExisting(p *Pointer, d Deposit) (limit wire.Limit, ok bool) {
	if d.Server.ID == q.self {
		return 0, true
	}
	otherSalts := 0 // other salts under which p is already on this branch
	for l := range p.incoming() {
		if l.branch.Peer != d.From || l.branch.Copy != d.Copy {
			continue
		}
		if l.Salt == d.Salt && l.Roots == d.Roots {
			return wire.Limit_LIMIT_BYTES, q.hasBytesFor(p, d)
		}
		otherSalts++
	}
	places := q.limits.total().places
	switch {
	case otherSalts >= wire.MaxRoots:
		return wire.Limit_LIMIT_PEER, false
	case d.Record.Withdrawn:
		return wire.Limit_LIMIT_NODE, q.tombstones.places < places
	case q.reserve.fits(d):
		return 0, true
	case q.free().places <= 0:
		return wire.Limit_LIMIT_NODE, false
	case !placeLoad.within(q.free()):
		return wire.Limit_LIMIT_BYTES, false
	case q.peers[d.From].places >= q.free().places || q.peers[d.From].memory/memoryShare > q.free().memory:
		return wire.Limit_LIMIT_PEER, false
	}
	return wire.Limit_LIMIT_BYTES, q.hasBytesFor(p, d)
}

// hasBytesFor reports whether the limits on bytes and memory allow d to replace the record of p
// with a newer one, or to add a proof to p.
func (q *quota) hasBytesFor(p *Pointer, d Deposit) bool {
	more := d.Slice.entryLoad()
	switch {
	case d.header.Sequence.Above(p.Sequence()):
		more = more.plus(pointerLoad, 1).plus(p.recordLoad(), -1)
	case !p.lacksProof(d):
		return true
	}
	exempt := d.Server.ID == q.self || d.Record.Withdrawn
	if exempt || q.reserve.hasSpace(d, more.plus(placeLoad, 1)) {
		return true
	}
	free := q.free()
	return more.bytes <= free.bytes && more.memory+placeLoad.memory <= free.memory
}

// refuse counts a deposit that was refused because of limit, and returns its Result.
func (q *quota) refuse(limit wire.Limit) Result {
	q.counts.Refused++
	q.counts.RefusedByLimit[limit]++
	return Result{Kind: Full, Limit: limit}
}

// count updates the tally and the server's counters for p. times is 1 to add p and -1 to
// subtract it.
func (q *quota) count(p *Pointer, times int) {
	used := q.pointer(p, times)
	p.Server.held += times
	if p.State == Withdrawn {
		p.Server.tombstones += times
	} else {
		p.Server.memory += times * used.memory
	}
}

// countNew updates the capacity accounting after PutMany has stored pointers from d. added is the
// capacity that they use.
func (q *quota) countNew(d Deposit, added load) {
	q.bytes += added.bytes
	d.Server.held += added.pointers
	d.Server.memory += added.memory
	if d.Server.ID != q.self {
		q.others = q.others.plus(added, 1)
		q.peers.add(d.From, added, 1)
	}
}
