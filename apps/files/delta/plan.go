package delta

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const (
	// maxGrowth is the largest ratio of an object's size to that of a useful basis. It bounds the
	// work that a false size causes.
	maxGrowth = 32
	// maxAbsent is the largest ratio of absent to reused bytes in a patch. Other chunks are left to
	// the normal download, in which many servers help.
	maxAbsent = 3
	// sampleSize is the number of chunks that show whether a file resembles its basis.
	sampleSize = 32
	// groupBlocks is the number of blocks after which no further file joins a group.
	groupBlocks = 1 << 19
)

// prepare plans the files in groups, which bounds the memory for checksums. A group takes a fixed
// number of round trips.
func (p *Plan) prepare(ctx context.Context, files []*file) {
	var group []*file
	var blocks int64
	for _, f := range slices.Backward(files) { // See spool.
		if f.Size < minBlock || f.Size > maxGrowth*f.basisSize {
			continue
		}
		f.divide()
		group = append(group, f)
		blocks += f.Size / int64(blockSize(f.Size))
		if blocks >= groupBlocks {
			p.prepareGroup(ctx, group)
			group, blocks = nil, 0
		}
	}
	p.prepareGroup(ctx, group)
}

func (p *Plan) prepareGroup(ctx context.Context, files []*file) {
	p.askStates(ctx, files)
	var samples, rests [][]*chunk
	for _, f := range files {
		p.check(ctx, f.chunks)
		if changed := f.lacking(); len(changed) > 0 {
			f.block = blockSize(min(f.Size, int64(len(changed))*transfer.ChunkSize))
			if f.manifest && f.Size <= folder.MaxManifest {
				f.block = minBlock
			}
			sample, rest := splitSample(changed)
			samples = append(samples, sample)
			rests = append(rests, rest)
		}
	}
	p.findBlocks(ctx, samples)
	var promising [][]*chunk
	for i, rest := range rests {
		// The first chunk proves little: it may hold a header, or the old end of a log.
		if len(rest) > 0 && slices.ContainsFunc(samples[i][1:], func(c *chunk) bool { return c.sources != nil }) {
			promising = append(promising, rest)
		}
	}
	p.findBlocks(ctx, promising)
	p.askBlocks(ctx, files)
	for _, f := range files {
		p.check(ctx, slices.DeleteFunc(f.lacking(), func(c *chunk) bool { return c.patch == nil }))
	}
}

// splitSample picks up to sampleSize evenly spaced chunks.
func splitSample(chunks []*chunk) (sample, rest []*chunk) {
	for i, c := range chunks {
		if i*sampleSize >= len(sample)*len(chunks) {
			sample = append(sample, c)
		} else {
			rest = append(rest, c)
		}
	}
	return sample, rest
}

func (p *Plan) askSizes(ctx context.Context, files []*file) {
	var queries []query
	for _, f := range files {
		if !f.proven {
			queries = append(queries, stateQuery(prefix{f.GUID, 0, 1}, func(size int64, _ transfer.State) { f.Size = size }))
		}
	}
	p.ask(ctx, transfer.App, queries)
}

func (p *Plan) askStates(ctx context.Context, files []*file) {
	var queries []query
	for _, f := range files {
		for i, c := range f.chunks[1:] {
			queries = append(queries, stateQuery(c.whole(), func(_ int64, state transfer.State) {
				f.chunks[i].after = state
				c.before = state
			}))
		}
	}
	p.ask(ctx, transfer.App, queries)
}

// findBlocks sets the sources of the chunks that are worth a patch. Each list belongs to one file.
func (p *Plan) findBlocks(ctx context.Context, lists [][]*chunk) {
	var queries []query
	sums := map[*chunk][]uint64{}
	for _, chunks := range lists {
		for _, c := range chunks {
			q := c.request(kindSums)
			queries = append(queries, query{c.whole(), q.encode(), statusData, q.responseSize(nil), func(b []byte) {
				for sum := range slices.Chunk(b, sumSize) {
					sums[c] = append(sums[c], binary.BigEndian.Uint64(sum))
				}
			}})
		}
	}
	p.ask(ctx, App, queries)
	for _, chunks := range lists {
		p.searchBasis(ctx, chunks, sums)
	}
}

func (p *Plan) searchBasis(ctx context.Context, chunks []*chunk, sums map[*chunk][]uint64) {
	var all []uint64
	for _, c := range chunks {
		all = append(all, sums[c]...)
	}
	if len(all) == 0 {
		return
	}
	basis, err := p.open(chunks[0].GUID)
	if err != nil {
		return
	}
	defer basis.Close()
	s := newSearch(chunks[0].block, all)
	s.scan(ctx, basis)
	for _, c := range chunks {
		c.sources = slices.Repeat([]int64{absent}, c.request(kindBlocks).blocks())
		for i, sum := range sums[c] {
			c.sources[i] = s.offsets[sum]
			if c.sources[i] != absent {
				c.foundSum = addSum(c.foundSum, sum)
			}
		}
		if _, size := c.absentBlocks(); size > maxAbsent*(c.length-size) {
			c.sources = nil
		}
	}
}

// askBlocks turns the sources of chunks into patches, or else into layouts.
func (p *Plan) askBlocks(ctx context.Context, files []*file) {
	var queries []query
	for _, f := range files {
		room := maxAbsent * f.basisSize // A server could claim that one block recurs everywhere.
		for _, c := range f.chunks {
			store := func(blocks []byte) { c.patch = p.spool.add(c.encodePatch(blocks)) }
			switch wanted, size := c.absentBlocks(); {
			case c.sources == nil || int64(size) > room:
			case size == 0:
				store(nil)
			default:
				queries = append(queries, query{c.whole(), append(c.request(kindBlocks).encode(), wanted...), statusData, size, store})
				room -= int64(size)
			}
		}
	}
	p.ask(ctx, App, queries)
	for _, f := range files {
		for _, c := range f.chunks {
			if c.sources != nil && c.patch == nil && f.basisPath != "" {
				c.partial = c.layout()
			}
			c.sources = nil
		}
	}
}

// check marks the chunks that can be produced as held, and releases the others.
func (p *Plan) check(ctx context.Context, chunks []*chunk) {
	for _, c := range chunks {
		if ctx.Err() != nil {
			return
		}
		_, _, c.held = p.produce(c)
		if !c.held {
			p.release(c)
		}
	}
}

// produce returns the bytes of c if they fit its states, and how many have come from the basis.
// They are valid until the next call.
func (p *Plan) produce(c *chunk) (data []byte, reused int, ok bool) {
	basis, err := p.open(c.GUID)
	if err != nil {
		return nil, 0, false
	}
	defer basis.Close()
	p.buf = resize(p.buf, c.length)
	if c.patch == nil {
		reused = c.length
		ok = readAt(basis, p.buf, c.offset)
	} else if patch, found := p.spool.read(c.patch); found {
		reused, ok = c.applyPatch(p.buf, patch, basis)
	}
	return p.buf, reused, ok && c.verify(p.buf)
}

// release forgets how to produce the chunks.
func (p *Plan) release(chunks ...*chunk) {
	for _, c := range chunks {
		if c.patch != nil {
			p.spool.release(c.patch)
		}
		c.held, c.patch = false, nil
	}
}
