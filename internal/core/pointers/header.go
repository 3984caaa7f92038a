package pointers

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Header is the newest signed header of a batch that this node knows; all pointers of the batch
// share it. The server signs it anew from time to time, and then only the header travels
// (docs/protocol.md §4.7). The header of a batch of one, or of objects that were withdrawn, is
// never renewed.
type Header struct {
	timed // in Store.expiries: when the record runs out

	Signed   *wire.SignedRecord
	Sequence Sequence // of its objects
	Version  Sequence // of the header itself

	server *Server
	life   time.Duration // how long it lasts from when it was signed
	name   wire.Sum      // of the batch; zero if the header is never renewed
	slices []*BatchSlice // those of which pointers are held, in no order; BatchSlice.inHeader is the index
}

func newHeader(server *Server, signed *wire.SignedRecord, record *wire.BatchRecord) *Header {
	return &Header{
		Signed: signed, Sequence: SequenceOf(record), Version: VersionOf(record), server: server,
		life: time.Duration(record.LifeS) * time.Second, name: record.Name(),
	}
}

// Server is the server that signed the header.
func (h *Header) Server() *Server { return h.server }

// Expires is when the header runs out.
func (h *Header) Expires() mono.Time { return h.at }

// Age is how long ago a header that is never renewed was signed, as far as is known.
func (h *Header) Age(now mono.Time) time.Duration { return h.life - h.at.Sub(now) }

func (h *Header) renewable() bool { return h.name != (wire.Sum{}) }

// Print stands for the header in listings. It changes when the header is renewed; the prints of
// the pointers do not.
func (h *Header) Print() uint64 { return h.term().Hi }

// term is what the header adds to the digest of each branch on which a pointer of the batch is.
func (h *Header) term() wire.Sum {
	packed := binary.BigEndian.AppendUint64(make([]byte, 0, 32), h.name.Hi)
	packed = binary.BigEndian.AppendUint64(packed, h.name.Lo)
	packed = binary.BigEndian.AppendUint64(packed, h.Version.Generation)
	return wire.SumOf(binary.BigEndian.AppendUint64(packed, h.Version.Counter))
}

// termOf is what a pointer of the batch adds to the digest of a branch, under a salt.
func (h *Header) termOf(key Key, salt, roots int) wire.Sum {
	hi, lo := h.name.Hi, h.name.Lo
	if !h.renewable() {
		hi, lo = h.Sequence.Generation, h.Sequence.Counter
	}
	packed := append(make([]byte, 0, 128), key.GUID[:]...) // with a constant size it stays on the stack
	packed = binary.BigEndian.AppendUint64(packed, hi)
	packed = binary.BigEndian.AppendUint64(packed, lo)
	packed = append(packed, byte(salt), byte(roots))
	return wire.SumOf(append(packed, key.App...))
}

// RenewHeader replaces the header of a batch by one that its server has signed since, and that
// lasts until the given time. It costs as much as the server has branches, however large the
// batch is.
func (s *Store) RenewHeader(h *Header, signed *wire.SignedRecord, record *wire.BatchRecord, until mono.Time) {
	s.changes++
	before := h.term()
	h.Signed, h.Version = signed, VersionOf(record)
	after := h.term()
	for _, b := range h.server.branches {
		if b.Has(h) {
			b.changeDigest(b.sum.Minus(before).Plus(after))
		}
	}
	s.expiries.set(h, max(h.at, until)) // no neighbor can make it shorter
}

// findHeader gives a deposit the newest header of its batch that is known, which may be its own.
func (s *Store) findHeader(d *Deposit, now mono.Time) {
	if d.header = d.Server.headers[d.Slice.name]; d.header == nil && d.Slice.held > 0 {
		d.header = d.Slice.header
	}
	switch {
	case d.header == nil:
		d.header = newHeader(d.Server, d.Signed, d.Record)
	case VersionOf(d.Record).Above(d.header.Version):
		s.RenewHeader(d.header, d.Signed, d.Record, now.Add(d.LifeLeft))
	}
}

// anyPointer is one of the header's pointers.
func (h *Header) anyPointer() *Pointer {
	groups := h.slices[len(h.slices)-1].groups
	pointers := groups[len(groups)-1].pointers
	return pointers[len(pointers)-1]
}

// check verifies that a header has pointers, and that its server knows it.
func (h *Header) check() error {
	if len(h.slices) == 0 || h.renewable() && h.server.headers[h.name] != h {
		return fmt.Errorf("pointers: header %v of %d slices is not known", h.Sequence, len(h.slices))
	}
	return nil
}

// lastTerm is the digest term that was computed last. A pointer that comes along a path mostly
// goes on along the same path, with the same term.
type lastTerm struct {
	*Pointer
	header      *Header
	salt, roots int
	term        wire.Sum
}

// term is what a pointer adds to the digest of a branch, under a salt.
func (s *Store) term(p *Pointer, salt, roots int) wire.Sum {
	if l := &s.lastTerm; l.Pointer != p || l.header != p.slice.header || l.salt != salt || l.roots != roots {
		*l = lastTerm{p, p.slice.header, salt, roots, p.term(salt, roots)}
	}
	return s.lastTerm.term
}

func (p *Pointer) term(salt, roots int) wire.Sum { return p.slice.header.termOf(p.Key(), salt, roots) }

// PrintUnder stands in listings for the pointer under a salt.
func (p *Pointer) PrintUnder(salt, roots int) uint64 { return p.term(salt, roots).Hi }
