package pointers

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Header is the newest known signed header of a batch, shared by all pointers of the batch. The
// server periodically re-signs the header, and a renewal sends only the header, not the objects
// (docs/protocol/README.md §4.7). Headers of single objects and of withdrawals are never renewed.
type Header struct {
	timed // entry in BatchTable.expiries; holds the record's expiry time

	Signed   *wire.SignedRecord
	Sequence Sequence // orders the objects' records; unchanged by renewals
	Version  Sequence // orders the batch's headers; increases with each renewal

	server *Server
	ttl    time.Duration // lifetime, counted from the time of signing
	name   wire.Sum      // hash that identifies the batch; zero if not renewable
	slices []*BatchSlice // slices with stored pointers; unordered, indexed by BatchSlice.inHeader
}

func newHeader(server *Server, signed *wire.SignedRecord, record *wire.BatchRecord) *Header {
	return &Header{
		Signed: signed, Sequence: SequenceOf(record), Version: VersionOf(record), server: server,
		ttl: time.Duration(record.TtlS) * time.Second, name: record.Name(),
	}
}

// Server returns the server that signed the header.
func (h *Header) Server() *Server { return h.server }

// Expires returns the time at which the header expires.
func (h *Header) Expires() mono.Time { return h.at }

// Age estimates the time since the header was signed. It is valid only for headers that are not
// renewable.
func (h *Header) Age(now mono.Time) time.Duration { return h.ttl - h.at.Sub(now) }

func (h *Header) renewable() bool { return h.name != (wire.Sum{}) }

// Fingerprint returns the hash that identifies the header when two nodes compare lists of their
// pointers. Renewing the header changes this fingerprint, but not those of the batch's pointers.
func (h *Header) Fingerprint() uint64 { return h.term().Hi }

// term returns the hash of h. It is added to the digest of every branch that has pointers of h's
// batch.
func (h *Header) term() wire.Sum {
	packed := binary.BigEndian.AppendUint64(make([]byte, 0, 32), h.name.Hi)
	packed = binary.BigEndian.AppendUint64(packed, h.name.Lo)
	packed = binary.BigEndian.AppendUint64(packed, h.Version.Generation)
	return wire.SumOf(binary.BigEndian.AppendUint64(packed, h.Version.Counter))
}

// termOf returns the hash of one pointer of h's batch, under the given salt. It is added to the
// digest of every branch that has the pointer.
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

// anyPointer returns an arbitrary stored pointer of h's batch.
func (h *Header) anyPointer() *Pointer {
	groups := h.slices[len(h.slices)-1].groups
	pointers := groups[len(groups)-1].pointers
	return pointers[len(pointers)-1]
}

// check verifies that h has pointers and, if it is renewable, is registered with its server.
func (h *Header) check() error {
	if len(h.slices) == 0 || (h.renewable() && h.server.headers[h.name] != h) {
		return fmt.Errorf("pointers: header %v with %d slices is empty or not registered", h.Sequence, len(h.slices))
	}
	return nil
}

// lastTerm caches the most recently computed hash of a pointer for a branch digest. A pointer that
// is received is usually forwarded next, and the outgoing branch needs the same hash.
type lastTerm struct {
	*Pointer
	header      *Header
	salt, roots int
	term        wire.Sum
}

// term returns the hash that p, under the given salt, adds to a branch digest. The result is cached
// in s.lastTerm.
func (s *Store) term(p *Pointer, salt, roots int) wire.Sum {
	if l := &s.lastTerm; l.Pointer != p || l.header != p.slice.header || l.salt != salt || l.roots != roots {
		*l = lastTerm{p, p.slice.header, salt, roots, p.term(salt, roots)}
	}
	return s.lastTerm.term
}

func (p *Pointer) term(salt, roots int) wire.Sum { return p.slice.header.termOf(p.Key(), salt, roots) }

// FingerprintForSalt returns the hash that identifies p, under the given salt, when two nodes
// compare lists of their pointers.
func (p *Pointer) FingerprintForSalt(salt, roots int) uint64 { return p.term(salt, roots).Hi }
