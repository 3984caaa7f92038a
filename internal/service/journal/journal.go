package journal

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// format is the version of the layout in the datastore.
const format = "1"

var versionKey = datastore.NewKey("version")

// ErrNewer: the journal has a format that this version cannot read.
var ErrNewer = errors.New("written by a newer version")

// Journal records what a node publishes. Its methods may be called at the same time.
type Journal struct {
	store  datastore.Batching // below prefix
	prefix datastore.Key

	mu       sync.Mutex
	locked   map[pointers.Key]bool // objects that somebody has locked
	unlocked *sync.Cond            // something was unlocked
	index    index
	// unconfirmed has the objects that were recorded for a publish, but that no call has published
	// yet. If all these calls fail, the record is removed.
	unconfirmed map[pointers.Key]bool
	nextCommit  *commitGroup // the writes that wait for the next commit, nil if there are none

	commits sync.Mutex // held during a commit
	tally   tally      // guarded by commits
}

// Open opens the journal of the node self in a network, and returns what is recorded. A record that
// cannot be read is an error: without it an object could be lost, or a withdrawn one come back, and
// nobody would notice.
func Open(ctx context.Context, store datastore.Batching, network string, self idspace.ID) (*Journal, *Records, error) {
	prefix := datastore.NewKey("/tapestry/" + network + "/" + self.String() + "/published")
	j := &Journal{
		store: namespace.Wrap(store, prefix), prefix: prefix,
		locked: map[pointers.Key]bool{}, index: newIndex(), unconfirmed: map[pointers.Key]bool{}, tally: tally{doubts: map[datastore.Key]bool{}},
	}
	j.unlocked = sync.NewCond(&j.mu)
	if err := j.checkVersion(ctx); err != nil {
		return nil, nil, err
	}
	written, unread := j.readTally(ctx)
	all, found, err := j.load(ctx, written)
	switch {
	case err != nil:
	case unread != nil:
		err = unread
	case written != nil:
		err = j.lost(written.missing(found))
		if err == nil && len(written.doubts) > manyDoubts {
			j.shrinkTally(ctx)
		}
	}
	return j, all, err
}

func (j *Journal) checkVersion(ctx context.Context) error {
	b, err := j.store.Get(ctx, versionKey)
	at := j.prefix.Child(versionKey)
	switch {
	case errors.Is(err, datastore.ErrNotFound):
		if err := j.put(ctx, versionKey, []byte(format)); err != nil {
			return fmt.Errorf("writing %s: %w", at, err)
		}
	case err != nil:
		return fmt.Errorf("reading %s: %w", at, err)
	case string(b) != format:
		return fmt.Errorf("%w: %s is %q, this program reads %q: run the one that wrote it, or a newer one; nothing was changed", ErrNewer, at, b, format)
	}
	return nil
}

// readTally reads the tally that was written last, nil if there is none.
func (j *Journal) readTally(ctx context.Context) (*tally, error) {
	b, err := j.store.Get(ctx, tallyKey)
	switch {
	case errors.Is(err, datastore.ErrNotFound):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("reading %s: %w", j.prefix.Child(tallyKey), err)
	}
	t, err := decodeTally(b)
	return t, j.lost(err)
}

// lost adds to why what the user can do about missing records.
func (j *Journal) lost(why error) error {
	if why == nil {
		return nil
	}
	return fmt.Errorf("%s: the datastore is damaged: %w; restore it, or delete %s to go on with what is left, and publish again what is missing",
		j.prefix, why, j.prefix.Child(tallyKey))
}

// load reads all records, one at a time. found is the tally of those that are in no doubt.
func (j *Journal) load(ctx context.Context, written *tally) (all *Records, found tally, err error) {
	all, damaged := newRecords(), 0
	for entry, failed := range datastore.QueryIter(ctx, j.store, query.Query{Prefix: objects}) {
		if failed != nil {
			return nil, found, fmt.Errorf("reading %s: %w", j.prefix, failed)
		}
		at := datastore.NewKey(entry.Key)
		r, wrong := decode(at, entry.Value)
		if wrong != nil {
			if damaged++; damaged == 1 {
				err = j.damaged(at, wrong)
			}
			continue
		}
		all.add(r)
		j.index.set(r.Key, r.State)
		j.tally.include(at, r.State)
		if written == nil || !written.doubts[at] {
			found.include(at, r.State)
		}
	}
	if damaged > 1 {
		err = fmt.Errorf("%d records are damaged, one of them: %w", damaged, err)
	}
	return all, found, err
}

func (j *Journal) damaged(at datastore.Key, why error) error {
	return fmt.Errorf("record %s is damaged: %w; delete it or restore the datastore, and publish again what is missing",
		j.prefix.Child(at), why)
}
