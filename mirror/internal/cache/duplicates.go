package cache

import (
	"cmp"
	"io"
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// The cache drops its copy of a blob that is also in a shared directory. But containerd may discard
// a layer once the image is unpacked, which can take any time. So the cache waits for the usual
// time, and then keeps containerd's file open, to copy it back if it is deleted after all.

const (
	// unpackTime is how long both copies are kept.
	unpackTime = 30 * time.Second
	// holdTime is how long the shared file then stays open.
	holdTime = time.Hour
	// maxHeld limits the open files. Further duplicates wait.
	maxHeld = 1000
)

// duplicates drops the cache's copies of shared files, and copies shared files into the cache.
type duplicates struct {
	local     *inventory
	verifier  *verifier
	announcer *announcer

	replaces atomic.Bool // see Cache.DropDuplicates

	// Only run uses these.
	seen map[Digest]time.Time // since when there are two copies
	held map[Digest]heldFile
}

type heldFile struct {
	*blobs.Reader
	since time.Time
}

// DropDuplicates makes the cache delete its copies of shared files. Otherwise it evicts them first.
func (c *Cache) DropDuplicates() { c.duplicates.replaces.Store(true) }

// run handles the duplicates after each scan of the shared directories, until scanned is closed.
func (all *duplicates) run(scanned <-chan struct{}) {
	all.held = map[Digest]heldFile{}
	for range scanned {
		all.release()
		all.dropSettled()
	}
	for _, file := range all.held { // unordered: each for itself
		file.Close()
	}
}

// release closes the held files that have lasted, and copies back those that are gone.
func (all *duplicates) release() {
	for d, file := range all.held { // unordered: each for itself
		if !all.local.has(d) {
			if err := all.copyIn(d, file.Reader); err != nil {
				logger.Infow("cannot keep a file that has left a shared directory", "sha256", d, "error", err)
			}
		} else if time.Since(file.since) < holdTime && !all.local.store.Has(d) {
			continue
		}
		file.Close()
		delete(all.held, d)
	}
}

// dropSettled drops the duplicates that have outlasted unpacking. The Hugging Face client keeps its
// files, so those need not wait.
func (all *duplicates) dropSettled() {
	before := all.seen
	all.seen = map[Digest]time.Time{}
	for _, d := range all.local.store.Digests() {
		if !all.local.shared.contains(d) {
			continue
		}
		all.local.store.EvictFirst(d, true)
		if _, held := all.held[d]; held || !all.replaces.Load() || all.local.store.Pinned(d) {
			continue
		}
		all.seen[d] = cmp.Or(before[d], time.Now())
		if all.local.shared.inHubCache(d) || (time.Since(all.seen[d]) >= unpackTime && len(all.held) < maxHeld) {
			all.drop(d)
		}
	}
}

// drop deletes the cache's copy if the shared one is valid.
func (all *duplicates) drop(d Digest) {
	file, err := all.local.shared.open(d)
	if err != nil {
		return
	}
	v := all.verifier.verifyIf(d, file, (*verification).due)
	<-v.done
	if v.err != nil {
		all.local.store.EvictFirst(d, false)
	} else if all.local.store.RemoveUnpinned(d) && !all.local.shared.inHubCache(d) {
		all.held[d] = heldFile{file, time.Now()}
		return
	}
	file.Close()
}

// copyIn verifies and stores another program's file.
func (all *duplicates) copyIn(d Digest, file *blobs.Reader) error {
	l, began, err := all.local.store.Begin(d)
	if err != nil || !began {
		return cmp.Or(err, fs.ErrExist)
	}
	defer all.announcer.reannounceLater(d)
	from := all.verifier.withSlot(file)
	if err = l.Restart(); err == nil {
		err = l.SetSize(file.Have())
	}
	if err == nil {
		_, err = io.Copy(l, from)
	}
	from.release()
	if err == nil {
		err = l.Finish()
	}
	if err != nil {
		l.Fail(err)
	}
	return err
}
