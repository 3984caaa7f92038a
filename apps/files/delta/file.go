package delta

import (
	"encoding/binary"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/shastate"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A file is an item, and what the client has of it.
type file struct {
	transfer.Item
	proven    bool // Size is more than a server's claim
	basisSize int64
	basisPath string   // empty unless the basis is a file
	manifest  bool     // the basis is one, so the edits are probably many and small
	block     int      // the size of its blocks
	chunks    []*chunk // those before the checkpoint
}

// A chunk is a part of a file, as in package transfer.
type chunk struct {
	*file
	offset        int64
	length        int
	before, after transfer.State // as a server claims; after the last chunk, the SHA-256

	held    bool    // the client can produce bytes that lead from before to after
	offered bool    // the latest offer lists it
	sources []int64 // while it is being patched: the offset of each block in the basis
	patch   *record // the sources and the absent blocks; nil if the chunk is unchanged

	foundSum uint64 // the checksum of the blocks that the basis has
	partial  Layout // nil unless its patch is left to the download
}

// divide creates the chunks.
func (f *file) divide() {
	end := f.Size
	if f.Offset > 0 {
		end = f.Offset
	}
	for offset := int64(0); offset < end; offset += transfer.ChunkSize {
		f.chunks = append(f.chunks, &chunk{file: f, offset: offset, length: int(min(end-offset, transfer.ChunkSize))})
	}
	f.last().after = f.State
}

func (f *file) last() *chunk { return f.chunks[len(f.chunks)-1] }

// lacking returns the chunks that are not held.
func (f *file) lacking() []*chunk {
	return slices.DeleteFunc(slices.Clone(f.chunks), func(c *chunk) bool { return c.held })
}

func (c *chunk) request(kind byte) request {
	return request{kind, c.GUID, c.offset, int32(c.length), int32(c.block)}
}

// absentBlocks returns the blocks that the basis lacks, and their total size.
func (c *chunk) absentBlocks() (blocks bitmap, size int) {
	blocks = newBitmap(len(c.sources))
	for i, source := range c.sources {
		if source == absent {
			blocks.set(i)
			size += min(c.block, c.length-i*c.block)
		}
	}
	return blocks, size
}

// encodePatch returns the patch that has the given absent blocks.
func (c *chunk) encodePatch(blocks []byte) []byte {
	patch, _ := binary.Append(nil, binary.BigEndian, c.sources) // The elements have a fixed size.
	return append(patch, blocks...)
}

// applyPatch fills data with the chunk, and returns how many bytes have come from the basis.
func (c *chunk) applyPatch(data, patch []byte, basis Basis) (reused int, ok bool) {
	sources := make([]int64, c.request(kindBlocks).blocks())
	n, err := binary.Decode(patch, binary.BigEndian, sources)
	if err != nil {
		return 0, false
	}
	for i, source := range sources {
		switch block := blockOf(data, i, c.block); {
		case source == absent:
			n += copy(block, patch[n:])
		case readAt(basis, block, source):
			reused += len(block)
		default:
			return 0, false
		}
	}
	return reused, true
}

// verify reports whether data leads from c.before to c.after. The last chunk must lead to the GUID
// instead, which proves the size and completes c.after.
func (c *chunk) verify(data []byte) bool {
	h := shastate.Resume(c.before, c.offset)
	h.Write(data)
	if c.offset+int64(c.length) < c.Size {
		return shastate.Of(h) == c.after
	}
	sum := h.Sum(nil)
	if tapestry.GUID(sum) != c.GUID {
		return false
	}
	c.after = transfer.State(sum)
	c.proven = true
	return true
}

func (c *chunk) whole() prefix { return prefix{c.GUID, c.offset, c.length} }
