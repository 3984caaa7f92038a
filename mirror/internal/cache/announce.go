package cache

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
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

func guids(all []blobs.Digest) iter.Seq[tapestry.GUID] {
	return func(yield func(tapestry.GUID) bool) {
		for _, d := range all {
			if !yield(guid(d)) {
				return
			}
		}
	}
}

// An announcer keeps what the node publishes equal to what the cache offers to peers.
type announcer struct {
	node  *tapestry.Node
	app   tapestry.AppID
	local *inventory
	group *job.Group

	records sync.Map // set of the digests for which Config.Records has a record
	batcher batcher
}

// offered reports whether d should be announced.
func (a *announcer) offered(d Digest) bool {
	_, record := a.records.Load(d)
	return record || a.local.shared.contains(d) || a.local.hasPublicCopy(d)
}

// addRecord announces a record for d in the background.
func (a *announcer) addRecord(d Digest) {
	a.records.Store(d, struct{}{})
	a.reannounceLater(d)
}

// removeRecord undoes addRecord. A blob with that digest stays announced.
func (a *announcer) removeRecord(d Digest) {
	a.records.Delete(d)
	a.reannounceLater(d)
}

// reannounceLater announces or withdraws d in the background.
func (a *announcer) reannounceLater(d Digest) { a.group.Go(func() { a.reannounce(d) }) }

// reannounce announces or withdraws d, and retries in the background if the overlay is busy.
func (a *announcer) reannounce(d Digest) {
	err := a.tryAnnounce(d)
	if err == nil {
		return
	}
	a.group.Go(func() { // a download does not wait for the retries
		for attempt := range maxAnnounceRetries {
			if !job.Sleep(a.group.Context(), job.Jitter(announceBackoff.Delay(attempt))) {
				return
			}
			if err = a.tryAnnounce(d); err == nil {
				return
			}
		}
		if !errors.Is(err, tapestry.ErrNotJoined) && a.group.Context().Err() == nil { // announceAll waits for the join
			logger.Warnw("cannot announce a file, so peers will not find it until the next start", "sha256", d, "error", err)
		}
	})
}

const maxAnnounceRetries = 8

var announceBackoff = job.Backoff{Min: 250 * time.Millisecond, Max: 30 * time.Second}

// tryAnnounce repeats its work if the answer has changed meanwhile, so that concurrent calls end in
// the right state.
func (a *announcer) tryAnnounce(d Digest) (err error) {
	for a.group.Context().Err() == nil {
		offered := a.offered(d)
		if err = nil; offered {
			err = a.publish(d)
		} else {
			a.withdraw([]Digest{d})
		}
		if a.offered(d) == offered {
			break
		}
	}
	return err
}

// awaitJoin waits until the node can announce, and reports whether it can.
func (a *announcer) awaitJoin() bool { return a.node.WaitReady(a.group.Context()) == nil }

// announceAll announces what is on disk, and withdraws what is no longer there. records lists
// the records on disk.
func (a *announcer) announceAll(records func() []Digest) {
	_, _, err := a.local.shared.scan() // clients need these files even if the node cannot join
	if !a.awaitJoin() {
		return
	}
	all := a.local.digests()
	for _, d := range records() {
		a.records.Store(d, struct{}{})
		all = append(all, d)
	}
	all = slices.DeleteFunc(all, func(d Digest) bool { return !a.offered(d) })
	here := map[tapestry.GUID]bool{}
	for g := range guids(all) {
		here[g] = true
	}
	var gone []tapestry.GUID
	for g := range a.node.PublishedIn(a.app) {
		if !here[g] {
			gone = append(gone, g)
		}
	}
	_, withdrawErr := a.node.UnpublishObjects(a.group.Context(), a.app, slices.Values(gone))
	_, publishErr := a.node.PublishObjects(a.group.Context(), a.app, guids(all))
	if err = errors.Join(err, withdrawErr, publishErr); err != nil && a.group.Context().Err() == nil {
		logger.Warnw("cannot announce all files", "error", err)
	}
	a.withdraw(all) // those that have been evicted or become private meanwhile
	if errors.Is(err, tapestry.ErrDatastore) {
		a.group.Go(func() { a.retryAnnounce(all) })
	}
}

// announceChanges announces the fresh digests, and withdraws those of gone that are not offered.
func (a *announcer) announceChanges(fresh, gone []Digest) error {
	gone = slices.DeleteFunc(gone, a.offered)
	_, publishErr := a.node.PublishObjects(a.group.Context(), a.app, guids(fresh))
	_, withdrawErr := a.node.UnpublishObjects(a.group.Context(), a.app, guids(gone))
	return errors.Join(publishErr, withdrawErr)
}

// retryAnnounce publishes those of the digests that are still offered, once the datastore accepts
// writes again.
func (a *announcer) retryAnnounce(digests []Digest) {
	backoff := job.Backoff{Min: time.Second, Max: 30 * time.Second}
	for job.Sleep(a.group.Context(), backoff.Next()) {
		digests = slices.DeleteFunc(digests, func(d Digest) bool { return !a.offered(d) })
		_, err := a.node.PublishObjects(a.group.Context(), a.app, guids(digests))
		a.withdraw(digests)
		if !errors.Is(err, tapestry.ErrDatastore) {
			return
		}
	}
}

// withdraw withdraws those of the digests that are no longer offered.
func (a *announcer) withdraw(digests []Digest) {
	gone := slices.DeleteFunc(slices.Clone(digests), a.offered)
	if len(gone) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(a.group.Context(), withdrawTimeout)
	defer cancel()
	if _, err := a.node.UnpublishObjects(ctx, a.app, guids(gone)); err != nil && a.group.Context().Err() == nil {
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
func (a *announcer) publish(d Digest) error {
	b, first := a.batcher.add(d)
	if b == nil {
		return a.node.PublishObject(a.group.Context(), guid(d), a.app)
	}
	if first {
		a.batcher.collect(a.group.Context())
		_, b.err = a.node.PublishObjects(a.group.Context(), a.app, guids(b.digests))
		close(b.done)
	}
	<-b.done
	return b.err
}
