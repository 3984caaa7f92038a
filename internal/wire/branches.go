package wire

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// Sum is a sum of hashes, modulo 2^128: a digest of a set that can be kept while it changes.
type Sum struct{ Hi, Lo uint64 }

// SumOf is the hash of packed.
func SumOf(packed []byte) Sum {
	hash := sha256.Sum256(packed)
	return Sum{Hi: binary.BigEndian.Uint64(hash[:]), Lo: binary.BigEndian.Uint64(hash[8:])}
}

// Plus adds a hash.
func (s Sum) Plus(o Sum) Sum {
	lo, carry := bits.Add64(s.Lo, o.Lo, 0)
	hi, _ := bits.Add64(s.Hi, o.Hi, carry)
	return Sum{hi, lo}
}

// Minus removes a hash.
func (s Sum) Minus(o Sum) Sum {
	lo, borrow := bits.Sub64(s.Lo, o.Lo, 0)
	hi, _ := bits.Sub64(s.Hi, o.Hi, borrow)
	return Sum{hi, lo}
}

// ServerRef is the first bytes of the ID of a server, or of one of its doors. The receiver knows
// the whole ID, because it holds the server's pointers or has a link with the node.
type ServerRef [refPrefix]byte

// ServerRefTo abbreviates an identifier.
func ServerRefTo(id idspace.ID) ServerRef { return ServerRef(id[:refPrefix]) }

// tokenSize is the size of a lease's tokens and of its anchor in bytes (internal/core/lease).
const tokenSize = 20

// Branch is what the sender of a Refresh says of one branch: the pointers of a server that
// it has laid at the receiver as copies of one kind (docs/protocol/objects.md §7.6).
type Branch struct {
	Server ServerRef
	Copy   Copy
	Index  uint32 // of Token, at most maxIndex
	Token  [tokenSize]byte
	Age    time.Duration // of the token, in tenths of a second, 3276.7 s at most
	Seldom bool          // the next token may come only after six periods
	Coord  Coord         // where the server was when it was made
	Count  uint32
	Sum    Sum
}

const (
	BranchSize = refPrefix + 2 + tokenSize + 2 + CoordSize + 4 + 16 // bytes that a branch takes
	nameSize   = refPrefix + 1
	printSize  = 8
	ageUnit    = 100 * time.Millisecond
	maxAge     = 1<<15 - 1 // in units; the highest bit is Seldom

	indexBits = 13 // of the two bytes that also hold the kind of copy
	maxIndex  = 1<<indexBits - 1
)

// AppendBranch appends b's BranchSize bytes to dst.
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

// Branches unpacks the branches of a checked message.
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

// BranchName names a branch between two nodes.
type BranchName struct {
	Server ServerRef
	Copy   Copy
}

// AppendBranchName appends n's nine bytes to dst.
func AppendBranchName(dst []byte, n BranchName) []byte {
	return append(append(dst, n.Server[:]...), byte(n.Copy))
}

// BranchNames unpacks the names of a checked message.
func BranchNames(packed []byte) []BranchName {
	names := make([]BranchName, 0, len(packed)/nameSize)
	for ; len(packed) >= nameSize; packed = packed[nameSize:] {
		names = append(names, BranchName{ServerRef(packed[:refPrefix]), Copy(packed[refPrefix])})
	}
	return names
}

// AppendPrint appends the eight bytes of a print to dst.
func AppendPrint(dst []byte, print uint64) []byte { return binary.BigEndian.AppendUint64(dst, print) }

// Prints unpacks the prints of a checked message.
func Prints(packed []byte) []uint64 {
	prints := make([]uint64, 0, len(packed)/printSize)
	for ; len(packed) >= printSize; packed = packed[printSize:] {
		prints = append(prints, binary.BigEndian.Uint64(packed))
	}
	return prints
}

// ServerRefs unpacks the servers of a checked message.
func ServerRefs(packed []byte) []ServerRef {
	refs := make([]ServerRef, 0, len(packed)/refPrefix)
	for ; len(packed) >= refPrefix; packed = packed[refPrefix:] {
		refs = append(refs, ServerRef(packed[:refPrefix]))
	}
	return refs
}

// checkPacked checks a field of items of one size.
func checkPacked(what string, packed []byte, size, most int) error {
	if len(packed)%size != 0 || len(packed) > most*size {
		return fmt.Errorf("%s of %d bytes: want at most %d of %d bytes", what, len(packed), most, size)
	}
	return nil
}

// checkBranches checks a field of items that begin with the name of a branch.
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
	if err := checkPacked("branches", packed, nameSize, MaxBranches); err != nil {
		return err
	}
	for ; len(packed) > 0; packed = packed[nameSize:] {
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
	return errors.Join(checkCoord(s.Coord), checkDoors(s.Doors))
}

func checkDoors(packed []byte) error { return checkPacked("doors", packed, refPrefix, MaxDoors) }

func checkCopy(c Copy) error {
	if c < Copy_COPY_PATH || c > Copy_COPY_NEWER {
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
