package cache

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// withdrawTimeout bounds the withdrawal of blobs, which delays their eviction.
const withdrawTimeout = 2 * time.Second

// guid returns the GUID of a blob. It is derived from the multihash, so that programs that know the
// blob by its CID find it too.
func guid(d Digest) tapestry.GUID {
	sum, err := multihash.Encode(d[:], multihash.SHA2_256)
	if err != nil {
		panic(err) // the length is right
	}
	return tapestry.GUIDFromMultihash(sum)
}

func (c *Cache) private(d Digest) bool { return c.cfg.Private != nil && c.cfg.Private(d) }

// offered reports whether d should be announced.
func (c *Cache) offered(d Digest) bool {
	_, record := c.records.Load(d)
	return record || c.shared.contains(d) || c.hasPublicCopy(d)
}

// hasPublicCopy reports whether peers may have the cache's own copy, which may still be arriving.
func (c *Cache) hasPublicCopy(d Digest) bool {
	return (c.store.Arrives(d) || c.store.Has(d)) && !c.private(d)
}

// Announce announces, in the background, that Config.Records has a record for d.
func (c *Cache) Announce(d Digest) {
	c.records.Store(d, struct{}{})
	c.Reannounce(d)
}

// Withdraw undoes Announce. A blob with that digest stays announced.
func (c *Cache) Withdraw(d Digest) {
	c.records.Delete(d)
	c.Reannounce(d)
}

// Reannounce announces or withdraws d in the background, after Config.Private has changed for it.
func (c *Cache) Reannounce(d Digest) { c.group.Go(func() { c.reannounce(d) }) }

// reannounce announces or withdraws d, and retries in the background if the overlay is busy.
func (c *Cache) reannounce(d Digest) {
	err := c.tryAnnounce(d)
	if err == nil {
		return
	}
	c.group.Go(func() { // a download does not wait for the retries
		for attempt := range maxAnnounceRetries {
			if !job.Sleep(c.ctx, job.Jitter(announceBackoff.Delay(attempt))) {
				return
			}
			if err = c.tryAnnounce(d); err == nil {
				return
			}
		}
		if !errors.Is(err, tapestry.ErrNotJoined) && c.ctx.Err() == nil { // announceAll waits for the join
			logger.Warnw("cannot announce a file, so peers will not find it until the next start", "sha256", d, "error", err)
		}
	})
}

const maxAnnounceRetries = 8

var announceBackoff = job.Backoff{Min: 250 * time.Millisecond, Max: 30 * time.Second}

// tryAnnounce repeats its work if the answer has changed meanwhile, so that concurrent calls end in
// the right state.
func (c *Cache) tryAnnounce(d Digest) (err error) {
	for c.ctx.Err() == nil {
		offered := c.offered(d)
		if err = nil; offered {
			err = c.publish(d)
		} else {
			c.withdraw([]Digest{d})
		}
		if c.offered(d) == offered {
			break
		}
	}
	return err
}

// announceAll announces what is on disk, and withdraws what is no longer there.
func (c *Cache) announceAll() {
	_, _, err := c.shared.scan() // clients need these files even if the node cannot join
	if c.node.WaitReady(c.ctx) != nil {
		return
	}
	all := c.digests()
	if c.cfg.Announced != nil {
		for _, d := range c.cfg.Announced() {
			c.records.Store(d, struct{}{})
			all = append(all, d)
		}
	}
	all = slices.DeleteFunc(all, func(d Digest) bool { return !c.offered(d) })
	here := map[tapestry.GUID]bool{}
	for g := range guids(all) {
		here[g] = true
	}
	var gone []tapestry.GUID
	for g := range c.node.PublishedIn(c.cfg.App) {
		if !here[g] {
			gone = append(gone, g)
		}
	}
	_, withdrawErr := c.node.UnpublishObjects(c.ctx, c.cfg.App, slices.Values(gone))
	_, publishErr := c.node.PublishObjects(c.ctx, c.cfg.App, guids(all))
	if err = errors.Join(err, withdrawErr, publishErr); err != nil && c.ctx.Err() == nil {
		logger.Warnw("cannot announce all files", "error", err)
	}
	c.withdraw(all) // those that have been evicted or become private meanwhile
	if errors.Is(err, tapestry.ErrDatastore) {
		c.group.Go(func() { c.retryAnnounce(all) })
	}
}

