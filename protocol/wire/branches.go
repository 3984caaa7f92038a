package wire

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Sum is a sum of hashes modulo 2^128. It serves as an order-independent digest of a set, and can
// be updated incrementally.
type Sum struct{ Hi, Lo uint64 }

// SumOf returns the first 128 bits of the SHA-256 of packed.
func SumOf(packed []byte) Sum {
	hash := sha256.Sum256(packed)
	return Sum{Hi: binary.BigEndian.Uint64(hash[:]), Lo: binary.BigEndian.Uint64(hash[8:])}
}

// Plus returns s+o, which adds an element to the digest.
func (s Sum) Plus(o Sum) Sum {
	lo, carry := bits.Add64(s.Lo, o.Lo, 0)
	hi, _ := bits.Add64(s.Hi, o.Hi, carry)
	return Sum{hi, lo}
}

// Minus returns s-o, which removes an element from the digest.
func (s Sum) Minus(o Sum) Sum {
	lo, borrow := bits.Sub64(s.Lo, o.Lo, 0)
	hi, _ := bits.Sub64(s.Hi, o.Hi, borrow)
	return Sum{hi, lo}
}

// ServerRef is a short prefix of the ID of a server, or of a neighbor that relays to a server. The
// receiver can resolve the prefix to the full ID, because it holds the server's pointers or has a
// link to the node.
type ServerRef [refPrefix]byte

// ServerRefTo returns the ServerRef for id.
func ServerRefTo(id idspace.ID) ServerRef { return ServerRef(id[:refPrefix]) }

// tokenSize is the size in bytes of a lease token and of a lease anchor (protocol/lease).
const tokenSize = 20

// Branch is one entry of a Refresh message. It summarizes a set of pointers that the sender has
// stored at the receiver: those with the same server and the same kind of copy, such as path or
// backup (docs/protocol/objects.md §7.6).
type Branch struct {
	Server ServerRef
	Copy   Copy
	Index  uint32 // index of Token in the server's lease, at most maxIndex
	Token  [tokenSize]byte
	Age    time.Duration // age of Token; encoded in units of 100 ms, up to 3276.7 s
	Seldom bool          // the server issues a lease token only every sixth period
	Coord  Coord         // the server's network coordinate when it issued Token
	Count  uint32
	Sum    Sum
}

const (
	BranchSize      = refPrefix + 2 + tokenSize + 2 + CoordSize + 4 + 16 // encoded size of a Branch in bytes
	branchNameSize  = refPrefix + 1
	fingerprintSize = 8
	ageUnit         = 100 * time.Millisecond
	maxAge          = 1<<15 - 1 // in ageUnits; the top bit of the field encodes Seldom

	indexBits = 13 // Branch.Index shares a 16-bit field with Branch.Copy, which has 3 bits
	maxIndex  = 1<<indexBits - 1
)

// AppendBranch appends the encoding of b, which has BranchSize bytes, to dst.
func AppendBranch(dst []byte, b Branch) []byte {
	dst = append(dst, b.Server[:]...)
	dst = binary.BigEndian.AppendUint16(dst, uint16(b.Copy)<<indexBits|uint16(min(b.Index, maxIndex)))
	dst = append(dst, b.Token[:]...)
	age := uint16(min(max(b.Age/ageUnit, 0), maxAge))
	if b.Seldom {
		age |= maxAge + 1
	}
	dst = binary.BigEndian.AppendUint16(dst, age)
	dst = append(dst, b.Coord[:]...)
	dst = binary.BigEndian.AppendUint32(dst, b.Count)
	dst = binary.BigEndian.AppendUint64(dst, b.Sum.Hi)
	return binary.BigEndian.AppendUint64(dst, b.Sum.Lo)
}

