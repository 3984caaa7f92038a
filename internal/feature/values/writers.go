package values

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A node updates each merged value as a writer: a random ID, and a count of its updates. It
// persists both, so that restarts do not add writers to the value. The count promises that a value
// includes the writer's earlier updates. If the node cannot find those, for example because they
// are on the other side of a partition, it continues as a new writer.

const (
	// maxIdleWriters is the number of values whose writer state is cached. Without a datastore, the
	// node becomes a new writer of the others.
	maxIdleWriters = 4096
	// writerTTL is how long an unused writer stays in the datastore.
	writerTTL = 90 * 24 * time.Hour
	// writerRecordSize is the size of a persisted writer: its ID, its count, and the Unix time of the
	// last update, as 8 big-endian bytes each.
	writerRecordSize = 24
)

// writers holds this node's writer for each merged value that it updates.
type writers struct {
	store datastore.Datastore // nil disables persistence

	mu    sync.Mutex
	inUse map[string]*writer
	idle  lru.Cache[string, *writer]
}

// A writer is this node's state for updating one merged value.
type writer struct {
	users    int        // guarded by writers.mu
	renewing sync.Mutex // held by the read that renews the value

	turn   job.Mutex // held while an update is prepared; guards loaded
	loaded bool

	mu      sync.Mutex
	clock   *wire.Clock // the latest update; nil before the first
	needs   uint64      // the count that a value must have for the writer to continue in it
	seen    Value       // the value with that update, cached so that the next one needs no read
	pending bool        // the roots have not acknowledged the latest update
	synced  time.Time   // when seen was last merged with the roots' values
}

func newWriters(store datastore.Batching, prefix string) *writers {
	ws := &writers{inUse: make(map[string]*writer), idle: lru.MustNew[string, *writer](maxIdleWriters)}
	if store != nil {
		ws.store = namespace.Wrap(store, datastore.NewKey(prefix))
	}
	return ws
}

// acquire returns the writer for key. It stays the only one for that key until release.
func (ws *writers) acquire(key string) *writer {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w, ok := ws.inUse[key]
	if !ok {
		if w, ok = ws.idle.Peek(key); !ok {
			w = &writer{turn: job.NewMutex()}
		}
		ws.inUse[key] = w
	}
	w.users++
	return w
}

func (ws *writers) release(key string, w *writer) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w.users--
	if w.users == 0 {
		delete(ws.inUse, key)
	}
	if w.latest() != nil {
		ws.idle.Add(key, w)
	}
}

// load reads the writer's clock from the datastore, unless it has done so before. The caller must
// hold w.turn.
func (ws *writers) load(ctx context.Context, key string, w *writer) error {
	if w.loaded || ws.store == nil {
		return nil
	}
	b, err := ws.store.Get(ctx, storeKey(key))
	if err != nil && !errors.Is(err, datastore.ErrNotFound) {
		return fmt.Errorf("%w: cannot persist the writer: %w", overlay.ErrDatastore, err)
	}
	w.loaded = true
	if len(b) == writerRecordSize {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.clock = &wire.Clock{Writer: binary.BigEndian.Uint64(b), Count: binary.BigEndian.Uint64(b[8:])}
		w.needs = w.clock.Count
	}
	return nil
}

// persist saves the clock of an update that is about to be sent.
func (ws *writers) persist(ctx context.Context, key string, c *wire.Clock) error {
	if ws.store == nil {
		return nil
	}
	var b []byte
	for _, n := range [...]uint64{c.Writer, c.Count, uint64(time.Now().Unix())} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	if err := putDurably(ctx, ws.store, storeKey(key), b); err != nil {
		return fmt.Errorf("%w: cannot persist the writer: %w", overlay.ErrDatastore, err)
	}
	return nil
}

// expire deletes unused writers from the datastore now and once a day, until ctx is done. Deleting
// a writer is always safe, because the node then becomes a new writer.
func (ws *writers) expire(ctx context.Context) {
	for delay := time.Duration(0); ws.store != nil && job.Sleep(ctx, delay); delay = 24 * time.Hour {
		var unused []string
		for e, err := range datastore.QueryIter(ctx, ws.store, query.Query{}) {
			if err == nil && (len(e.Value) != writerRecordSize || time.Since(time.Unix(int64(binary.BigEndian.Uint64(e.Value[16:])), 0)) > writerTTL) {
				unused = append(unused, e.Key)
			}
		}
		for _, key := range unused {
			_ = ws.store.Delete(ctx, datastore.NewKey(key)) // The next run retries.
		}
	}
}

func (w *writer) latest() *wire.Clock {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.clock
}

// next returns the clock for an update that is merged into a value with the given clocks, and the
// writer's count in that value. It does not reuse the count of an update that was refused.
func (w *writer) next(base []*wire.Clock) (_ *wire.Clock, prior uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := slices.IndexFunc(base, func(c *wire.Clock) bool { return w.clock != nil && c.Writer == w.clock.Writer && c.Count >= w.needs })
	if i < 0 || base[i].Count+1 == 0 {
		return &wire.Clock{Writer: rand.Uint64(), Count: 1}, 0
	}
	return &wire.Clock{Writer: w.clock.Writer, Count: max(base[i].Count, w.clock.Count) + 1}, base[i].Count
}

// cacheTTL is how long a writer builds on its cached value. It is far below TTL, so that the cache
// cannot restore what has expired or been removed.
const cacheTTL = 10 * time.Minute

// cached returns the cached value, which is empty if it is too old.
func (w *writer) cached() Value {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.synced) > cacheTTL {
		w.seen = Value{}
	}
	return w.seen
}

// acknowledged is like cached, but the value is also empty if it may be refused by the roots.
func (w *writer) acknowledged() Value {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pending || time.Since(w.synced) > cacheTTL {
		return Value{}
	}
	return w.seen
}

// sent records an update that is about to be sent.
func (w *writer) sent(c *wire.Clock, v Value) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.seen.Bytes) == 0 {
		w.synced = time.Now() // v is based on a read.
	}
	w.clock, w.needs, w.seen, w.pending = c, c.Count, v, true
}

// confirmed merges the value that the roots have returned for the update c into the cache.
func (w *writer) confirmed(m Merges, c *wire.Clock, v Value) {
	seen := w.cached()
	both, err := m.mergeValues(seen, v)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pending = w.pending && w.clock != c
	if err == nil && len(seen.Bytes) > 0 && bytes.Equal(w.seen.Bytes, seen.Bytes) {
		w.seen, w.synced = both, time.Now()
	}
}

// refused discards the cache, so that later updates do not carry u. It reports whether one may
// already do so.
func (w *writer) refused(ctx context.Context, u update) (carried bool) {
	if w.turn.LockContext(ctx) != nil { // An update that is being prepared builds on u.
		return true
	}
	defer w.turn.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen = Value{}
	if w.clock != u.clock {
		return true
	}
	w.needs = u.prior
	return false
}
