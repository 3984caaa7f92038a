package idspace

import (
	"encoding/binary"
	"fmt"
	"math/bits"
)

// Digit is one digit of an ID. It is less than the Radix of its Space.
type Digit uint8

// Space defines how an ID is split into digits. The zero Space is not usable. The overlay uses Hex.
type Space struct {
	digitBits int // bits per digit: 1, 2, 4 or 8, so that no digit straddles a byte
	digits    int // number of digits in an ID
}

// Hex is the overlay's space: 40 digits of radix 16.
var Hex = Space{digitBits: 4, digits: 2 * Size}

// NewSpace returns a space with IDs of idBits bits and digits of digitBits bits.
func NewSpace(idBits, digitBits int) (Space, error) {
	switch {
	case digitBits != 1 && digitBits != 2 && digitBits != 4 && digitBits != 8:
		return Space{}, fmt.Errorf("digits of %d bits: want 1, 2, 4 or 8", digitBits)
	case idBits < 8 || idBits > 8*Size || idBits%8 != 0:
		return Space{}, fmt.Errorf("identifiers of %d bits: want a multiple of 8 up to %d", idBits, 8*Size)
	}
	return Space{digitBits: digitBits, digits: idBits / digitBits}, nil
}

// Radix returns the number of values that a digit can have.
func (s Space) Radix() int { return 1 << s.digitBits }

// Digits returns the number of digits in an ID.
func (s Space) Digits() int { return s.digits }

// Digit returns digit l of id; l counts from 0 at the most significant end.
func (s Space) Digit(id ID, l int) Digit {
	pos := l * s.digitBits
	return Digit(id[pos>>3]>>(8-s.digitBits-pos&7)) & Digit(s.Radix()-1)
}

// WithDigit returns id with digit l replaced by d.
func (s Space) WithDigit(id ID, l int, d Digit) ID {
	pos := l * s.digitBits
	shift := 8 - s.digitBits - pos&7
	id[pos>>3] = id[pos>>3]&^(byte(s.Radix()-1)<<shift) | byte(d)<<shift
	return id
}

// Truncate returns id with every bit beyond the space's width cleared.
func (s Space) Truncate(id ID) ID {
	clear(id[s.digits*s.digitBits/8:])
	return id
}

// Arc returns the lowest and the highest ID that begin with the first n digits of id.
func (s Space) Arc(id ID, n int) (lo, hi ID) {
	lo, hi = id, id
	bits := n * s.digitBits
	for i, rest := bits/8, byte(0xff)>>(bits%8); i < Size; i, rest = i+1, 0xff {
		lo[i] &^= rest
		hi[i] |= rest
	}
	return lo, hi
}

// CommonPrefix returns how many leading digits a and b share.
func (s Space) CommonPrefix(a, b ID) int {
	for i := range a {
		if x := a[i] ^ b[i]; x != 0 {
			return min(s.digits, (8*i+bits.LeadingZeros8(x))/s.digitBits)
		}
	}
	return s.digits
}

// Closer reports whether a is closer to key than b in surrogate distance: whether
// δ(a,key) < δ(b,key), where digit l of δ(v,key) is (v[l] − key[l]) mod radix
// (docs/design/routing.md#the-root-of-a-key).
func (s Space) Closer(a, b, key ID) bool {
	l := s.CommonPrefix(a, b)
	if l == s.digits {
		return false
	}
	k, mask := s.Digit(key, l), Digit(s.Radix()-1)
	return (s.Digit(a, l)-k)&mask < (s.Digit(b, l)-k)&mask
}

// Delta returns the first 64 bits of the surrogate distance δ(v,key). Comparing these values is
// cheaper than calling Closer, and is enough to order nearly all nodes.
func (s Space) Delta(v, key *ID) uint64 {
	a, b, high := binary.BigEndian.Uint64(v[:]), binary.BigEndian.Uint64(key[:]), highBits[s.digitBits]
	// Subtract all digits in parallel. Setting the top bit of each digit of the minuend prevents
	// borrows between digits; the final XOR corrects these top bits.
	return (a | high - b&^high) ^ (a^^b)&high
}

// highBits[n] is a mask of the top bit of every digit, for digits of n bits.
var highBits = [9]uint64{1: ^uint64(0), 2: 0xaaaaaaaaaaaaaaaa, 4: 0x8888888888888888, 8: 0x8080808080808080}

// Salted returns the i-th salted key of object g, which has the given number of roots. The key is
// H(g ‖ i) with its first digit replaced by g[0] + ⌊i·radix/roots⌋, so that the paths to the roots
// diverge at the first hop (docs/protocol/README.md §2.7).
func (s Space) Salted(g ID, i, roots int) ID {
	var b [Size + 1]byte
	b[copy(b[:], g[:])] = byte(i)
	key := s.Truncate(Hash(b[:]))
	first := (int(s.Digit(g, 0)) + i*s.Radix()/roots) % s.Radix()
	return s.WithDigit(key, 0, Digit(first))
}
