// Package idspace defines identifiers, their digits and the distances between them (JSAC §III-A).
//
// An ID is 160 bits wide. A Space defines how these bits are split into Digits. The overlay uses
// Hex (40 digits of radix 16); tests also use radix 4, and 8-bit IDs whose unused low bits are
// zero.
//
// Index is a hash table of Keyed values that uses less memory than a Go map. Regions maps ID
// prefixes to values.
package idspace

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/bits"
)

// Size is the length of an ID in bytes.
const Size = 20

// ID is the 160-bit identifier of a node or an object, most significant bit first.
type ID [Size]byte

// Hash returns the ID of b: the first 160 bits of its SHA-256.
func Hash(b []byte) ID {
	sum := sha256.Sum256(b)
	return ID(sum[:Size])
}

// FromBytes converts b, which must have exactly Size bytes, to an ID.
func FromBytes(b []byte) (ID, error) {
	if len(b) != Size {
		return ID{}, fmt.Errorf("identifier of %d bytes, want %d", len(b), Size)
	}
	return ID(b), nil
}

// Parse parses an ID written as 40 hex digits.
func Parse(s string) (ID, error) {
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != Size {
		return ID{}, fmt.Errorf("identifier %.200q: want %d hex digits", s, 2*Size)
	}
	return ID(b), nil
}

// String returns all 40 hex digits.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

// Short returns the first 8 hex digits, which is enough to distinguish nodes in a trace.
func (id ID) Short() string { return hex.EncodeToString(id[:4]) }

// MarshalText encodes the ID as hex digits, for JSON and configuration files.
func (id ID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText decodes the format of MarshalText.
func (id *ID) UnmarshalText(b []byte) (err error) {
	*id, err = Parse(string(b))
	return err
}

// IsZero reports whether id is the all-zero ID, which stands for "no ID".
func (id ID) IsZero() bool { return id == ID{} }

// Compare compares two IDs as unsigned 160-bit integers.
func Compare(a, b ID) int { return bytes.Compare(a[:], b[:]) }

// Clockwise returns the clockwise distance from a to b on the ring, (b − a) mod 2^160. Distances
// can be compared with Compare.
func Clockwise(a, b ID) ID {
	var d ID
	low, borrow := bits.Sub64(binary.BigEndian.Uint64(b[12:]), binary.BigEndian.Uint64(a[12:]), 0)
	middle, borrow := bits.Sub64(binary.BigEndian.Uint64(b[4:]), binary.BigEndian.Uint64(a[4:]), borrow)
	high, _ := bits.Sub32(binary.BigEndian.Uint32(b[:]), binary.BigEndian.Uint32(a[:]), uint32(borrow))
	binary.BigEndian.PutUint64(d[12:], low)
	binary.BigEndian.PutUint64(d[4:], middle)
	binary.BigEndian.PutUint32(d[:], high)
	return d
}

// RingDistance returns the shorter of the two distances between a and b on the ring.
func RingDistance(a, b ID) ID {
	up, down := Clockwise(a, b), Clockwise(b, a)
	if Compare(down, up) < 0 {
		return down
	}
	return up
}
