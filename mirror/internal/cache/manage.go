package cache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"
)

// An Entry describes a complete blob.
type Entry struct {
	Digest   Digest
	Size     int64
	LastUsed time.Time // zero if Shared
	Pinned   bool
	Shared   bool // the only copy is in a shared directory
}

// Digests lists the complete blobs. It may repeat one.
func (c *Cache) Digests() []Digest { return c.local.digests() }

// List returns those of the blobs that are complete, sorted by digest. It reorders digests.
func (c *Cache) List(digests []Digest) []Entry {
	slices.SortFunc(digests, func(a, b Digest) int { return bytes.Compare(a[:], b[:]) })
	var entries []Entry
	for _, d := range slices.Compact(digests) {
		if size, ok := c.Stat(d); ok {
			entries = append(entries, Entry{d, size, c.store.LastUsed(d), c.store.Pinned(d), !c.store.Has(d)})
		}
	}
	return entries
}

// PinnedBytes returns the size of the pinned blobs.
func (c *Cache) PinnedBytes() int64 { return c.store.PinnedBytes() }

// ErrShared reports that the only copy of a blob belongs to another program.
var ErrShared = errors.New("the file is in a shared directory, not in the cache")

// Remove deletes the cache's own copy of a blob, and its pin.
func (c *Cache) Remove(d Digest) error {
	if err := errors.Join(c.store.Pin(d, false), c.local.checkStored(d)); err != nil {
		return err
	}
	c.store.Remove(d)
	c.announcer.withdraw([]Digest{d})
	return nil
}

// StoredFirst returns the digests, starting with those of which the cache has its own copy.
func (c *Cache) StoredFirst(digests []Digest) []Digest {
	var stored, others []Digest
	for _, d := range digests {
		if c.store.Has(d) {
			stored = append(stored, d)
		} else {
			others = append(others, d)
		}
	}
	return append(stored, others...)
}

// Pin exempts a stored blob from eviction, or undoes that. See blobs.Store.Pin. It copies a shared
// file into the cache, and returns ErrShared if it cannot.
func (c *Cache) Pin(d Digest, pinned bool) error {
	if file, err := c.store.Open(c.group.Context(), d); err == nil {
		// A client gets the last byte of a download before the blob is synced and stored.
		if size, ok := file.KnownSize(); ok && pinned && file.Have() == size {
			_ = file.Await(c.group.Context(), size) // checkStored reports a failure
		}
		file.Close()
	}
	if pinned && !c.store.Has(d) {
		if file, err := c.local.shared.open(d); err == nil {
			defer file.Close()
			if err := c.duplicates.copyIn(d, file); err != nil {
				return errors.Join(ErrShared, err)
			}
		}
	}
	if err := c.local.checkStored(d); err != nil && (pinned || !c.store.Pinned(d)) {
		return err
	}
	return c.store.Pin(d, pinned)
}

// Verify hashes a complete blob. If it is corrupt, Verify evicts it and returns blobs.ErrWrong.
func (c *Cache) Verify(ctx context.Context, d Digest) error {
	file, err := c.local.find(ctx, d)
	if err != nil {
		return err
	}
	defer file.Close()
	if !file.Whole() {
		return fmt.Errorf("%v: %w", d, fs.ErrNotExist)
	}
	v := c.verifier.verifyIf(d, file, func(v *verification) bool { return !v.running() })
	select {
	case <-v.done:
		return v.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
