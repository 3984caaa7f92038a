package placement

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// bundle is the pointers of one server that one neighbor is sent together. Those of one batch
// travel as a part: with one header, and one proof for many.
type bundle struct {
	server  *pointers.Server
	copy    wire.Copy
	singles []item
	parts   []*part
	headers []*pointers.Header // they are sent even if no part has them
}

// item is a pointer in a bundle, under one salt.
type item struct {
	path
	send  *pendingSend         // nil: the pointer goes back to the sender of an older one
	slice *pointers.BatchSlice // of the batch; not used of singles
	at    int32                // the place in slice
}

// part is pointers of one batch, by salt. Those under one salt are of one slice.
type part struct {
	header *pointers.Header
	salts  [][]item
}

// add puts a pointer into b, under one salt.
func (b *bundle) add(x *pendingSend, on path) {
	slice, at := on.p.SliceUnder(on.salt)
	i := item{on, x, slice, at}
	if x == nil || slice == nil || slice.Roots != on.roots {
		b.singles = append(b.singles, i)
		return
	}
	items := &b.partFor(slice, on.p.Header()).salts[slice.Salt()]
	*items = append(*items, i)
}

// partFor returns the part that has pointers of a slice, or else one with its header that has
// nothing under its salt yet.
func (b *bundle) partFor(slice *pointers.BatchSlice, header *pointers.Header) *part {
	var free *part
	for _, p := range b.parts {
		if len(p.salts) != slice.Roots {
			continue // of another batch
		}
		items := p.salts[slice.Salt()]
		if len(items) > 0 && items[0].slice == slice {
			return p
		}
		if len(items) == 0 && p.header == header {
			free = p
		}
	}
	if free == nil {
		free = &part{header, make([][]item, slice.Roots)}
		b.parts = append(b.parts, free)
	}
	return free
}

const (
	// maxDeposit is how many bytes of pointers go into one message, without the last of them.
	maxDeposit = wire.MaxFrame / 4
	// maxPart is how many bytes a part of several pointers may take. Pointers that are scattered
	// over a large slice need many hashes as proof.
	maxPart = wire.MaxFrame / 2
)

// sendBundle sends a bundle in as many messages as it needs, and asks for the acknowledgements
// that are waited for.
func (pl *Placer) sendBundle(e env.Env, to idspace.ID, b *bundle) {
	var m *wire.Deposit
	var sends []*pendingSend
	size := 0
	makeRoom := func(bytes int) {
		full := m != nil && (size >= maxDeposit || len(m.Laid) == wire.MaxLaid || len(m.Parts) == wire.MaxParts)
		if full {
			pl.sendDeposit(e, to, m, sends)
		}
		if full || m == nil {
			m, sends, size = pl.shortDeposit(e, b.server, b.copy, b.server.Branch(to, b.copy, true)), nil, 0
		}
		size += bytes
	}
	for _, i := range b.singles {
		one := pl.packSingle(e, i)
		makeRoom(len(one.Pointer.Payload) + len(one.Proof) + 256)
		if m.Laid = append(m.Laid, one); i.send != nil {
			sends = append(sends, i.send)
		}
	}
	for _, p := range b.withHeaders() {
		for piece, packed := range pl.pieces(e, p) {
			makeRoom(sizeOf(packed))
			m.Parts = append(m.Parts, packed)
			for _, i := range slices.Concat(piece.salts...) {
				sends = append(sends, i.send)
			}
		}
	}
	if m != nil {
		pl.sendDeposit(e, to, m, sends)
	}
}

func (pl *Placer) sendDeposit(e env.Env, to idspace.ID, m *wire.Deposit, sends []*pendingSend) {
	pl.requestAck(e, to, m, sends)
	e.Send(to, m)
}

// withHeaders lists the parts of b, and an empty one for each header that no other part has.
func (b *bundle) withHeaders() []*part {
	parts := b.parts
	for _, h := range b.headers {
		if !slices.ContainsFunc(b.parts, func(p *part) bool { return p.header == h }) {
			parts = append(parts, &part{header: h})
		}
	}
	return parts
}

func sizeOf(packed *wire.BatchPart) int {
	size := len(packed.Header.Payload) + 256
	for _, list := range packed.Lists {
		size += len(list)
	}
	return size
}

