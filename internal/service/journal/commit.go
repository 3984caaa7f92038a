package journal

import (
	"context"
	"errors"

	"github.com/ipfs/go-datastore"
)

// change is one write: the record at place changes its state. The state None deletes it.
type change struct {
	place   datastore.Key
	was, is State
}

// commitGroup has the writes of one commit. A disk takes as long for many as for one.
type commitGroup struct {
	changes []change
	done    chan struct{}
	err     error // once done is closed
}

// commitTogether writes changes to the disk. While a commit is under way, other callers gather: the
// first of them makes the next commit, for all of them.
func (j *Journal) commitTogether(ctx context.Context, changes []change) error {
	g, first := j.joinNextCommit(changes)
	if first {
		j.commits.Lock()
		defer j.commits.Unlock()
		j.mu.Lock()
		j.nextCommit = nil
		j.mu.Unlock()
		g.err = j.commit(context.WithoutCancel(ctx), g.changes) // other callers depend on it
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

// commit writes first the tally of the records that changes do not change, then changes.
func (j *Journal) commit(ctx context.Context, changes []change) error {
	before := j.tally.clone()
	for _, o := range changes {
		j.tally.exclude(o.place, o.was)
	}
	if err := j.put(ctx, tallyKey, j.tally.encode()); err != nil {
		j.tally = before // nothing of changes was tried
		return err
	}
	if err := j.apply(ctx, changes); err != nil {
		return err
	}
	for _, o := range changes {
		j.tally.include(o.place, o.is)
	}
	if len(changes) > manyDoubts {
		j.shrinkTally(ctx)
	}
	return nil
}

// manyDoubts is how many keys in doubt may stay in the datastore until the next commit. Each takes
// some 70 bytes.
const manyDoubts = 100

// shrinkTally writes the tally without the keys that are no longer in doubt. If that fails, the old
// tally is still right, only longer.
func (j *Journal) shrinkTally(ctx context.Context) { _ = j.put(ctx, tallyKey, j.tally.encode()) }

func (j *Journal) put(ctx context.Context, at datastore.Key, value []byte) error {
	return errors.Join(j.store.Put(ctx, at, value), j.store.Sync(ctx, at))
}

func (j *Journal) apply(ctx context.Context, changes []change) error {
	b, err := j.store.Batch(ctx)
	if errors.Is(err, datastore.ErrBatchUnsupported) {
		b, err = datastore.NewBasicBatch(j.store), nil
	}
	if err != nil {
		return err
	}
	for _, o := range changes {
		if o.is == None {
			err = b.Delete(ctx, o.place)
		} else {
			err = b.Put(ctx, o.place, encode(o.place, o.is))
		}
		if err != nil {
			return err
		}
	}
	if err := b.Commit(ctx); err != nil {
		return err
	}
	return j.store.Sync(ctx, datastore.NewKey("/"))
}
