package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// An inventory knows the local copies of blobs: those in the cache's own store, and those in shared
// directories.
type inventory struct {
	store     *blobs.Store
	maxBytes  int64 // of store
	shared    shared
	isPrivate func(Digest) bool // Config.Private; may be nil
}

// has reports whether a complete copy is here.
func (in *inventory) has(d Digest) bool { return in.shared.contains(d) || in.store.Has(d) }

// digests lists the stored and the shared blobs. It may repeat one.
func (in *inventory) digests() []blobs.Digest {
	in.shared.mu.Lock()
	defer in.shared.mu.Unlock()
	return slices.AppendSeq(in.store.Digests(), maps.Keys(in.shared.has))
}

// find opens a blob that is stored, shared or being downloaded.
func (in *inventory) find(ctx context.Context, d blobs.Digest) (*blobs.Reader, error) {
	r, err := in.store.Open(ctx, d)
	if errors.Is(err, fs.ErrNotExist) {
		return in.shared.open(d)
	}
	return r, err
}

// findPublic is like find, but returns only what peers may have.
func (in *inventory) findPublic(ctx context.Context, d Digest) (*blobs.Reader, error) {
	if in.private(d) {
		return in.shared.open(d)
	}
	return in.find(ctx, d)
}

func (in *inventory) findShared(_ context.Context, d Digest) (*blobs.Reader, error) {
	return in.shared.open(d)
}

// private reports whether the cache's own copy of a blob must be hidden from peers.
func (in *inventory) private(d Digest) bool { return in.isPrivate != nil && in.isPrivate(d) }

// hasPublicCopy reports whether peers may have the cache's own copy, which may still be arriving.
func (in *inventory) hasPublicCopy(d Digest) bool {
	return (in.store.Arrives(d) || in.store.Has(d)) && !in.private(d)
}

// checkStored returns ErrShared or fs.ErrNotExist unless the cache has its own complete copy.
func (in *inventory) checkStored(d Digest) error {
	switch {
	case in.store.Has(d):
		return nil
	case in.shared.contains(d):
		return ErrShared
	}
	return fmt.Errorf("%v: %w", d, fs.ErrNotExist)
}