// pieces packs a part, in several pieces if it is too large.
func (pl *Placer) pieces(e env.Env, p *part) iter.Seq2[*part, *wire.BatchPart] {
	return func(yield func(*part, *wire.BatchPart) bool) {
		packed, halves := pl.packPart(e, p), p.halves()
		if sizeOf(packed) <= maxPart || halves == nil {
			yield(p, packed)
			return
		}
		for _, half := range halves {
			for piece, packed := range pl.pieces(e, half) {
				if !yield(piece, packed) {
					return
				}
			}
		}
	}
}

// halves splits a part in two; nil if it has less than two pointers.
func (p *part) halves() []*part {
	all := 0
	for _, items := range p.salts {
		all += len(items)
	}
	if all < 2 {
		return nil
	}
	left := all / 2
	first, rest := &part{p.header, make([][]item, len(p.salts))}, &part{p.header, make([][]item, len(p.salts))}
	for salt, items := range p.salts {
		n := min(left, len(items))
		left -= n
		first.salts[salt], rest.salts[salt] = items[:n], items[n:]
	}
	return []*part{first, rest}
}

func (pl *Placer) packSingle(e env.Env, i item) *wire.Laid {
	proof, under := i.p.Proof()
	return &wire.Laid{
		Pointer: i.p.Record(), Salt: uint32(i.salt), Roots: uint32(i.roots), LeftS: pl.secondsUntil(e, i.p.Expires()),
		LatencyUs: uint64(pl.latencyTo(i.p).Microseconds()), Proof: proof, Under: uint32(under),
	}
}

// packPart packs pointers of a batch. It states one remaining life for all, the shortest, and one
// latency to the server, the mean.
func (pl *Placer) packPart(e env.Env, p *part) *wire.BatchPart {
	packed := &wire.BatchPart{Header: p.header.Signed, LeftS: pl.secondsUntil(e, p.header.Expires())}
	if p.salts == nil {
		return packed
	}
	packed.Lists, packed.LeftS = make([][]byte, len(p.salts)), ^uint32(0)
	n, latency := 0, time.Duration(0)
	for salt, items := range p.salts {
		if len(items) == 0 {
			continue
		}
		slices.SortFunc(items, func(a, b item) int { return cmp.Compare(a.at, b.at) })
		places := make([]int32, len(items))
		for j, i := range items {
			places[j] = i.at
			latency += pl.latencyTo(i.p)
			packed.LeftS = min(packed.LeftS, pl.secondsUntil(e, i.p.Expires()))
		}
		n += len(items)
		packed.Lists[salt] = items[0].slice.Prove(places)
	}
	packed.LatencyUs = uint64((latency / time.Duration(n)).Microseconds())
	return packed
}

// shortDeposit is an empty deposit along a branch. It leaves out what the peer is known to have of
// the server. Without a branch it has everything.
func (pl *Placer) shortDeposit(e env.Env, sv *pointers.Server, copy wire.Copy, on *pointers.Branch) *wire.Deposit {
	m := pl.fullDeposit(e, sv, copy)
	if on == nil {
		return m
	}
	on.Sent = pointers.Introduction{Record: sv.Record, Doors: string(m.Pulse.Doors)}
	if on.Sent.Record == on.Known.Record {
		ref := wire.ServerRefTo(sv.ID)
		m.Server, m.Ref = nil, ref[:]
	}
	if on.Sent.Doors == on.Known.Doors {
		m.Pulse.Doors = nil
	}
	return m
}

// fullDeposit is an empty deposit with the record and the newest token of its server.
func (pl *Placer) fullDeposit(e env.Env, sv *pointers.Server, copy wire.Copy) *wire.Deposit {
	return &wire.Deposit{Server: sv.Record, Copy: copy, Pulse: pl.pulseOf(e, sv)}
}

// sendRecord sends the record of a server to all neighbors that hold its pointers from here,
// except one.
func (pl *Placer) sendRecord(e env.Env, sv *pointers.Server, except idspace.ID) {
	for _, b := range oneBranchPerPeer(sv, func(b *pointers.Branch) bool { return b.Peer != except }) {
		e.Send(b.Peer, pl.fullDeposit(e, sv, wire.Copy_COPY_PATH))
	}
}
