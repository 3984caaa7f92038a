package content

import (
	"context"
	"io/fs"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"golang.org/x/sync/singleflight"
)

// hashed caches the result of hashing a file. A file with a new modification time or inode is
// hashed again, because it may only have been touched or restored. It is safe for concurrent use.
type hashed struct {
	hashing singleflight.Group // hashes once for all callers, and continues if they give up

	mu    sync.Mutex
	at    time.Time // the file's modification time when it was hashed
	seen  Inode     // its inode then, or at the first look after that
	right bool      // its bytes had the hash of its item
	inode Inode     // see Item.Inode
}

// An Inode tells apart files with equal modification times, as in reproducible builds. It is zero
// if it is unknown.
type Inode struct {
	Number  uint64 `json:"number"`
	Changed int64  `json:"changed"` // ctime, in Unix nanoseconds
}

// Inode returns what SetInode has recorded, or zero if the file has been found with another
// content, modification time or inode since.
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
	i.hashed.seen = inode
}

// last returns the modification time and the inode that the file had when it was hashed.
func (h *hashed) last() (at time.Time, seen Inode) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.at, h.seen
}

// result returns whether a file has the right bytes, if that is known without hashing it.
func (h *hashed) result(info fs.FileInfo) (right, known bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.seen == (Inode{}) {
		h.seen = InodeOf(info)
	}
	return h.right, h.at.Equal(info.ModTime()) && h.seen == InodeOf(info)
}

// record stores the result of hashing the file. seen is zero if its inode is not known.
func (h *hashed) record(at time.Time, seen Inode, right bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	replaced := seen != (Inode{}) && seen != h.inode
	if !right || !at.Equal(h.at) || replaced {
		h.inode = Inode{}
	}
	h.at = at
	h.seen = seen
	h.right = right
}

// check returns an error if the file of i, which info describes, has the wrong bytes.
func (h *hashed) check(ctx context.Context, i Item, info fs.FileInfo) (err error) {
	right, known := h.result(info)
	if !known {
		right, err = h.renew(ctx, i, info)
	}
	if err == nil && !right {
		return errChanged
	}
	return err
}

// renew hashes the file, unless another caller has just done so. Hashing a large file takes longer
// than most callers wait. It continues without them, so that the next caller gets the result.
func (h *hashed) renew(ctx context.Context, i Item, info fs.FileInfo) (right bool, err error) {
	again := h.hashing.DoChan("", func() (any, error) {
		if right, known := h.result(info); known {
			return right, nil
		}
		return i.Rehash()
	})
	select {
	case done := <-again:
		return done.Val.(bool), done.Err
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// Rehash reads the file and reports whether it has the right bytes. If not, it is not served until
// it changes again.
func (i Item) Rehash() (right bool, err error) {
	f, info, err := open(i.from, i.Name)
	if err != nil {
		return false, err
	}
	defer f.Close()
	g, err := tapestry.GUIDFromReader(f)
	if err != nil {
		return false, err
	}
	i.hashed.record(info.ModTime(), InodeOf(info), g == i.GUID)
	return g == i.GUID, nil
}