// Branches decodes the packed branches of a validated message.
func Branches(packed []byte) []Branch {
	branches := make([]Branch, 0, len(packed)/BranchSize)
	for ; len(packed) >= BranchSize; packed = packed[BranchSize:] {
		kind := binary.BigEndian.Uint16(packed[refPrefix:])
		token := packed[refPrefix+2:]
		age := binary.BigEndian.Uint16(token[tokenSize:])
		coord := token[tokenSize+2:]
		count := coord[CoordSize:]
		branches = append(branches, Branch{
			Server: ServerRef(packed), Copy: Copy(kind >> indexBits), Index: uint32(kind & maxIndex),
			Token: [tokenSize]byte(token), Age: time.Duration(age&maxAge) * ageUnit, Seldom: age > maxAge,
			Coord: Coord(coord), Count: binary.BigEndian.Uint32(count),
			Sum: Sum{binary.BigEndian.Uint64(count[4:]), binary.BigEndian.Uint64(count[12:])},
		})
	}
	return branches
}

// BranchName identifies a Branch: the pointers with one server and one kind of copy that a node has
// stored at a neighbor.
type BranchName struct {
	Server ServerRef
	Copy   Copy
}

// AppendBranchName appends the 9-byte encoding of n to dst.
func AppendBranchName(dst []byte, n BranchName) []byte {
	return append(append(dst, n.Server[:]...), byte(n.Copy))
}

// BranchNames decodes the packed branch names of a validated message.
func BranchNames(packed []byte) []BranchName {
	names := make([]BranchName, 0, len(packed)/branchNameSize)
	for ; len(packed) >= branchNameSize; packed = packed[branchNameSize:] {
		names = append(names, BranchName{ServerRef(packed[:refPrefix]), Copy(packed[refPrefix])})
	}
	return names
}

// AppendPrint appends an 8-byte pointer fingerprint to dst.
func AppendPrint(dst []byte, fingerprint uint64) []byte {
	return binary.BigEndian.AppendUint64(dst, fingerprint)
}

// Prints decodes the packed pointer fingerprints of a validated message.
func Prints(packed []byte) []uint64 {
	prints := make([]uint64, 0, len(packed)/fingerprintSize)
	for ; len(packed) >= fingerprintSize; packed = packed[fingerprintSize:] {
		prints = append(prints, binary.BigEndian.Uint64(packed))
	}
	return prints
}

// ServerRefs decodes the packed server references of a validated message.
func ServerRefs(packed []byte) []ServerRef {
	refs := make([]ServerRef, 0, len(packed)/refPrefix)
	for ; len(packed) >= refPrefix; packed = packed[refPrefix:] {
		refs = append(refs, ServerRef(packed[:refPrefix]))
	}
	return refs
}

// checkPacked checks that a field consists of at most limit items of size bytes each.
func checkPacked(what string, packed []byte, size, limit int) error {
	if len(packed)%size != 0 || len(packed) > limit*size {
		return fmt.Errorf("%s of %d bytes: want at most %d of %d bytes", what, len(packed), limit, size)
	}
	return nil
}

// checkBranches validates a field of packed Branch entries: its length, and the Copy value of each
// entry.
func checkBranches(packed []byte) error {
	if err := checkPacked("branches", packed, BranchSize, MaxBranches); err != nil {
		return err
	}
	for ; len(packed) > 0; packed = packed[BranchSize:] {
		if err := checkCopy(Copy(packed[refPrefix] >> (indexBits - 8))); err != nil {
			return err
		}
	}
	return nil
}

func checkBranchNames(packed []byte) error {
	if err := checkPacked("branches", packed, branchNameSize, MaxBranches); err != nil {
		return err
	}
	for ; len(packed) > 0; packed = packed[branchNameSize:] {
		if err := checkCopy(Copy(packed[refPrefix])); err != nil {
			return err
		}
	}
	return nil
}

func checkPulse(s *Pulse) error {
	if len(s.GetToken()) != tokenSize {
		return fmt.Errorf("token of %d bytes, want %d", len(s.GetToken()), tokenSize)
	}
	return errors.Join(checkCoord(s.Coord), checkRelays(s.Doors))
}

func checkRelays(packed []byte) error {
	return checkPacked("relay neighbors", packed, refPrefix, MaxDoors)
}

func checkCopy(c Copy) error {
	if c < Copy_COPY_PATH || c > Copy_COPY_RUN_SPARE {
		return fmt.Errorf("copy %d: %w", c, ErrUnknown)
	}
	return nil
}

func checkSalt(salt, roots uint32) error {
	if roots == 0 || roots > MaxRoots || salt >= roots {
		return fmt.Errorf("salt %d of %d", salt, roots)
	}
	return nil
}
