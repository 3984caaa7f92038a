package content

import (
	"context"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"golang.org/x/sync/singleflight"
)

// hashed caches the result of hashing a file. A file with a new modification time is hashed again,
// because it may only have been touched or restored. It is safe for concurrent use.
type hashed struct {
	hashing singleflight.Group // hashes once for all callers, and continues if they give up

	mu    sync.Mutex
	at    time.Time // the file's modification time when it was hashed
	right bool      // its bytes had the hash of its item
	inode Inode     // see Item.Inode
}

// An Inode tells apart files with equal modification times, as in reproducible builds. It is zero
// if it is unknown.
type Inode struct {
	Number  uint64 `json:"number"`
	Changed int64  `json:"changed"` // ctime, in Unix nanoseconds
}

// Inode returns what SetInode has recorded, or zero if the file has been found modified since.
func (i Item) Inode() Inode {
	i.hashed.mu.Lock()
	defer i.hashed.mu.Unlock()
	return i.hashed.inode
}

// SetInode records the inode that the item was hashed from.
func (i Item) SetInode(inode Inode) {
	i.hashed.mu.Lock()
	defer i.hashed.mu.Unlock()
	i.hashed.inode = inode
}

func rightAt(at time.Time) *hashed { return &hashed{at: at, right: true} }

func (h *hashed) last() (at time.Time, right bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.at, h.right
}

func (h *hashed) set(at time.Time, right bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !right || !at.Equal(h.at) {
		h.inode = Inode{}
	}
	h.at, h.right = at, right
}

// check returns an error if the file of i has the wrong bytes. changed is its modification time
// now.
func (h *hashed) check(ctx context.Context, i Item, changed time.Time) error {
	at, right := h.last()
	if !at.Equal(changed) {
		var err error
		if right, err = h.renew(ctx, i, changed); err != nil {
			return err
		}
	}
	if !right {
		return errChanged
	}
	return nil
}

// renew hashes the file, unless another caller has just done so. Hashing a large file takes longer
// than most callers wait. It continues without them, so that the next caller gets the result.
func (h *hashed) renew(ctx context.Context, i Item, changed time.Time) (right bool, err error) {
	again := h.hashing.DoChan("", func() (any, error) {
		if at, right := h.last(); at.Equal(changed) {
			return right, nil
		}
		f, _, err := open(i.from, i.Name)
		if err != nil {
			return false, err
		}
		defer f.Close()
		g, err := tapestry.GUIDFromReader(f)
		if err != nil {
			return false, err
		}
		h.set(changed, g == i.GUID)
		return g == i.GUID, nil
	})
	select {
	case done := <-again:
		return done.Val.(bool), done.Err
	case <-ctx.Done():
		return false, ctx.Err()
	}
}
