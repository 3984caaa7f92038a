package ldbstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
	leveldb "github.com/ipfs/go-ds-leveldb"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// After a failed write, attempts to reopen the database back off exponentially from minReopenDelay
	// to maxReopenDelay.
	minReopenDelay = time.Second
	maxReopenDelay = 10 * time.Second
	// stallTimeout is the duration from which a write counts as stalled.
	stallTimeout = 30 * time.Second
	// stallProbeInterval separates the writes of AwaitStall.
	stallProbeInterval = 5 * time.Second
)

var errStalled = fmt.Errorf("the disk has not responded for over %v", stallTimeout)

// errReopening is returned while the database is closed or cannot be reopened yet.
var errReopening = errors.New("datastore is reopening after a write error")

// Store is a datastore that reopens its database after a failed write. LevelDB rejects all writes
// after one has failed, even if the disk was full only briefly. It is safe for concurrent use.
type Store struct {
	open     func() (datastore.Batching, error)
	openView func() (Reader, error) // the fallback if open fails
	probe    func() error           // tests whether the disk is writable, before the old database is closed
	onChange func(error)            // called with the error when writes start to fail, and with nil on recovery

	dbMu    sync.RWMutex // write-locked while the database is replaced
	db      Reader       // a view, or nil, if open has failed
	queries int          // open queries, which closing the database would truncate; guarded by mu

	reopenMu sync.Mutex // serializes attempts to reopen; guards deferred
	deferred []change   // see job.Deferrable
	mu       sync.Mutex
	writeErr error               // error of the last failed write; nil while healthy; guarded by mu
	writing  map[*time.Time]bool // the start of each write in flight; guarded by mu

	group *job.Group // runs reopenLoop; canceled by Close
}

// A Reader is a database that may not support writes.
type Reader interface {
	datastore.Read
	io.Closer
}

// A change modifies a database.
type change func(context.Context, datastore.Batching) error

var _ datastore.Batching = (*Store)(nil)

// Open opens or creates the LevelDB database in dir. onChange is called with the error when writes
// start to fail, and with nil when they succeed again. If the database can only be read, Open
// succeeds, and Err reports the cause.
func Open(dir string, onChange func(error)) (*Store, error) {
	return newStore(openLevelDB(dir), func() (Reader, error) { return OpenView(dir) }, spaceProbe(dir), onChange)
}

// newStore opens a store with the given database, view and disk probe.
func newStore(open func() (datastore.Batching, error), view func() (Reader, error), probe func() error, onChange func(error)) (*Store, error) {
	s := &Store{open: open, openView: view, probe: probe, onChange: onChange, writing: map[*time.Time]bool{}, group: job.NewGroup()}
	err := s.openDB()
	if s.db == nil || errors.Is(err, os.ErrPermission) { // The process probably runs as the wrong user.
		return nil, errors.Join(err, s.Close())
	}
	if err != nil {
		s.recordFailure(err)
	}
	return s, nil
}

// openLevelDB returns a function that opens the database in dir.
func openLevelDB(dir string) func() (datastore.Batching, error) {
	return func() (datastore.Batching, error) {
		if err := recoverFiles(dir); err != nil {
			return nil, err
		}
		// LevelDB would write a large batch as a transaction, which never releases its lock if the disk
		// is full.
		db, err := leveldb.NewDatastore(dir, &leveldb.Options{DisableLargeBatchTransaction: true})
		if err != nil {
			return nil, err // returning db would yield a non-nil interface holding a nil pointer
		}
		return &levelDB{db, querier{db: db.DB}}, nil
	}
}

// spaceProbe returns a function that tests whether the disk has enough free space to open the
// database in dir. On opening, LevelDB rewrites its write-ahead log as a table.
func spaceProbe(dir string) func() error {
	return func() error {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
		size := 256<<10 + logBytes(dir)
		// With a fixed name, crashes at this point leave at most one file behind.
		f, err := os.Create(filepath.Join(dir, "room"))
		if err != nil {
			return fmt.Errorf("%s: %w", dir, errors.Unwrap(err))
		}
		defer os.Remove(f.Name())
		zeros := make([]byte, 64<<10)
		for ; size > 0 && err == nil; size -= int64(len(zeros)) {
			_, err = f.Write(zeros)
		}
		err = errors.Join(err, f.Sync(), f.Close())
		if path := new(os.PathError); errors.As(err, &path) {
			err = fmt.Errorf("%s: %w", dir, path.Err) // hide the probe file's name from the user
		}
		return err
	}
}

