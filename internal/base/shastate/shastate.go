// Package shastate saves and restores the chaining value of SHA-256, so that a part of a file can
// be hashed without the bytes before it (docs/design/transfers.md#verification).
package shastate

import (
	"crypto/sha256"
	"encoding"
	"encoding/binary"
	"hash"
	"slices"
)

// magic precedes the chaining value in the encoding of package sha256.
const magic = "sha\x03"

// Of returns the chaining value of h, which must have read a multiple of sha256.BlockSize bytes.
func Of(h hash.Hash) [sha256.Size]byte {
	b, err := h.(encoding.BinaryMarshaler).MarshalBinary()
	if err != nil {
		panic(err) // SHA-256 never returns one.
	}
	return [sha256.Size]byte(b[len(magic):])
}

// Resume returns a hash that has the given chaining value after offset bytes. If offset is 0, state
// is ignored.
func Resume(state [sha256.Size]byte, offset int64) hash.Hash {
	h := sha256.New()
	if offset == 0 {
		return h
	}
	b := slices.Concat([]byte(magic), state[:], make([]byte, sha256.BlockSize))
	if err := h.(encoding.BinaryUnmarshaler).UnmarshalBinary(binary.BigEndian.AppendUint64(b, uint64(offset))); err != nil {
		panic(err) // The encoding is well formed.
	}
	return h
}
