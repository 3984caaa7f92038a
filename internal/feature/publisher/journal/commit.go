package journal

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/ipfs/go-datastore"
)

// A change is a state transition of the record at key. A transition to None deletes the record.
type change struct {
	key     datastore.Key
	was, is State
	value   []byte // unless is is None
}

func (o change) addsSegment() bool {
	return o.was == None && strings.HasPrefix(o.key.String(), descriptors)
}

// A commitGroup is a set of changes that share one commit, and therefore one disk sync.
type commitGroup struct {
	changes []change
	done    chan struct{}
	err     error // valid once done is closed
}

// groupCommit persists changes. Callers that arrive during a commit join the next group, and the
// first of them commits it for all.
func (j *Journal) groupCommit(ctx context.Context, changes []change) error {
	g, first := j.joinNextCommit(changes)
	if first {
		j.commits.Lock()
		defer j.commits.Unlock()
		j.mu.Lock()
		j.nextCommit = nil
		j.mu.Unlock()
		g.err = j.commit(context.WithoutCancel(ctx), g.changes) // Other callers depend on this commit.
		close(g.done)
	}
	<-g.done
	return g.err
}

func (j *Journal) joinNextCommit(changes []change) (g *commitGroup, first bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.nextCommit == nil {
		j.nextCommit, first = &commitGroup{done: make(chan struct{})}, true
	}
	j.nextCommit.changes = append(j.nextCommit.changes, changes...)
	return j.nextCommit, first
}

// notAttempted is the error of a commit that failed before it wrote any record.
type notAttempted struct{ error }

func (e notAttempted) Unwrap() error { return e.error }

// commit first persists a tally that excludes the changed records, then the changes themselves.
func (j *Journal) commit(ctx context.Context, changes []change) error {
	before := j.tally.clone()
	for _, o := range changes {
		j.tally.exclude(o.key, o.was)
	}
	if err := j.put(ctx, tallyKey, j.tally.encode()); err != nil {
		j.tally = before
		return notAttempted{err}
	}
	if err := apply(ctx, j.store, changes); err != nil {
		return err
	}
	for _, o := range changes {
		j.tally.include(o.key, o.is)
	}
	if len(changes) > maxUncertain || slices.ContainsFunc(changes, change.addsSegment) {
		j.shrinkTally(ctx)
	}
	return nil
}

// maxUncertain is the number of uncertain keys that the persisted tally may list until the next
// commit. Each takes about 70 bytes.
const maxUncertain = 100

// shrinkTally rewrites the tally without the keys that are no longer uncertain. A failure is
// harmless: the old tally is larger, but still correct.
func (j *Journal) shrinkTally(ctx context.Context) { _ = j.put(ctx, tallyKey, j.tally.encode()) }

func (j *Journal) put(ctx context.Context, at datastore.Key, value []byte) error {
	return errors.Join(j.store.Put(ctx, at, value), j.store.Sync(ctx, at))
}

func apply(ctx context.Context, store datastore.Batching, changes []change) error {
	b, err := store.Batch(ctx)
	if errors.Is(err, datastore.ErrBatchUnsupported) {
		b, err = datastore.NewBasicBatch(store), nil
	}
	if err != nil {
		return err
	}
	for _, o := range changes {
		if o.is == None {
			err = b.Delete(ctx, o.key)
		} else {
			err = b.Put(ctx, o.key, o.value)
		}
		if err != nil {
			return err
		}
	}
	if err := b.Commit(ctx); err != nil {
		return err
	}
	return store.Sync(ctx, datastore.NewKey("/"))
}