// Err returns the error that makes writes fail, or nil if the store is healthy. The node includes
// it in its status (see tapestry.WithDatastore).
func (s *Store) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for began := range s.writing { // unordered: any will do
		if time.Since(*began) >= stallTimeout {
			return errStalled
		}
	}
	return s.writeErr
}

// AwaitStall returns an error once a write has stalled, or nil when ctx is done. It makes writes of
// its own, because the caller may be blocked on another file of the same disk.
func (s *Store) AwaitStall(ctx context.Context) error {
	for job.Sleep(ctx, stallProbeInterval) {
		switch err := s.Err(); err {
		case errStalled:
			return err
		case nil:
			go s.Delete(ctx, probeKey) // Err reports the outcome.
		}
	}
	return nil
}

// failure returns the error of the last failed write, or nil if the store has recovered.
func (s *Store) failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.writeErr
}

// trackWrite makes Err report a write that takes too long. The caller must call end.
func (s *Store) trackWrite() (end func()) {
	began := new(time.Now())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writing[began] = true
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.writing, began)
	}
}

// use calls f with the current database.
func (s *Store) use(f func(Reader) error) error {
	s.dbMu.RLock()
	defer s.dbMu.RUnlock()
	if s.db == nil {
		return errReopening
	}
	return f(s.db)
}

// write applies a change. If an earlier write failed, it first tries to reopen the database.
func (s *Store) write(ctx context.Context, c change) error {
	defer s.trackWrite()()
	if job.IsDeferrable(ctx) && !s.isClosed() {
		return s.writeOrDefer(ctx, c)
	}
	if s.failure() != nil {
		if err := s.reopen(); err != nil {
			return err
		}
	}
	return s.apply(ctx, c)
}

// writeOrDefer applies a change, or leaves it to reopen if writes fail.
func (s *Store) writeOrDefer(ctx context.Context, c change) error {
	s.reopenMu.Lock()
	defer s.reopenMu.Unlock()
	if s.failure() == nil {
		if err := s.apply(ctx, c); err == nil || s.failure() == nil {
			return err
		}
	}
	s.deferred = append(s.deferred, c)
	return nil
}

// apply applies a change to the current database, and records a failure.
func (s *Store) apply(ctx context.Context, c change) error {
	err := s.use(func(r Reader) error {
		if db, ok := r.(datastore.Batching); ok {
			return c(ctx, db)
		}
		return errReopening
	})
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) {
		s.recordFailure(err)
	}
	return err
}

// recordFailure records a write error. The first error after a healthy period starts reopenLoop.
func (s *Store) recordFailure(err error) {
	s.mu.Lock()
	first := s.writeErr == nil
	s.writeErr = err
	s.mu.Unlock()
	if first && !s.isClosed() {
		s.onChange(err)
		s.group.Go(s.reopenLoop)
	}
}

// reopenLoop retries reopen with backoff until it succeeds or the store is closed.
func (s *Store) reopenLoop() {
	backoff := job.Backoff{Min: minReopenDelay, Max: maxReopenDelay}
	for job.Sleep(s.group.Context(), backoff.Next()) {
		if s.reopen() == nil {
			return
		}
	}
}

// reopen replaces the database if a write has failed and the disk is writable again.
func (s *Store) reopen() error {
	s.reopenMu.Lock()
	defer s.reopenMu.Unlock()
	if s.failure() == nil {
		return nil
	}
	if err := s.replaceDB(); err != nil {
		return err
	}
	for len(s.deferred) > 0 {
		if err := s.apply(context.Background(), s.deferred[0]); err != nil {
			return err
		}
		s.deferred = s.deferred[1:]
	}
	s.deferred = nil
	s.mu.Lock()
	s.writeErr = nil
	s.mu.Unlock()
	s.onChange(nil)
	return nil
}

// replaceDB closes the database and opens it again.
func (s *Store) replaceDB() error {
	if s.isClosed() {
		return os.ErrClosed
	}
	if err := s.probe(); err != nil {
		return err
	}
	s.dbMu.Lock()
	defer s.dbMu.Unlock()
	s.mu.Lock()
	busy := s.queries > 0
	s.mu.Unlock()
	if busy || s.isClosed() {
		return errReopening
	}
	if s.db != nil {
		_ = s.db.Close() // Close only repeats the error of the failed write
		s.db = nil
	}
	return s.openDB()
}

