package journal

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// The versions of the datastore layout. A journal stays at the first until it gets a segment.
const (
	recordsFormat  = "1"
	segmentsFormat = "2"
)

var versionKey = datastore.NewKey("version")

// ErrNewer reports that the journal has a format that this release cannot read.
var ErrNewer = errors.New("written by a newer version")

// A Journal durably records which objects a node publishes. It is safe for concurrent use.
type Journal struct {
	store  datastore.Batching // namespaced by prefix
	prefix datastore.Key

	deadlines *guidLog[deadline]

	mu       sync.Mutex
	locked   map[idspace.ID]bool // objects held by an Entries, in any application
	unlocked *sync.Cond          // broadcast by Unlock
	index    index
	segments catalog.Set[segmentState]
	dirty    map[*segment]bool // segments whose descriptors may differ from memory
	// unconfirmed holds the keys recorded for a publish that has not succeeded yet. If every call for
	// such a key fails, the caller removes the record.
	unconfirmed map[pointers.Key]bool
	nextCommit  *commitGroup // changes waiting for the next commit, or nil

	segmentWrites job.Mutex // held while a list or descriptors are written
	format        string    // guarded by segmentWrites

	commits job.Mutex // held during a commit
	tally   tally     // guarded by commits
}

// Open opens the journal of the node self in a network, and returns its records. An unreadable
// record is an error, because skipping it could silently lose an object or revive a withdrawn one.
func Open(ctx context.Context, store datastore.Batching, network string, self idspace.ID) (*Journal, *Records, error) {
	prefix := datastore.NewKey("/tapestry/" + network + "/" + self.String() + "/published")
	j := &Journal{
		store: namespace.Wrap(store, prefix), prefix: prefix, segmentWrites: job.NewMutex(), commits: job.NewMutex(),
		locked: map[idspace.ID]bool{}, index: newIndex(), unconfirmed: map[pointers.Key]bool{},
		dirty: map[*segment]bool{}, tally: tally{uncertain: map[datastore.Key]bool{}},
	}
	j.deadlines = newLog[deadline](j.store, deadlinePages, "start once without WithProvideTTL to discard all deadlines")
	j.unlocked = sync.NewCond(&j.mu)
	if err := j.checkVersion(ctx); err != nil {
		return nil, nil, err
	}
	// The previous run may have ended between a write and its sync.
	if err := j.store.Sync(ctx, datastore.NewKey("/")); err != nil {
		return nil, nil, fmt.Errorf("syncing %s: %w", prefix, err)
	}
	written, tallyErr := j.readTally(ctx)
	all, found, err := j.load(ctx, written)
	if err == nil {
		err = tallyErr
	}
	if err == nil && written != nil {
		err = j.withRecoveryHint(written.verify(found))
		if err == nil && len(written.uncertain) > maxUncertain {
			j.shrinkTally(ctx)
		}
	}
	if err == nil {
		err = j.recoverRemovals(ctx, all)
	}
	if err == nil && j.format == segmentsFormat {
		j.deleteOrphans(ctx, lists)
		j.deleteOrphans(ctx, rootHashes)
	}
	return j, all, err
}

func (j *Journal) checkVersion(ctx context.Context) error {
	b, err := j.store.Get(ctx, versionKey)
	at := j.prefix.Child(versionKey)
	switch {
	case errors.Is(err, datastore.ErrNotFound):
		if err := j.put(ctx, versionKey, []byte(recordsFormat)); err != nil {
			return fmt.Errorf("writing %s: %w", at, err)
		}
	case err != nil:
		return fmt.Errorf("reading %s: %w", at, err)
	case string(b) != recordsFormat && string(b) != segmentsFormat:
		return fmt.Errorf("%w: %s is %q, this program reads %q: run the one that wrote it, or a newer one; nothing was changed", ErrNewer, at, b, segmentsFormat)
	}
	j.format = string(b)
	return nil
}

// readTally returns the persisted tally, or nil if there is none.
func (j *Journal) readTally(ctx context.Context) (*tally, error) {
	b, err := j.store.Get(ctx, tallyKey)
	switch {
	case errors.Is(err, datastore.ErrNotFound):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("reading %s: %w", j.prefix.Child(tallyKey), err)
	}
	t, err := decodeTally(b)
	return t, j.withRecoveryHint(err)
}

// withRecoveryHint wraps a tally error with recovery instructions. It returns nil if err is nil.
func (j *Journal) withRecoveryHint(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: the datastore is damaged: %w; restore it, or delete %s to continue with the remaining records, and republish the missing objects",
		j.prefix, err, j.prefix.Child(tallyKey))
}

// load streams all records into the index and the tally. found is the tally of the records that
// written does not list as uncertain.
func (j *Journal) load(ctx context.Context, written *tally) (all *Records, found tally, err error) {
	all, damaged := newRecords(), 0
	count := func(at datastore.Key, s State) {
		j.tally.include(at, s)
		if written == nil || !written.uncertain[at] {
			found.include(at, s)
		}
	}
	if err := j.loadSegments(ctx, func(at datastore.Key) { count(at, Published) }); err != nil {
		return nil, found, err
	}
	for entry, queryErr := range datastore.QueryIter(ctx, j.store, query.Query{Prefix: objects}) {
		if queryErr != nil {
			return nil, found, fmt.Errorf("reading %s: %w", j.prefix, queryErr)
		}
		at := datastore.NewKey(entry.Key)
		r, decodeErr := decode(at, entry.Value)
		if decodeErr != nil {
			damaged++
			if damaged == 1 {
				err = j.damaged(at, decodeErr)
			}
			continue
		}
		all.add(r)
		j.index.set(r.Key, r.State)
		count(at, r.State)
	}
	all.Segments = j.effectiveSegments(all)
	if damaged > 1 {
		err = fmt.Errorf("%d records are damaged, one of them: %w", damaged, err)
	}
	return all, found, err
}

func (j *Journal) damaged(at datastore.Key, err error) error {
	return fmt.Errorf("record %s is damaged: %w; delete it or restore the datastore, and republish the missing objects",
		j.prefix.Child(at), err)
}
