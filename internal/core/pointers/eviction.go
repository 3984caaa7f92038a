package pointers

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// An object may have more servers than a node lists. Those that seem dead give way first: otherwise
// nobody would find an object whose listed servers have all died. Then the node keeps near servers,
// and servers that are far from each other, because those who ask may be anywhere. Of the listed
// pointers and the new one the nearer half stays, whatever the servers say about their coordinates.
// Of the other half the pointer goes whose server is closest to another server. Without known
// coordinates, the farthest goes.
//
// A neighbor that sends many servers of an object replaces only pointers that it sent itself, and
// those of neighbors that sent more.

// candidate is a pointer that may be given up; nil stands for the new one.
type candidate struct {
	*Pointer
	latency time.Duration
	located bool // the server has said where it is:
	at      wire.Point
}

func candidateOf(p *Pointer, latency time.Duration, coord wire.Coord) candidate {
	c := candidate{Pointer: p, latency: latency, located: coord.Known()}
	if c.located {
		c.at = coord.Point()
	}
	return c
}

// leastUseful is which of the live pointers of an object gives way to d; nil if d has to. This
// node's own pointer stays.
func (s *Store) leastUseful(live []*Pointer, d Deposit) (gives *Pointer) {
	mayGo := replaceable(live, d.From)
	all := make([]candidate, 0, len(live)+1)
	for _, p := range live {
		all = append(all, candidateOf(p, p.Latency, p.Server.Coord))
	}
	all = append(all, candidateOf(nil, max(d.Latency, 0), d.Server.Coord))
	slices.SortStableFunc(all, func(a, b candidate) int { return cmp.Compare(a.latency, b.latency) })
	closest := time.Duration(math.MaxInt64)
	for i := len(all) - 1; i >= len(all)/2; i-- {
		p := all[i].Pointer
		if apart := nearestOther(all, i); apart < closest && (p == nil || p.Server.ID != s.self && mayGo(p)) {
			gives, closest = p, apart
		}
	}
	return gives
}

// ofDeadServer is which of the pointers of an object gives way to one from a neighbor because its
// server seems dead; nil if none does. The farthest goes first.
func (s *Store) ofDeadServer(list []*Pointer, from idspace.ID) *Pointer {
	mayGo := replaceable(list, from)
	for _, p := range slices.Backward(list) {
		if p.State == Dead && p.Server.ID != s.self && mayGo(p) {
			return p
		}
	}
	return nil
}

// nearestOther is how far the server of all[i] is from the nearest other one, zero if this is not
// known.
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

// replaceable tells which pointers of an object may give way to one from a neighbor: those that
// the neighbor has sent itself, and those of which each sender has sent more pointers of the
// object.
func replaceable(live []*Pointer, from idspace.ID) func(*Pointer) bool {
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
		return least > sent[from] || own && least == sent[from]
	}
}
