package pointers

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Header is the newest known signed header of a batch, shared by all pointers of the batch. The
// server periodically re-signs the header, and a renewal sends only the header, not the objects
// (docs/protocol.md §4.7). Headers of single objects and of withdrawals are never renewed.
type Header struct {
	timed // entry in Store.expiries, due when the record expires

	Signed   *wire.SignedRecord
	Sequence Sequence // sequence of the batch's objects; unchanged by renewals
	Version  Sequence // sequence of this header; increases with each renewal

	server *Server
	life   time.Duration // lifetime, counted from the time of signing
	name   wire.Sum      // the batch's name; zero if the header is not renewable
	slices []*BatchSlice // slices with stored pointers; unordered, indexed by BatchSlice.inHeader
}

func newHeader(server *Server, signed *wire.SignedRecord, record *wire.BatchRecord) *Header {
	return &Header{
		Signed: signed, Sequence: SequenceOf(record), Version: VersionOf(record), server: server,
		life: time.Duration(record.LifeS) * time.Second, name: record.Name(),
	}
}

// Server returns the server that signed the header.
func (h *Header) Server() *Server { return h.server }

// Expires returns the time at which the header expires.
func (h *Header) Expires() mono.Time { return h.at }

// Age estimates the time since the header was signed. It is valid only for headers that are not
// renewable.
func (h *Header) Age(now mono.Time) time.Duration { return h.life - h.at.Sub(now) }

func (h *Header) renewable() bool { return h.name != (wire.Sum{}) }

// Fingerprint identifies the header in listings. A renewal changes it, but not the fingerprints of
// the batch's pointers.
func (h *Header) Fingerprint() uint64 { return h.term().Hi }

// term returns the hash that h contributes to the digest of each branch with pointers of its batch.
func (h *Header) term() wire.Sum {
	packed := binary.BigEndian.AppendUint64(make([]byte, 0, 32), h.name.Hi)
	packed = binary.BigEndian.AppendUint64(packed, h.name.Lo)
	packed = binary.BigEndian.AppendUint64(packed, h.Version.Generation)
	return wire.SumOf(binary.BigEndian.AppendUint64(packed, h.Version.Counter))
}

// termOf returns the hash that a pointer of the batch, under the given salt, contributes to the
// digest of a branch.
func (h *Header) termOf(key Key, salt, roots int) wire.Sum {
	hi, lo := h.name.Hi, h.name.Lo
	if !h.renewable() {
		hi, lo = h.Sequence.Generation, h.Sequence.Counter
	}
	// The constant capacity keeps the buffer on the stack.
	packed := append(make([]byte, 0, 128), key.GUID[:]...)
	packed = binary.BigEndian.AppendUint64(packed, hi)
	packed = binary.BigEndian.AppendUint64(packed, lo)
	packed = append(packed, byte(salt), byte(roots))
	return wire.SumOf(append(packed, key.App...))
}

// RenewHeader replaces the record of h with a newer one that is valid until the given time. The
// cost is proportional to the server's number of branches, regardless of the size of the batch.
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
	s.expiries.set(h, max(h.at, until)) // a neighbor must not be able to shorten the lifetime
}

// findHeader sets d.header to the newest known header of the deposit's batch. If the deposit's own
// header is newer than the stored one, it renews the stored one.
func (s *Store) findHeader(d *Deposit, now mono.Time) {
	d.header = d.Server.headers[d.Slice.name]
	if d.header == nil && d.Slice.held > 0 {
		d.header = d.Slice.header
	}
	switch {
	case d.header == nil:
		d.header = newHeader(d.Server, d.Signed, d.Record)
	case VersionOf(d.Record).Above(d.header.Version):
		s.RenewHeader(d.header, d.Signed, d.Record, now.Add(d.LifeLeft))
	}
}

// anyPointer returns an arbitrary pointer under h.
func (h *Header) anyPointer() *Pointer {
	groups := h.slices[len(h.slices)-1].groups
	pointers := groups[len(groups)-1].pointers
	return pointers[len(pointers)-1]
}

// check verifies that h has pointers and, if it is renewable, is registered with its server.
func (h *Header) check() error {
	if len(h.slices) == 0 || h.renewable() && h.server.headers[h.name] != h {
		return fmt.Errorf("pointers: header %v with %d slices is empty or not registered", h.Sequence, len(h.slices))
	}
	return nil
}

// lastTerm caches the most recently computed digest term. A pointer that arrives on a path is
// usually forwarded on the same path, which needs the same term again.
type lastTerm struct {
	*Pointer
	header      *Header
	salt, roots int
	term        wire.Sum
}

// term returns the digest term of p under the given salt, using the cache s.lastTerm.
func (s *Store) term(p *Pointer, salt, roots int) wire.Sum {
	if l := &s.lastTerm; l.Pointer != p || l.header != p.slice.header || l.salt != salt || l.roots != roots {
		*l = lastTerm{p, p.slice.header, salt, roots, p.term(salt, roots)}
	}
	return s.lastTerm.term
}

func (p *Pointer) term(salt, roots int) wire.Sum { return p.slice.header.termOf(p.Key(), salt, roots) }

// FingerprintForSalt returns the fingerprint that identifies p, under the given salt, in listings.
func (p *Pointer) FingerprintForSalt(salt, roots int) uint64 { return p.term(salt, roots).Hi }
