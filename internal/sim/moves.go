package sim

import (
	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// moves counts the pointers that deposits bring. The bytes of a deposit are divided equally among
// its pointers.
type moves struct {
	world *world.World
	sent  count
	again count // pointers that were on the branch already, or on their way to it
	first map[berth]cargo
	order []berth // in the order of their first deposits
}

// berth identifies a pointer on a branch.
type berth struct {
	way
	from, to idspace.ID
	copy     wire.Copy
}

// cargo is what it cost to store a pointer there for the first time.
type cargo struct {
	bytes float64
	fresh bool // the node had no pointer to that object of that server
}

func newMoves(w *world.World) *moves { return &moves{world: w, first: make(map[berth]cargo)} }

// add counts a deposit. It ignores withdrawals, and newer records that go back, because these store
// no pointers.
func (m *moves) add(from, to *world.Host, d *wire.Deposit, size int) {
	if d.Copy == wire.Copy_COPY_NEWER {
		return
	}
	ways, withdrawn := contents(d)
	if withdrawn {
		return
	}
	m.sent.messages++
	m.sent.bytes += uint64(size)
	share := float64(size) / float64(max(len(ways), 1))
	for _, w := range ways {
		m.lay(berth{w, from.ID(), to.ID(), d.Copy}, cargo{bytes: share, fresh: w.at(to) == nil})
	}
}

func (m *moves) lay(b berth, c cargo) {
	if _, known := m.first[b]; known || m.lies(b) {
		m.again.messages++
		m.again.bytes += uint64(c.bytes)
		return
	}
	m.first[b] = c
	m.order = append(m.order, b)
}

// lies reports whether a pointer is still where it was stored.
func (m *moves) lies(b berth) bool {
	p := b.at(m.world.Host(b.to))
	return p != nil && b.on(p) != nil
}

// at returns the pointer at a node, or nil if the node has none or is down.
func (w *way) at(h *world.Host) *pointers.Pointer {
	if h == nil || h.Down() {
		return nil
	}
	return h.Node().Pointers().Find(pointers.Key{GUID: w.guid, App: app}, w.server)
}

// on returns the branch b of a pointer, or nil if the pointer did not come along b.
func (b *berth) on(p *pointers.Pointer) *pointers.Branch {
	for _, l := range p.PlacementList() {
		if on := l.CurrentBranch(); !on.Out && on.Peer == b.from && on.Copy == b.copy && l.Salt == b.salt && l.Roots == b.roots {
			return on
		}
	}
	return nil
}

// contents lists the pointers in a deposit, and reports whether they are withdrawals.
func contents(d *wire.Deposit) (ways []way, withdrawn bool) {
	add := func(rec *wire.BatchRecord, guid idspace.ID, salt, roots int) {
		withdrawn = withdrawn || rec.Withdrawn
		ways = append(ways, way{guid, wire.ID(rec.Server), salt, roots})
	}
	for _, l := range d.Laid {
		rec, err := l.Pointer.Batch()
		if err != nil {
			continue // its receiver reports the error as well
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

// report says how many of the pointers are still where they were stored.
func (m *moves) report() *report.Reconciliation {
	out := &report.Reconciliation{
		Deposits: int(m.sent.messages), DepositBytes: float64(m.sent.bytes), Again: int(m.again.messages), AgainBytes: float64(m.again.bytes),
	}
	for _, b := range m.order {
		c := m.first[b]
		if !m.lies(b) {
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