// openDB opens the database. If that fails, it returns the error, but keeps a view if it can.
func (s *Store) openDB() error {
	db, err := s.open()
	if err == nil {
		s.db = db
	} else if view, viewErr := s.openView(); viewErr == nil {
		s.db = view
	}
	return err
}

func (s *Store) isClosed() bool { return s.group.Context().Err() != nil }

// Close closes the database permanently. Nothing is written to its directory afterwards.
func (s *Store) Close() error {
	s.group.Stop()
	s.reopenMu.Lock() // wait for a running disk probe
	defer s.reopenMu.Unlock()
	s.dbMu.Lock()
	defer s.dbMu.Unlock()
	if s.db == nil {
		return nil
	}
	err := s.db.Close()
	s.db = nil
	if atomicfile.DiskUnwritable(err) { // It is the error of a compaction, which has lost nothing.
		return nil
	}
	return err
}

// Get implements datastore.Read.
func (s *Store) Get(ctx context.Context, k datastore.Key) (value []byte, err error) {
	err = s.use(func(d Reader) (err error) { value, err = d.Get(ctx, k); return err })
	return value, err
}

// Has implements datastore.Read.
func (s *Store) Has(ctx context.Context, k datastore.Key) (has bool, err error) {
	err = s.use(func(d Reader) (err error) { has, err = d.Has(ctx, k); return err })
	return has, err
}

// GetSize implements datastore.Read.
func (s *Store) GetSize(ctx context.Context, k datastore.Key) (size int, err error) {
	size = -1
	err = s.use(func(d Reader) (err error) { size, err = d.GetSize(ctx, k); return err })
	return size, err
}

// Query implements datastore.Read. The database is not reopened until the results are closed.
func (s *Store) Query(ctx context.Context, q query.Query) (all query.Results, err error) {
	err = s.use(func(d Reader) (err error) {
		all, err = d.Query(ctx, q)
		if err == nil {
			s.addQueries(1)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return &results{Results: all, end: sync.OnceFunc(func() { s.addQueries(-1) })}, nil
}

func (s *Store) addQueries(delta int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queries += delta
}

// results wraps query results to call end when they are closed.
type results struct {
	query.Results
	end func()
}

// Close implements query.Results.
func (r *results) Close() error {
	defer r.end()
	return r.Results.Close()
}

// Rest implements query.Results. It closes the results.
func (r *results) Rest() ([]query.Entry, error) {
	defer r.end()
	return r.Results.Rest()
}

// Put implements datastore.Write.
func (s *Store) Put(ctx context.Context, k datastore.Key, value []byte) error {
	return s.write(ctx, func(ctx context.Context, d datastore.Batching) error { return d.Put(ctx, k, value) })
}

// Delete implements datastore.Write.
func (s *Store) Delete(ctx context.Context, k datastore.Key) error {
	return s.write(ctx, func(ctx context.Context, d datastore.Batching) error { return d.Delete(ctx, k) })
}

// Sync implements datastore.Datastore.
func (s *Store) Sync(ctx context.Context, prefix datastore.Key) error {
	return s.write(ctx, func(ctx context.Context, d datastore.Batching) error { return d.Sync(ctx, prefix) })
}

// Batch implements datastore.Batching. The batch stays valid if the database is reopened before
// Commit.
func (s *Store) Batch(context.Context) (datastore.Batch, error) { return &batch{store: s}, nil }

// batch buffers changes in memory and applies them to the current database on Commit.
type batch struct {
	store   *Store
	changes []func(context.Context, datastore.Batch) error
}

// Put implements datastore.Batch.
func (b *batch) Put(_ context.Context, k datastore.Key, value []byte) error {
	b.changes = append(b.changes, func(ctx context.Context, to datastore.Batch) error { return to.Put(ctx, k, value) })
	return nil
}

// Delete implements datastore.Batch.
func (b *batch) Delete(_ context.Context, k datastore.Key) error {
	b.changes = append(b.changes, func(ctx context.Context, to datastore.Batch) error { return to.Delete(ctx, k) })
	return nil
}

// Commit implements datastore.Batch.
func (b *batch) Commit(ctx context.Context) error {
	return b.store.write(ctx, func(ctx context.Context, d datastore.Batching) error {
		to, err := d.Batch(ctx)
		for _, change := range b.changes {
			if err == nil {
				err = change(ctx, to)
			}
		}
		if err != nil {
			return err
		}
		return to.Commit(ctx)
	})
}
