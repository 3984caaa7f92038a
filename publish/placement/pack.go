package placement

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// bundle collects the pointers of one server that are sent to one neighbor together. Pointers of
// the same batch are grouped into a part, which shares one header and one proof.
type bundle struct {
	server  *pointers.Server
	copy    wire.Copy
	singles []item
	parts   []*part
	headers []*pointers.Header // renewed headers, sent even if no part uses them
}

// item is one pointer in a bundle, under one salt.
type item struct {
	path
	send  *pendingSend         // nil for a newer record that is returned to the sender
	slice *pointers.BatchSlice // the batch slice with the pointer's proof; unused for singles
	index int32                // the pointer's index in slice
}

// part holds the pointers of one batch in a bundle, indexed by salt. All pointers under one salt
// come from the same pointers.BatchSlice, so that one proof covers them.
type part struct {
	header *pointers.Header
	salts  [][]item
}

// add adds a pointer, under the salt of its path, to the bundle.
func (b *bundle) add(x *pendingSend, on path) {
	slice, at := on.p.SliceForSalt(on.salt)
	i := item{on, x, slice, at}
	if x == nil || slice == nil || slice.Roots != on.roots {
		b.singles = append(b.singles, i)
		return
	}
	items := &b.partFor(slice, on.p.Header()).salts[slice.Salt()]
	*items = append(*items, i)
}

// partFor returns the part of b to which a pointer from slice must be added. It prefers the part
// that already has pointers from slice. Its second choice is a part of the same batch with no
// pointers under the slice's salt. Otherwise it creates a part.
func (b *bundle) partFor(slice *pointers.BatchSlice, header *pointers.Header) *part {
	var free *part
	for _, p := range b.parts {
		if len(p.salts) != slice.Roots {
			continue // the part belongs to another batch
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
	// maxDeposit is the size in bytes at which a Deposit message is sent and a new one begun. The last
	// pointer or batch part added may take the message over this size.
	maxDeposit = wire.MaxFrame / 4
	// maxPart is the maximum encoded size in bytes of a batch part with several pointers. A part can
	// get large because pointers that are scattered over a big batch need many proof hashes.
	maxPart = wire.MaxFrame / 2
)

// sendBundle sends b in as many Deposit messages as necessary, and requests acknowledgements for
// the pointers that need them.
func (ob *outbox) sendBundle(e env.Env, to idspace.ID, b *bundle) {
	var m *wire.Deposit
	var sends []*pendingSend
	size := 0
	reserve := func(bytes int) {
		full := m != nil && (size >= maxDeposit || len(m.Laid) == wire.MaxLaid || len(m.Parts) == wire.MaxParts)
		if full {
			ob.sendDeposit(e, to, m, sends)
		}
		if full || m == nil {
			m, sends, size = ob.leases.shortDeposit(e, b.server, b.copy, b.server.Branch(to, b.copy, true)), nil, 0
		}
		size += bytes
	}
	for _, i := range b.singles {
		one := ob.packSingle(e, i)
		reserve(len(one.Pointer.Payload) + len(one.Proof) + 256)
		m.Laid = append(m.Laid, one)
		if i.send != nil {
			sends = append(sends, i.send)
		}
	}
	for _, p := range b.withHeaders() {
		for piece, packed := range ob.packPieces(e, p) {
			reserve(sizeOf(packed))
			m.Parts = append(m.Parts, packed)
			for _, i := range slices.Concat(piece.salts...) {
				sends = append(sends, i.send)
			}
		}
	}
	if m != nil {
		ob.sendDeposit(e, to, m, sends)
	}
}

func (ob *outbox) sendDeposit(e env.Env, to idspace.ID, m *wire.Deposit, sends []*pendingSend) {
	ob.acks.requestAck(e, to, m, sends)
	e.Send(to, m)
}

// withHeaders returns the parts of b, plus a header-only part for each renewed header that is not
// already in one of them.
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

// packPieces encodes p, halving it recursively until each piece fits in maxPart. It yields each
// piece with its encoding.
func (ob *outbox) packPieces(e env.Env, p *part) iter.Seq2[*part, *wire.BatchPart] {
	return func(yield func(*part, *wire.BatchPart) bool) {
		packed, halves := ob.packPart(e, p), p.halves()
		if sizeOf(packed) <= maxPart || halves == nil {
			yield(p, packed)
			return
		}
		for _, half := range halves {
			for piece, packed := range ob.packPieces(e, half) {
				if !yield(piece, packed) {
					return
				}
			}
		}
	}
}

// halves splits p into two parts of about equal size. It returns nil if p has fewer than two
// pointers.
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

func (ob *outbox) packSingle(e env.Env, i item) *wire.Laid {
	proof, under := i.p.Proof()
	return &wire.Laid{
		Pointer: i.p.Record(), Salt: uint32(i.salt), Roots: uint32(i.roots), LeftS: secondsUntil(e, i.p.Expires()),
		LatencyUs: uint64(ob.latencyTo(i.p).Microseconds()), Proof: proof, Under: uint32(under),
	}
}

// packPart encodes p. The wire format has one TTL and one latency per part, so packPart uses the
// shortest remaining TTL and the mean latency of the pointers.
func (ob *outbox) packPart(e env.Env, p *part) *wire.BatchPart {
	packed := &wire.BatchPart{Header: p.header.Signed, LeftS: secondsUntil(e, p.header.Expires())}
	if p.salts == nil {
		return packed
	}
	packed.Lists, packed.LeftS = make([][]byte, len(p.salts)), ^uint32(0)
	n, latency := 0, time.Duration(0)
	for salt, items := range p.salts {
		if len(items) == 0 {
			continue
		}
		slices.SortFunc(items, func(a, b item) int { return cmp.Compare(a.index, b.index) })
		indexes := make([]int32, len(items))
		for j, i := range items {
			indexes[j] = i.index
			latency += ob.latencyTo(i.p)
			packed.LeftS = min(packed.LeftS, secondsUntil(e, i.p.Expires()))
		}
		n += len(items)
		packed.Lists[salt] = items[0].slice.Prove(indexes)
	}
	packed.LatencyUs = uint64((latency / time.Duration(n)).Microseconds())
	return packed
}

// latencyTo returns the estimated latency from this node to the server of p.
func (ob *outbox) latencyTo(p *pointers.Pointer) time.Duration {
	if p.Server.ID == ob.self {
		return 0
	}
	if rtt, ok := ob.links.RTT(p.Server.ID); ok {
		return rtt
	}
	return p.Latency
}

func secondsUntil(e env.Env, until mono.Time) uint32 {
	return uint32(max(until.Sub(e.Now())/time.Second, 0))
}
