package overlay

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// StoreGrace is how long a call whose context is done still waits for the datastore. It lets a
// working disk finish, so that only a stalled one leaves the result of a write open.
const StoreGrace = 250 * time.Millisecond

// finalGrace replaces StoreGrace for the calls of FinalWrites.
const finalGrace = 2 * time.Second

type finalKey struct{}

// FinalWrites returns the context in which a node that stops saves what it would otherwise lose. A
// slow disk gets more time for each such write.
func FinalWrites() context.Context { return context.WithValue(context.Background(), finalKey{}, true) }

// storeCloseTimeout is how long Close waits for the operations that callers have abandoned.
const storeCloseTimeout = time.Second

// A boundedStore makes reads and writes return when their context is done, although datastores such
// as LevelDB ignore it. An abandoned write is like a failed one: it may or may not take effect, but
// it does so before any later operation. Queries are not bounded.
type boundedStore struct {
	datastore.Batching
	tasks job.Detacher

	waiting     context.Context // done when callers without a deadline must stop waiting too
	stopWaiting context.CancelFunc
	open        context.Context // done when the operations themselves are canceled
	cancel      context.CancelFunc
}

func newBoundedStore(store datastore.Batching) *boundedStore {
	s := &boundedStore{Batching: store}
	s.waiting, s.stopWaiting = context.WithCancel(context.Background())
	s.open, s.cancel = context.WithCancel(context.Background())
	return s
}

// PutSynced writes an entry to the node's datastore, and makes it durable.
func (n *Node) PutSynced(ctx context.Context, key datastore.Key, value []byte) error {
	return errors.Join(n.Store.Put(ctx, key, value), n.Store.Sync(ctx, key))
}

// StopWaitingForStore limits all current and future waits for the datastore to StoreGrace, so that
// the features can stop while the disk is stalled.
func (n *Node) StopWaitingForStore() { n.store.stopWaiting() }

// OnStopWaitingForStore calls f after StopWaitingForStore, for other waits for the same disk.
func (n *Node) OnStopWaitingForStore(f func()) { context.AfterFunc(n.store.waiting, f) }

// ReleaseStore makes all further writes to the datastore fail. It cancels the abandoned operations,
// waits briefly for them, and reports whether all have ended.
func (n *Node) ReleaseStore() bool {
	n.store.cancel()
	ctx, cancel := context.WithTimeout(context.Background(), storeCloseTimeout)
	defer cancel()
	return n.store.tasks.Wait(ctx) == nil
}

func (s *boundedStore) do(ctx context.Context, op func(context.Context) error) error {
	if s.open.Err() != nil {
		return ErrClosed
	}
	wait, cancel := job.WithCancelOf(ctx, s.waiting)
	defer cancel()
	grace := StoreGrace
	if ctx.Value(finalKey{}) != nil {
		grace = finalGrace
	}
	var opErr error
	err := s.tasks.Do(wait, grace, func() {
		ctx, cancel := job.WithCancelOf(context.WithoutCancel(ctx), s.open)
		defer cancel()
		opErr = op(ctx)
	})
	if err != nil {
		return fmt.Errorf("no response: %w", err)
	}
	return opErr
}

// Get implements datastore.Read.
func (s *boundedStore) Get(ctx context.Context, k datastore.Key) ([]byte, error) {
	var value []byte
	err := s.do(ctx, func(ctx context.Context) (err error) {
		value, err = s.Batching.Get(ctx, k)
		return err
	})
	if err != nil {
		return nil, err
	}
	return value, nil
}

// Put implements datastore.Write.
func (s *boundedStore) Put(ctx context.Context, k datastore.Key, value []byte) error {
	return s.do(ctx, func(ctx context.Context) error { return s.Batching.Put(ctx, k, value) })
}

// Delete implements datastore.Write.
func (s *boundedStore) Delete(ctx context.Context, k datastore.Key) error {
	return s.do(ctx, func(ctx context.Context) error { return s.Batching.Delete(ctx, k) })
}

// Sync implements datastore.Datastore.
func (s *boundedStore) Sync(ctx context.Context, prefix datastore.Key) error {
	return s.do(ctx, func(ctx context.Context) error { return s.Batching.Sync(ctx, prefix) })
}

// Batch implements datastore.Batching.
func (s *boundedStore) Batch(ctx context.Context) (datastore.Batch, error) {
	b, err := s.Batching.Batch(ctx)
	if err != nil {
		return nil, err
	}
	return boundedBatch{b, s}, nil
}

type boundedBatch struct {
	datastore.Batch
	store *boundedStore
}

// Commit implements datastore.Batch.
func (b boundedBatch) Commit(ctx context.Context) error { return b.store.do(ctx, b.Batch.Commit) }
