package ldbstore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/test/disktest"
)

// volume is a fake disk whose databases fail like LevelDB: after one failed write they reject all
// others.
type volume struct {
	full   atomic.Bool
	opened int
	values *datastore.MapDatastore

	compactionErr error // returned by Close
}

type database struct {
	*datastore.MapDatastore
	on     *volume
	failed error
}

func (d *volume) open() (datastore.Batching, error) {
	if d.full.Load() {
		return nil, syscall.ENOSPC
	}
	d.opened++
	return &database{MapDatastore: d.values, on: d}, nil
}

func (d *volume) probe() error {
	if d.full.Load() {
		return syscall.ENOSPC
	}
	return nil
}

func (b *database) Put(ctx context.Context, k datastore.Key, value []byte) error {
	if b.on.full.Load() {
		b.failed = syscall.ENOSPC
	}
	if b.failed != nil {
		return b.failed
	}
	return b.MapDatastore.Put(ctx, k, value)
}

func (b *database) Close() error { return b.on.compactionErr }

func (b *database) Batch(context.Context) (datastore.Batch, error) {
	return datastore.NewBasicBatch(b), nil
}

func openFake(t *testing.T, d *volume) (s *Store, events *[]error) {
	t.Helper()
	events = new([]error)
	s, err := newStore(d.open, func() (Reader, error) { return d.values, nil }, d.probe, func(err error) { *events = append(*events, err) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s, events
}

func put(s *Store, name string) error {
	return s.Put(context.Background(), datastore.NewKey(name), []byte(name))
}

func commit(t *testing.T, s *Store, name string) error {
	t.Helper()
	b, err := s.Batch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return errors.Join(b.Put(t.Context(), datastore.NewKey(name), nil), b.Commit(t.Context()))
}

func TestCloseIgnoresCompactionOnFullDisk(t *testing.T) {
	for cause, want := range map[error]error{syscall.ENOSPC: nil, syscall.EIO: syscall.EIO} {
		s, _ := openFake(t, &volume{values: datastore.NewMapDatastore(), compactionErr: cause})
		if err := s.Close(); !errors.Is(err, want) {
			t.Errorf("after %v: got %v, want %v", cause, err, want)
		}
	}
}

func TestReopenAfterFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &volume{values: datastore.NewMapDatastore()}
		s, events := openFake(t, d)
		early, _ := s.Batch(t.Context())
		early.Put(t.Context(), datastore.NewKey("early"), nil)
		if err := put(s, "before"); err != nil {
			t.Fatal(err)
		}
		d.full.Store(true)
		for range 2 {
			if err := put(s, "full"); !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("on a full disk: %v", err)
			}
		}
		if _, err := s.Get(t.Context(), datastore.NewKey("before")); err != nil {
			t.Errorf("reading from a full disk: %v", err)
		}
		time.Sleep(time.Hour)
		if s.Err() == nil || len(*events) != 1 || d.opened != 1 {
			t.Errorf("events %v, opened %d times", *events, d.opened)
		}
		d.full.Store(false)
		// A write reopens the store immediately. Without a write, the background loop reopens it.
		if err := errors.Join(commit(t, s, "after"), early.Commit(t.Context())); err != nil || d.opened != 2 {
			t.Errorf("after freeing space: %v, opened %d times", err, d.opened)
		}
		d.full.Store(true)
		_ = put(s, "full")
		d.full.Store(false)
		time.Sleep(maxReopenDelay)
		synctest.Wait()
		if s.Err() != nil || len(*events) != 4 || (*events)[3] != nil {
			t.Errorf("%v; events %v", s.Err(), *events)
		}
	})
}

// Closing the database during a query would silently truncate the results.
func TestReopenWaitsForOpenQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &volume{values: datastore.NewMapDatastore()}
		s, _ := openFake(t, d)
		all, err := s.Query(t.Context(), query.Query{})
		if err != nil {
			t.Fatal(err)
		}
		d.full.Store(true)
		_ = put(s, "full")
		d.full.Store(false)
		time.Sleep(time.Minute)
		synctest.Wait() // let reopenLoop run
		if d.opened != 1 {
			t.Errorf("opened %d times", d.opened)
		}
		all.Close()
		time.Sleep(time.Minute)
		synctest.Wait() // let reopenLoop run
		if d.opened != 2 || put(s, "after") != nil {
			t.Errorf("opened %d times after the query was closed", d.opened)
		}
	})
}

