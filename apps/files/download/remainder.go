package download

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A remainder tracks what a request still lacks, so that another request can continue it.
//
// Invariant: the checkpoint of an item covers only verified bytes that no frame has overwritten.
type remainder struct {
	whole control.DownloadRequest // with the latest checkpoints
	ended []bool                  // by item
}

func newRemainder(q control.DownloadRequest) *remainder {
	q.Items = slices.Clone(q.Items)
	return &remainder{whole: q, ended: make([]bool, len(q.Items))}
}

// request returns the request for the items that have not ended, and their original indexes.
func (r *remainder) request() (q control.DownloadRequest, indexes []int) {
	q = r.whole
	q.Items = nil
	for i, item := range r.whole.Items {
		if !r.ended[i] {
			indexes, q.Items = append(indexes, i), append(q.Items, item)
		}
	}
	if share := r.whole.Share; share != nil {
		q.Share = &control.Sharing{Dir: share.Dir}
		for _, i := range indexes {
			q.Share.Paths = append(q.Share.Paths, share.Paths[i])
		}
	}
	return q, indexes
}

// advance records a frame, whose Item is an original index.
func (r *remainder) advance(f control.Frame) {
	switch item := &r.whole.Items[f.Item]; {
	case f.Done != nil, f.Failed != nil, f.Verified && f.Offset == 0 && !r.whole.Folder.IsZero():
		r.ended[f.Item] = true
	case !f.Verified: // It may overwrite verified data.
		item.Checkpoint = transfer.Checkpoint{Size: item.Size}
	case f.Offset > 0:
		item.Checkpoint = f.Checkpoint
	}
}
