package delta

import (
	"context"
	"math/bits"

	"github.com/tapestry-dolr/tapestry/transfer"
)

// The multiplier of the checksum, and its powers.
const (
	m1 = 0x9e3779b97f4a7c15
	m2 = m1 * m1 % (1 << 64)
	m3 = m2 * m1 % (1 << 64)
	m4 = m3 * m1 % (1 << 64)
)

// checksum returns a polynomial hash, which can be rolled over a file. It need not resist attacks:
// a collision only causes a chunk to be downloaded.
func checksum(p []byte) (sum uint64) {
	for ; len(p) >= 4; p = p[4:] {
		sum = sum*m4 + (uint64(p[0])*m4 + uint64(p[1])*m3 + uint64(p[2])*m2 + uint64(p[3])*m1)
	}
	for _, b := range p {
		sum = (sum + uint64(b)) * m1
	}
	return sum
}

// blockSize returns the size of the blocks in which to compare n bytes: the power of two that is
// nearest to the square root. That balances the cost of the checksums and that of a few edits.
func blockSize(n int64) int {
	return int(min(max(int64(1)<<(bits.Len64(uint64(n))/2), minBlock), transfer.ChunkSize))
}

// blockOf returns block i of data. The last block may be short.
func blockOf(data []byte, i, size int) []byte { return data[i*size : min((i+1)*size, len(data))] }

// absent is the offset of a block that the basis does not have.
const absent = -1

// maxSkip is the largest number of blocks that a search skips at once.
const maxSkip = 16

// A search finds blocks at any offsets of a basis.
type search struct {
	block   int
	offsets map[uint64]int64 // by checksum
	filter  bitmap           // of the checksums' top bits; faster than the map
	shift   int              // leaves those bits
	weight  uint64           // of a block's first byte in its checksum
}

func newSearch(block int, sums []uint64) *search {
	width := bits.Len(uint(len(sums))) + 5
	s := &search{block: block, offsets: make(map[uint64]int64, len(sums)), filter: newBitmap(1 << width), shift: 64 - width, weight: 1}
	for _, sum := range sums {
		s.offsets[sum] = absent
		s.filter.set(int(sum >> s.shift))
	}
	for range block {
		s.weight *= m1
	}
	return s
}

// scan fills s.offsets. The longer it finds nothing, the more it skips, and after a match it
// follows the run of blocks back to its start. It thus rolls over little of an unrelated basis.
func (s *search) scan(ctx context.Context, basis Basis) {
	block := int64(s.block)
	buf := make([]byte, 2*block)
	matched := -block // the offset of the last match
	for at := int64(0); at+block <= basis.Size && ctx.Err() == nil; {
		window := buf[:min(2*block, basis.Size-at)]
		if !readAt(basis, window, at) {
			return
		}
		found := s.roll(window, at)
		if found == absent {
			at += block * (1 + min((at-matched)/block/maxSkip, maxSkip))
			continue
		}
		for back := found - block; back > matched && back >= 0; back -= block {
			if !readAt(basis, buf[:block], back) || !s.match(checksum(buf[:block]), back) {
				break
			}
		}
		matched = found
		at = found + block
	}
}

// roll returns the offset of the first match in a window of the basis that begins at offset.
func (s *search) roll(window []byte, offset int64) int64 {
	sum := checksum(window[:s.block])
	for i := 0; ; i++ {
		if s.filter.has(int(sum>>s.shift)) && s.match(sum, offset+int64(i)) {
			return offset + int64(i)
		}
		if i+s.block == len(window) {
			return absent
		}
		sum = (sum - uint64(window[i])*s.weight + uint64(window[i+s.block])) * m1
	}
}

// match records the offset of a block, and reports true, if the block is wanted.
func (s *search) match(sum uint64, offset int64) bool {
	_, ok := s.offsets[sum]
	if ok {
		s.offsets[sum] = offset
	}
	return ok
}
