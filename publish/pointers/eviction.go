package pointers

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// An object may have more servers than Limits.PerObject allows, so a new pointer may evict another.
// Pointers to dead servers are evicted first, so that they cannot crowd out all live ones. Among
// live servers, the policy keeps those near this node. It also keeps servers that are far from each
// other, because requesters may be anywhere:
//   - The stored pointers and the new one are sorted by latency. The nearer half is always kept,
//     whatever network coordinates the servers claim.
//   - In the farther half, the pointer whose server is closest to another server is evicted. If
//     coordinates are unknown, the farthest is evicted.
//
// To resist flooding, a neighbor's new pointer can evict only pointers from the same neighbor, or
// from neighbors that have sent more pointers for the object than it has.
//
// Nothing is evicted from a run for this limit, which only shortens the replies.

// candidate is a pointer that is considered for eviction. A nil Pointer stands for the new deposit.
type candidate struct {
	*Pointer
	latency time.Duration
	located bool // whether the field at holds the server's network coordinates
	at      wire.Point
}

func candidateOf(p *Pointer, latency time.Duration, coord wire.Coord) candidate {
	c := candidate{Pointer: p, latency: latency, located: coord.Known()}
	if c.located {
		c.at = coord.Point()
	}
	return c
}

// leastUseful selects the live pointer of an object to evict in favor of d. It returns nil if d
// should be refused instead. This node's own pointer is never evicted.
func (s *Store) leastUseful(live []*Pointer, d Deposit) (victim *Pointer) {
	evictable := evictableBy(live, d.From)
	mayLose := func(p *Pointer) bool { return p == nil || (p.Server.ID != s.self && evictable(p)) }
	all := make([]candidate, 0, len(live)+1)
	for _, p := range live {
		all = append(all, candidateOf(p, p.Latency, p.Server.Coord))
	}
	all = append(all, candidateOf(nil, max(d.Latency, 0), d.Server.Coord))
	slices.SortStableFunc(all, func(a, b candidate) int { return cmp.Compare(a.latency, b.latency) })
	closest := time.Duration(math.MaxInt64)
	for i := len(all) - 1; i >= len(all)/2; i-- {
		p := all[i].Pointer
		if distance := nearestOther(all, i); distance < closest && mayLose(p) {
			victim, closest = p, distance
		}
	}
	return victim
}

// deadVictim selects a pointer to a dead server, to be evicted in favor of a new pointer sent by
// from. It prefers the farthest server, and returns nil if from may evict none.
func (s *Store) deadVictim(list []*Pointer, from idspace.ID) *Pointer {
	evictable := evictableBy(list, from)
	for _, p := range slices.Backward(list) {
		if p.State == Dead && p.Server.ID != s.self && evictable(p) {
			return p
		}
	}
	return nil
}

// nearestOther returns the distance, in network coordinates, from the server of all[i] to the
// nearest other server in all. It returns zero if the coordinates of all[i] are unknown.
func nearestOther(all []candidate, i int) time.Duration {
	if !all[i].located {
		return 0
	}
	least := time.Duration(math.MaxInt64)
	for j, o := range all {
		if j != i && o.located {
			least = min(least, all[i].at.Distance(o.at))
		}
	}
	return least
}

// evictableBy returns a function that reports whether a new pointer sent by from may evict p, one
// of an object's pointers in live. It counts how many of those pointers each neighbor has sent. p
// may be evicted if each of its senders has a higher count than from. An equal count is enough if
// from is itself a sender of p.
func evictableBy(live []*Pointer, from idspace.ID) func(*Pointer) bool {
	sent := make(map[idspace.ID]int)
	for _, p := range live {
		for _, peer := range p.senders() {
			sent[peer]++
		}
	}
	return func(p *Pointer) bool {
		least, own := math.MaxInt, false
		for _, peer := range p.senders() {
			least, own = min(least, sent[peer]), own || peer == from
		}
		return least > sent[from] || (own && least == sent[from])
	}
}