// retryAnnounce publishes those of the digests that are still offered, once the datastore accepts
// writes again.
func (c *Cache) retryAnnounce(digests []Digest) {
	backoff := job.Backoff{Min: time.Second, Max: 30 * time.Second}
	for job.Sleep(c.ctx, backoff.Next()) {
		digests = slices.DeleteFunc(digests, func(d Digest) bool { return !c.offered(d) })
		_, err := c.node.PublishObjects(c.ctx, c.cfg.App, guids(digests))
		c.withdraw(digests)
		if !errors.Is(err, tapestry.ErrDatastore) {
			return
		}
	}
}

// withdraw withdraws those of the digests that are no longer offered.
func (c *Cache) withdraw(digests []Digest) {
	gone := slices.DeleteFunc(slices.Clone(digests), c.offered)
	if len(gone) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, withdrawTimeout)
	defer cancel()
	if _, err := c.node.UnpublishObjects(ctx, c.cfg.App, guids(gone)); err != nil && c.ctx.Err() == nil {
		logger.Infow("cannot withdraw evicted files", "files", len(gone), "error", err)
	}
}

const (
	// singleBurst is the number of blobs in quick succession that are announced one by one. Further
	// ones wait for each other, because a batch needs only one signature.
	singleBurst = 8
	// A batch ends after a pause of batchDelay, at minBatch blobs, or after maxBatchDelay. Until
	// then, peers find a blob through its claim.
	batchDelay    = 300 * time.Millisecond
	minBatch      = 32 // see tapestry.Node.PublishObjects
	maxBatchDelay = claimTTL / 2
)

// A batcher collects the blobs that are announced together.
type batcher struct {
	mu     sync.Mutex
	last   time.Time // of the latest announcement
	streak int       // announcements since the last pause of batchDelay
	open   *batch    // nil if none is collecting
}

type batch struct {
	digests []Digest
	done    chan struct{}
	err     error
}

// add returns the batch for d, and whether the caller must send it. It returns nil if d should be
// announced at once.
func (b *batcher) add(d Digest) (_ *batch, first bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.last) >= batchDelay {
		b.streak = 0
	}
	b.last = time.Now()
	b.streak++
	if b.streak <= singleBurst {
		return nil, false
	}
	first = b.open == nil
	if first {
		b.open = &batch{done: make(chan struct{})}
	}
	if !slices.Contains(b.open.digests, d) {
		b.open.digests = append(b.open.digests, d)
	}
	return b.open, first
}

// collect waits until the open batch is complete, and closes it.
func (b *batcher) collect(ctx context.Context) {
	for began, complete := time.Now(), false; !complete; {
		stopped := !job.Sleep(ctx, batchDelay)
		b.mu.Lock()
		complete = stopped || time.Since(b.last) >= batchDelay || len(b.open.digests) >= minBatch || time.Since(began) >= maxBatchDelay
		if complete {
			b.open = nil
		}
		b.mu.Unlock()
	}
}

// publish announces d, alone or in a batch.
func (c *Cache) publish(d Digest) error {
	b, first := c.batcher.add(d)
	if b == nil {
		return c.node.PublishObject(c.ctx, guid(d), c.cfg.App)
	}
	if first {
		c.batcher.collect(c.ctx)
		_, b.err = c.node.PublishObjects(c.ctx, c.cfg.App, guids(b.digests))
		close(b.done)
	}
	<-b.done
	return b.err
}
