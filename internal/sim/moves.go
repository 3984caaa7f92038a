package sim

import (
	"math"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// moves counts the pointers transferred by deposits. The bytes of a deposit are divided equally
// among its pointers.
type moves struct {
	world  *world.World
	counts report.Reconciliation // the deposits and the duplicates so far
	first  map[branchKey]transfer
	order  []branchKey // the keys of first, in insertion order
}

// branchKey identifies a pointer on the branch from one node to another.
type branchKey struct {
	pathKey
	from, to idspace.ID
	copy     wire.Copy
}

// transfer describes the first deposit of a pointer on a branch.
type transfer struct {
	bytes float64
	fresh bool // the receiver had no pointer for this object and server
}

func newMoves(w *world.World) *moves { return &moves{world: w, first: make(map[branchKey]transfer)} }

// add counts a deposit. It ignores withdrawals and COPY_NEWER replies, because neither places a new
// pointer.
func (m *moves) add(from, to *world.Host, d *wire.Deposit, size int) {
	if d.Copy == wire.Copy_COPY_NEWER {
		return
	}
	ways, withdrawn := contents(d)
	if withdrawn {
		return
	}
	m.counts.Deposits++
	m.counts.DepositBytes += float64(size)
	share := float64(size) / float64(max(len(ways), 1))
	for _, w := range ways {
		m.record(branchKey{w, from.ID(), to.ID(), d.Copy}, transfer{bytes: share, fresh: w.at(to) == nil})
	}
}

func (m *moves) record(b branchKey, c transfer) {
	if _, known := m.first[b]; known || m.stored(b) {
		m.counts.Again++
		m.counts.AgainBytes += math.Trunc(c.bytes)
		return
	}
	m.first[b] = c
	m.order = append(m.order, b)
}

// stored reports whether the receiver currently holds the pointer on branch b.
func (m *moves) stored(b branchKey) bool {
	p := b.at(m.world.Host(b.to))
	return p != nil && b.on(p) != nil
}

// at returns h's pointer for this object and server, or nil if h has none or is down.
func (w *pathKey) at(h *world.Host) *pointers.Pointer {
	if h == nil || h.Down() {
		return nil
	}
	return h.Node().Pointers().Find(pointers.Key{GUID: w.guid, App: app}, w.server)
}

// on returns the incoming branch of p that matches b, or nil if there is none.
func (b *branchKey) on(p *pointers.Pointer) *pointers.Branch {
	for l := range p.Placements() {
		if on := l.CurrentBranch(); !on.Out && on.Peer == b.from && on.Copy == b.copy && l.Salt == b.salt && l.Roots == b.roots {
			return on
		}
	}
	return nil
}

// contents lists the pointers in a deposit, and reports whether they are withdrawals.
func contents(d *wire.Deposit) (ways []pathKey, withdrawn bool) {
	add := func(rec *wire.BatchRecord, guid idspace.ID, salt, roots int) {
		withdrawn = withdrawn || rec.Withdrawn
		ways = append(ways, pathKey{guid, wire.ID(rec.Server), salt, roots})
	}
	for _, l := range d.Laid {
		rec, err := l.Pointer.Batch()
		if err != nil {
			continue // the receiving node reports this error
		}
		if one, err := pointers.OpenSingle(idspace.Hex, l.Pointer, rec, l.Under, l.Proof); err == nil {
			add(rec, one.Key().GUID, int(l.Salt), int(l.Roots))
		}
	}
	for _, part := range d.Parts {
		rec, err := part.Header.Batch()
		if err != nil || len(part.Lists) == 0 {
			continue
		}
		if opened, err := batch.Open(idspace.Hex, rec, part.Lists); err == nil {
			for leaf := range opened.Leaves() {
				add(rec, leaf.GUID, leaf.Salt, rec.Salts())
			}
		}
	}
	return ways, withdrawn
}

// report classifies the transferred pointers by whether they are still stored.
func (m *moves) report() *report.Reconciliation {
	out := new(m.counts)
	for _, b := range m.order {
		c := m.first[b]
		if !m.stored(b) {
			out.Passing++
			out.PassingBytes += c.bytes
			continue
		}
		out.Moved++
		out.MovedBytes += c.bytes
		if c.fresh {
			out.Fresh++
			out.FreshBytes += c.bytes
		}
	}
	if out.MovedBytes > 0 {
		out.BytesRatio = out.DepositBytes / out.MovedBytes
	}
	return out
}
