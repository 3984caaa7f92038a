package share

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/delta"
	"github.com/tapestry-dolr/tapestry/transfer"
)

type chunkPosition struct {
	item   int
	offset int64
}

// partialChunks are the chunks of a download of which local files have parts.
type partialChunks map[chunkPosition]control.PartialChunk

// partialChunksOf returns the partial chunks of the items of q with the given ascending indexes.
func partialChunksOf(q control.DownloadRequest, indexes []int) partialChunks {
	chunks := partialChunks{}
	for _, c := range q.Partial {
		if i, ok := slices.BinarySearch(indexes, c.Item); ok {
			chunks[chunkPosition{i, c.Offset}] = c
		}
	}
	return chunks
}

// prefill implements transfer.Download.Prefill.
func (chunks partialChunks) prefill(item int, p []byte, offset int64) []transfer.Range {
	c, ok := chunks[chunkPosition{item, offset}]
	if !ok {
		return nil
	}
	basis, err := openRegular(string(c.Basis))
	if err != nil {
		return nil
	}
	defer basis.Close()
	return delta.Layout(c.Layout).Fill(p, basis)
}