func TestFullDiskLosesNoData(t *testing.T) {
	if disktest.Delegate(t) {
		return
	}
	dir := t.TempDir()
	s, err := Open(dir, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	free, written := disktest.Limit(t, 64<<10), 0
	for value := make([]byte, 1000); err == nil; written++ {
		err = s.Put(t.Context(), datastore.NewKey(fmt.Sprint(written)), value)
	}
	written--
	if !errors.Is(err, syscall.EFBIG) || written == 0 || !errors.Is(put(s, "more"), syscall.EFBIG) {
		t.Fatalf("after %d values: %v", written, err)
	}
	free()
	stale := filepath.Join(dir, "room") // the probe file of a killed daemon
	if err := os.WriteFile(stale, make([]byte, 1000), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := put(s, "after"); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(stale); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the probe file still exists: %v", err)
	}
	for i := range written {
		if v, err := s.Get(t.Context(), datastore.NewKey(fmt.Sprint(i))); err != nil || len(v) != 1000 {
			t.Fatalf("value %d of %d: %d bytes, %v", i, written, len(v), err)
		}
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// A batch larger than the free space must not leave LevelDB's write lock held.
func TestFullDiskWithLargeBatch(t *testing.T) {
	if disktest.Delegate(t) {
		return
	}
	dir := t.TempDir()
	s, err := Open(dir, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	free := disktest.Limit(t, 64<<10)
	b, err := s.Batch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for i := range 6000 {
		if err := b.Put(t.Context(), datastore.NewKey(fmt.Sprint(i)), make([]byte, 1000)); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.Commit(t.Context()); !errors.Is(err, syscall.EFBIG) {
		t.Fatalf("6 MB on a full disk: %v", err)
	}
	free()
	if err := errors.Join(put(s, "after"), s.Close()); err != nil {
		t.Error(err)
	}
}

// Close must wait for a running disk probe, because the directory may then be removed or locked by
// another daemon.
func TestCloseWaitsForDiskProbe(t *testing.T) {
	d := new(volume)
	d.values = datastore.NewMapDatastore()
	s, _ := openFake(t, d)
	probing, ended := make(chan struct{}), atomic.Bool{}
	s.probe = func() error {
		close(probing)
		<-s.group.Done()
		for range 1000 {
			runtime.Gosched()
		}
		ended.Store(true)
		return syscall.ENOSPC
	}
	d.full.Store(true)
	if put(s, "a") == nil {
		t.Fatal("a write to a full disk succeeded")
	}
	go put(s, "b")
	<-probing
	if err := s.Close(); err != nil || !ended.Load() {
		t.Errorf("Close returned %v during the disk probe", err)
	}
}

func TestStalledWriteIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := openFake(t, &volume{values: datastore.NewMapDatastore()})
		repaired := make(chan struct{})
		go s.write(t.Context(), func(context.Context, datastore.Batching) error { <-repaired; return nil })
		for _, want := range []error{nil, errStalled} {
			time.Sleep(stallTimeout - time.Second) // bubble: that of the test
			if err := s.Err(); err != want {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		close(repaired)
		synctest.Wait()
		if err := s.Err(); err != nil {
			t.Errorf("after the repair: %v", err)
		}
	})
}

// A hungStore blocks deletions until repaired is closed.
type hungStore struct {
	datastore.Batching
	repaired chan struct{}
}

func (h hungStore) Delete(context.Context, datastore.Key) error {
	<-h.repaired
	return nil
}

func TestAwaitStallProbesIdleStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := hungStore{datastore.NewMapDatastore(), make(chan struct{})}
		s, err := newStore(func() (datastore.Batching, error) { return disk, nil }, nil, nil, func(error) {})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := s.AwaitStall(ctx); err != errStalled {
			t.Errorf("while the disk hangs: %v", err)
		}
		close(disk.repaired)
		if err := s.AwaitStall(ctx); err != nil {
			t.Errorf("after the repair: %v", err)
		}
	})
}
