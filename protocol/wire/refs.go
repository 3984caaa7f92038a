package wire

import (
	"encoding/binary"
	"iter"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Ref is a short reference to a node, with an 8-byte prefix of its ID. The prefix suffices to
// recognize a known node, and to tell where an unknown node belongs in the routing tables. Two IDs
// share a prefix with probability 2^-64; their full records then tell them apart.
type Ref struct {
	Prefix     [refPrefix]byte // first bytes of the ID
	Generation uint16          // low bits of the node's generation, compared for equality only
}

const (
	refPrefix = 8
	// RefSize is the encoded size of a Ref in bytes.
	RefSize = refPrefix + 2
)

// RefTo returns the short reference to a node.
func RefTo(id idspace.ID, generation uint64) Ref {
	return Ref{Prefix: [refPrefix]byte(id[:refPrefix]), Generation: uint16(generation)}
}

// Matches reports whether id begins with r's prefix.
func (r Ref) Matches(id idspace.ID) bool { return r.Prefix == [refPrefix]byte(id[:refPrefix]) }

// Guess returns an approximate ID: r's prefix padded with zeros. It suffices to tell where the node
// belongs in the routing tables.
func (r Ref) Guess() (id idspace.ID) {
	copy(id[:], r.Prefix[:])
	return id
}

// AppendRef appends the 10-byte encoding of r to dst.
func AppendRef(dst []byte, r Ref) []byte {
	dst = append(dst, r.Prefix[:]...)
	return binary.BigEndian.AppendUint16(dst, r.Generation)
}

// CountRefs returns the number of short references in packed.
func CountRefs(packed []byte) int { return len(packed) / RefSize }

// Refs iterates over the packed short references of a validated message, with their indexes.
func Refs(packed []byte) iter.Seq2[int, Ref] {
	return func(yield func(int, Ref) bool) {
		for i := range CountRefs(packed) {
			b := packed[i*RefSize:]
			if !yield(i, Ref{[refPrefix]byte(b), binary.BigEndian.Uint16(b[refPrefix:])}) {
				return
			}
		}
	}
}

// Digest returns an order-independent checksum of packed short references: the sum of their FNV-1a
// hashes. It never returns 0 (docs/protocol/membership.md §5.5).
func Digest(packed []byte) uint32 {
	sum := uint32(0)
	for ; len(packed) >= RefSize; packed = packed[RefSize:] {
		h := uint32(2166136261)
		for _, b := range packed[:RefSize] {
			h = (h ^ uint32(b)) * 16777619
		}
		sum += h
	}
	return max(sum, 1)
}

// Whole reports whether m carries the full list of nodes, rather than only its digest.
func (m *LeafSet) Whole() bool { return m.Digest == 0 || m.Digest == Digest(m.Refs) }

// Whole reports whether m carries the full list of nodes, rather than only its digest.
func (m *Row) Whole() bool { return m.Digest == 0 || m.Digest == Digest(m.Refs) }

// ID converts a validated 20-byte field to an ID.
func ID(b []byte) idspace.ID { return idspace.ID(b) }

// IDs decodes a field of packed IDs, such as a path.
func IDs(packed []byte) []idspace.ID {
	ids := make([]idspace.ID, 0, len(packed)/idspace.Size)
	for ; len(packed) >= idspace.Size; packed = packed[idspace.Size:] {
		ids = append(ids, idspace.ID(packed[:idspace.Size]))
	}
	return ids
}

// PackIDs is the inverse of IDs.
func PackIDs(ids []idspace.ID) (packed []byte) {
	for _, id := range ids {
		packed = append(packed, id[:]...)
	}
	return packed
}
