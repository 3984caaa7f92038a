package delta

import (
	"encoding/binary"
	"io"
	"path/filepath"
	"slices"

	"github.com/tapestry-dolr/tapestry/transfer"
)

// A Partial is a chunk of which a basis has some blocks, and for which no server has sent a patch.
type Partial struct {
	Offset int64  // as in transfer.Download.Prefill
	Basis  string // an absolute path
	Layout Layout
}

// A Layout says where a basis has blocks of a chunk. It is a list of varints: the size of a block,
// a checksum of the blocks that the basis has, and the offset of each block there, or absent.
type Layout []byte

// layout encodes c.sources.
func (c *chunk) layout() (l Layout) {
	l = binary.AppendVarint(l, int64(c.block))
	l = binary.AppendVarint(l, int64(c.foundSum))
	for _, source := range c.sources {
		l = binary.AppendVarint(l, source)
	}
	return l
}

// addSum adds the checksum of a block to that of the blocks before it.
func addSum(total, sum uint64) uint64 { return (total + sum) * m1 }

func (l Layout) decode() (block int, sum uint64, sources []int64, ok bool) {
	var fields []int64
	for len(l) > 0 {
		field, n := binary.Varint(l)
		if n <= 0 {
			return 0, 0, nil, false
		}
		fields = append(fields, field)
		l = l[n:]
	}
	if len(fields) < 2 || fields[0] < minBlock || fields[0] > transfer.ChunkSize {
		return 0, 0, nil, false
	}
	return int(fields[0]), uint64(fields[1]), fields[2:], true
}

// Fill copies the blocks from basis to their places in p, and returns those. It returns none if the
// blocks have changed: a crowd gets them before they are verified, and must not see private edits.
func (l Layout) Fill(p []byte, basis io.ReaderAt) (filled []transfer.Range) {
	block, want, sources, ok := l.decode()
	if !ok {
		return nil
	}
	var sum uint64
	for i, source := range sources {
		if source == absent {
			continue
		}
		if i >= len(p)/block || !readAt(basis, blockOf(p, i, block), source) {
			return nil
		}
		sum = addSum(sum, checksum(blockOf(p, i, block)))
		if i == 0 || sources[i-1] == absent {
			filled = append(filled, transfer.Range{Start: i * block})
		}
		filled[len(filled)-1].End = (i + 1) * block
	}
	if sum != want {
		return nil
	}
	return filled
}

// Partials returns the partial chunks of an item that the download still needs, in its order.
func (p *Plan) Partials(item int) (partials []Partial) {
	f := p.files[item]
	for _, c := range slices.Backward(f.chunks) {
		if c.partial == nil {
			continue
		}
		path, err := filepath.Abs(f.basisPath)
		if err != nil {
			return nil
		}
		offset := c.offset
		if !f.proven && c == f.last() {
			offset = -1
		}
		partials = append(partials, Partial{offset, path, c.partial})
	}
	return partials
}
