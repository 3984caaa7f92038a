package fanout

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
	dssync "github.com/ipfs/go-datastore/sync"
)

const writeDelay = 50 * time.Millisecond

// A slowDisk syncs each write, as LevelDB does.
type slowDisk struct{ datastore.Batching }

func (d slowDisk) Put(ctx context.Context, k datastore.Key, value []byte) error {
	time.Sleep(writeDelay) // bubble: the calling test's
	return d.Batching.Put(ctx, k, value)
}

func (d slowDisk) Batch(ctx context.Context) (datastore.Batch, error) {
	b, err := d.Batching.Batch(ctx)
	return slowBatch{b}, err
}

type slowBatch struct{ datastore.Batch }

func (b slowBatch) Commit(ctx context.Context) error {
	time.Sleep(writeDelay) // bubble: the calling test's
	return b.Batch.Commit(ctx)
}

func (m *member) restartOn(store datastore.Batching) {
	m.service.Stop()
	m.cfg.Datastore = store
	m.start()
}

// sendFrom makes the given number of callers send concurrently.
func (m *member) sendFrom(callers, each int, then func(context.Context, *member)) {
	var calls sync.WaitGroup
	for range callers {
		calls.Go(func() {
			for range each {
				m.send(m.mesh.t.Context(), 0, time.Second, then)
			}
		})
	}
	calls.Wait()
}

// A message costs one write, which concurrent calls share. A restart afterwards reports no loss.
func TestConcurrentCallsShareWrites(t *testing.T) {
	t.Parallel()
	const each = 5
	for callers, writes := range map[int]time.Duration{1: 1, 32: 3} {
		inMesh(t, 0, func(t *testing.T, w *mesh, a, b *member) {
			fast := b.cfg.Datastore
			b.restartOn(slowDisk{fast})
			began := time.Now()
			a.sendFrom(callers, each, nil)
			if took, limit := time.Since(began), each*(writes*writeDelay+2*meshLatency); took > limit {
				t.Errorf("%d callers took %v, want at most %v", callers, took, limit)
			}
			w.settle()
			b.restartOn(fast)
		})
	}
}

// Whenever a subscriber ends within a burst, it handles nothing twice and counts every loss. Only
// a crash makes it count too many.
func TestRestartDuringSharedWrite(t *testing.T) {
	t.Parallel()
	const callers = 8
	for i := range 2 * callers {
		synctest.Test(t, func(t *testing.T) {
			w, last, crashes := newMesh(t, 2), 1+i/2, i%2 == 0
			a, b := w.members[0], w.members[1]
			w.greet(1)
			store, handled, ended := b.cfg.Datastore, 0, make(chan struct{})
			b.restartOn(slowDisk{store})
			old := b.service
			w.tasks.Go(func() {
				a.sendFrom(callers, 1, func(ctx context.Context, at *member) {
					if at != b {
						return
					}
					if handled++; handled == last {
						if crashes {
							store = copyOf(t, store)
						}
						close(ended)
						<-old.group.Context().Done()
					}
				})
			})
			<-ended
			b.restartOn(store)
			w.settle()
			w.greet(1)
			if !crashes {
				w.checkCounts()
			}
			w.locked(func() {
				if f := w.feed(feedKey{from: 0, to: 1}); len(f.got)+f.missed < callers+2 {
					t.Errorf("end in handler %d: %d were handled and %d counted", last, len(f.got), f.missed)
				}
			})
		})
	}
}

func copyOf(t *testing.T, store datastore.Datastore) datastore.Batching {
	other := dssync.MutexWrap(datastore.NewMapDatastore())
	for e, err := range datastore.QueryIter(t.Context(), store, query.Query{}) {
		if err != nil || other.Put(t.Context(), datastore.RawKey(e.Key), e.Value) != nil {
			t.Error("cannot copy the datastore", err)
		}
	}
	return other
}

// The next run would take an empty note for the record of a message, which never expires.
func TestUnorderedStreamLeavesNoNote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newMesh(t, 2)
		a, b := w.members[0], w.members[1]
		a.cfg.Key = nil
		a.restartOn(nil)
		a.send(t.Context(), 0, time.Second, nil)
		time.Sleep(time.Hour)                         // bubble: the test's
		if n := entries(t, b.cfg.Datastore); n != 1 { // since
			t.Errorf("the datastore has %d entries", n)
		}
	})
}
