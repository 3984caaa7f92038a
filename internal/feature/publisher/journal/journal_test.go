package journal

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	leveldb "github.com/ipfs/go-ds-leveldb"
	"pgregory.net/rapid"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

var self = idspace.Hash([]byte("self"))

func memory() datastore.Batching { return dssync.MutexWrap(datastore.NewMapDatastore()) }

func open(t testing.TB, s datastore.Batching) *Journal {
	t.Helper()
	l, _, err := Open(context.Background(), s, "main", self)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func key(i int) pointers.Key {
	return pointers.Key{GUID: idspace.Hash(fmt.Append(nil, i)), App: "files"}
}

func load(t testing.TB, s datastore.Batching) map[pointers.Key]State {
	t.Helper()
	_, all, err := Open(context.Background(), s, "main", self)
	if err != nil {
		t.Fatal(err)
	}
	found := map[pointers.Key]State{}
	for state, of := range map[State]map[string][]idspace.ID{Published: all.Published, Withdrawn: all.Withdrawn} {
		for app, guids := range of {
			for _, guid := range guids {
				found[pointers.Key{GUID: guid, App: app}] = state
			}
		}
	}
	if len(found) != all.Len() {
		t.Fatalf("%d records, %d distinct", all.Len(), len(found))
	}
	for _, c := range all.Segments {
		for _, guid := range c.All() {
			found[pointers.Key{GUID: guid, App: c.App}] = Published
		}
	}
	return found
}

func do(t testing.TB, l *Journal, k pointers.Key, what func(*Entries, context.Context) error) {
	t.Helper()
	entries := l.Lock(k)
	defer entries.Unlock()
	if err := what(entries, context.Background()); err != nil {
		t.Fatal(err)
	}
}

// After any sequence of operations, a reopened journal holds the last state requested for each
// object. A map serves as the model.
func TestJournalMatchesModel(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := memory()
		l, want := open(t, s), map[pointers.Key]State{}
		app := rapid.StringN(1, 8, 64)
		keys := rapid.SliceOfN(rapid.Custom(func(rt *rapid.T) pointers.Key {
			return pointers.Key{GUID: idspace.Hash([]byte{rapid.Byte().Draw(rt, "guid") % 4}), App: app.Draw(rt, "app")}
		}), 1, 6).Draw(rt, "keys")
		for range rapid.IntRange(0, 30).Draw(rt, "steps") {
			k := rapid.SampledFrom(keys).Draw(rt, "key")
			switch rapid.IntRange(0, 3).Draw(rt, "verb") {
			case 0:
				do(t, l, k, (*Entries).MarkPublished)
				want[k] = Published
			case 1:
				do(t, l, k, (*Entries).MarkWithdrawn)
				if want[k] == Published {
					want[k] = Withdrawn
				}
			case 2:
				do(t, l, k, (*Entries).Remove)
				delete(want, k)
			case 3:
				l = open(t, s)
			}
		}
		got := load(t, s)
		if len(got) != len(want) {
			rt.Fatalf("%v, want %v", got, want)
		}
		for k, state := range want {
			if got[k] != state {
				rt.Fatalf("%v is %q, want %q", k, got[k], state)
			}
		}
	})
}

func TestUnconfirmedUntilConfirmedOrWithdrawn(t *testing.T) {
	l := open(t, memory())
	unconfirmed := func() bool {
		entries := l.Lock(key(1))
		defer entries.Unlock()
		return len(entries.Unconfirmed()) > 0
	}
	do(t, l, key(1), (*Entries).MarkPublished)
	do(t, l, key(1), (*Entries).MarkPublished)
	if !unconfirmed() {
		t.Error("record is confirmed before Confirm")
	}
	l.Confirm(key(1))
	do(t, l, key(1), (*Entries).MarkPublished)
	if unconfirmed() {
		t.Error("publishing again made a confirmed record unconfirmed")
	}
	do(t, l, key(1), (*Entries).MarkWithdrawn)
	do(t, l, key(1), (*Entries).MarkPublished)
	if !unconfirmed() {
		t.Error("record published after a withdrawal is confirmed before Confirm")
	}
	do(t, l, key(1), (*Entries).MarkWithdrawn)
	if unconfirmed() || len(l.locked) != 0 {
		t.Errorf("withdrawn record is unconfirmed, or locks leaked (%d)", len(l.locked))
	}
}

// Several nodes and several networks may share one datastore.
func TestOpenSeparatesNodesAndNetworks(t *testing.T) {
	s := memory()
	do(t, open(t, s), key(1), (*Entries).MarkPublished)
	for _, other := range []struct {
		network string
		self    idspace.ID
	}{{"other", self}, {"main", idspace.Hash([]byte("other"))}} {
		if _, all, err := Open(t.Context(), s, other.network, other.self); err != nil || all.Len() != 0 {
			t.Errorf("%s/%s: %v, %v", other.network, other.self, all, err)
		}
	}
}

func TestOpenReportsCorruption(t *testing.T) {
	good := encode(keyOf(key(1)), Published)
	flipped, strange := slices.Clone(good), encode(keyOf(key(1)), 'x')
	flipped[2] ^= 4
	below := "/tapestry/main/" + self.String() + "/published"
	for want, damage := range map[string]struct {
		at    string
		value []byte
	}{
		"2 bytes, want 5":                     {keyOf(key(1)).String(), good[:2]},
		"0 bytes, want 5":                     {keyOf(key(1)).String(), nil},
		"checksum mismatch":                   {keyOf(key(1)).String(), flipped},
		`state 'x', want 'p' or 'w'`:          {keyOf(key(1)).String(), strange},
		"2 records are damaged, one of them:": {keyOf(key(2)).String(), good},
		`"3", this program reads "2"`:         {"/version", []byte("3")},
		"1 bytes, want at least 20":           {"/tally", []byte("x")},
		"damaged: checksum mismatch":          {"/tally", make([]byte, 30)},
		"invalid GUID":                        {"/objects/xyz/MZUWY", encode(datastore.RawKey("/objects/xyz/MZUWY"), Published)},
		"invalid application":                 {"/objects/" + self.String() + "/18", encode(datastore.RawKey("/objects/"+self.String()+"/18"), Published)},
	} {
		s := memory()
		do(t, open(t, s), key(1), (*Entries).MarkPublished)
		if strings.HasPrefix(want, "2 records") {
			if err := s.Put(t.Context(), datastore.NewKey(below+keyOf(key(1)).String()), nil); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.Put(t.Context(), datastore.NewKey(below+damage.at), damage.value); err != nil {
			t.Fatal(err)
		}
		_, _, err := Open(t.Context(), s, "main", self)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), below) {
			t.Errorf("%v does not contain %q and the key prefix", err, want)
		}
	}
}

// Open detects records that the datastore has silently dropped, as LevelDB does with unreadable
// ones.
func TestOpenDetectsMissingRecords(t *testing.T) {
	below := datastore.NewKey("/tapestry/main/" + self.String() + "/published")
	s := memory()
	l := open(t, s)
	for i := range 10 {
		do(t, l, key(i), (*Entries).MarkPublished)
	}
	whole := load(t, s)
	for _, i := range []int{3, 5} {
		if err := s.Delete(t.Context(), below.Child(keyOf(key(i)))); err != nil {
			t.Fatal(err)
		}
	}
	_, _, err := Open(t.Context(), s, "main", self)
	if err == nil || !strings.Contains(err.Error(), "2 of 9 records are missing; restore it, or delete "+below.String()+"/tally") {
		t.Errorf("%v", err)
	}
	for _, i := range []int{3, 77} {
		if err := s.Put(t.Context(), below.Child(keyOf(key(i))), encode(keyOf(key(i)), Published)); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err = Open(t.Context(), s, "main", self); err == nil || !strings.Contains(err.Error(), "the 9 records differ from those written") {
		t.Errorf("%v", err)
	}
	if err := s.Delete(t.Context(), below.Child(tallyKey)); err != nil {
		t.Fatal(err)
	}
	if got := load(t, s); len(got) != 10 || len(whole) != 10 {
		t.Errorf("%d records of %d", len(got), len(whole))
	}
}

// crashingStore simulates a killed process: it accepts a fixed number of writes and fails all later
// ones. Batches are not atomic.
type crashingStore struct {
	datastore.Datastore
	left int
}

var errKilled = errors.New("killed")

func (d *crashingStore) die() error {
	if d.left == 0 {
		return errKilled
	}
	d.left--
	return nil
}

func (d *crashingStore) Put(ctx context.Context, k datastore.Key, b []byte) error {
	if err := d.die(); err != nil {
		return err
	}
	return d.Datastore.Put(ctx, k, b)
}

func (d *crashingStore) Delete(ctx context.Context, k datastore.Key) error {
	if err := d.die(); err != nil {
		return err
	}
	return d.Datastore.Delete(ctx, k)
}

func (d *crashingStore) Batch(context.Context) (datastore.Batch, error) {
	return datastore.NewBasicBatch(d), nil
}

// After a crash at any write, Open succeeds and finds every completed change. An interrupted change
// may or may not have been applied.
func TestCrashAtAnyWriteKeepsCommits(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		disk, ctx := datastore.NewMapDatastore(), context.Background()
		want := map[pointers.Key]State{}
		for range rapid.IntRange(1, 4).Draw(rt, "lives") {
			d := &crashingStore{disk, rapid.IntRange(1, 30).Draw(rt, "writes")}
			l, _, err := Open(ctx, d, "main", self)
			if err != nil {
				rt.Fatal(err)
			}
			uncertain := map[pointers.Key]State{}
			for range rapid.IntRange(0, 8).Draw(rt, "steps") {
				var together []change
				states := []State{None, Published, Withdrawn}
				for _, i := range rapid.SliceOfNDistinct(rapid.IntRange(0, 9), 1, 5, rapid.ID[int]).Draw(rt, "keys") {
					at, is := keyOf(key(i)), rapid.SampledFrom(states).Draw(rt, "state")
					together = append(together, change{at, want[key(i)], is, encode(at, is)})
				}
				failed := l.commit(ctx, together)
				for _, o := range together {
					k := keyAt(o.key)
					if failed == nil {
						want[k] = o.is
					} else {
						uncertain[k] = o.is
					}
				}
				if failed != nil {
					break
				}
			}
			found := load(t, &crashingStore{disk, 1})
			for i := range 10 {
				k := key(i)
				is, interrupted := uncertain[k]
				if found[k] != want[k] && !(interrupted && found[k] == is) {
					rt.Fatalf("%d is %q, want %q, or %q if interrupted: %v", i, found[k], want[k], is, interrupted)
				}
				want[k] = found[k]
			}
		}
	})
}

func keyAt(at datastore.Key) pointers.Key {
	r, err := decode(at, encode(at, Published))
	if err != nil {
		panic(err)
	}
	return r.Key
}

// broken is a datastore whose commits fail while err is set.
type broken struct {
	datastore.Batching
	err     atomic.Pointer[error]
	late    datastore.Batch // if not nil, the next commit applies it first
	commits atomic.Int64
	half    atomic.Bool   // the next failing commit is applied nevertheless
	slow    chan struct{} // if not nil, each commit first receives from it
}

func (b *broken) Batch(ctx context.Context) (datastore.Batch, error) {
	inner, err := b.Batching.Batch(ctx)
	return &brokenBatch{inner, b}, err
}

type brokenBatch struct {
	datastore.Batch
	of *broken
}

func (b *brokenBatch) Commit(ctx context.Context) error {
	b.of.commits.Add(1)
	if late := b.of.late; late != nil {
		b.of.late = nil
		_ = late.Commit(ctx) // never fails
	}
	if b.of.slow != nil {
		<-b.of.slow
	}
	if err := b.of.err.Load(); err != nil {
		if b.of.half.Swap(false) {
			return errors.Join(*err, b.Batch.Commit(ctx))
		}
		return *err
	}
	return b.Batch.Commit(ctx)
}

func TestWriteErrorChangesNothing(t *testing.T) {
	s := &broken{Batching: datastore.NewMapDatastore()}
	l := open(t, s)
	do(t, l, key(1), (*Entries).MarkPublished)
	full := errors.New("no space left on device")
	s.err.Store(&full)
	for _, failing := range []func(*Entries, context.Context) error{(*Entries).MarkWithdrawn, (*Entries).Remove} {
		entries := l.Lock(key(1))
		if err := failing(entries, t.Context()); !errors.Is(err, full) || !strings.Contains(err.Error(), key(1).GUID.String()) {
			t.Errorf("%v", err)
		}
		entries.Unlock()
	}
	entries := l.Lock(key(2))
	if err := entries.MarkPublished(t.Context()); !errors.Is(err, full) || len(entries.Unconfirmed()) > 0 {
		t.Errorf("%v, unconfirmed %v", err, entries.Unconfirmed())
	}
	entries.Unlock()
	if got := load(t, s); len(got) != 1 || got[key(1)] != Published {
		t.Errorf("%v", got)
	}
	s.err.Store(nil)
	do(t, l, key(2), (*Entries).MarkPublished)
	if got := load(t, s); len(got) != 2 {
		t.Errorf("after the disk recovered: %v", got)
	}
}

// If a failed write reached the disk and its rollback fails too, the record stays unconfirmed, so
// that the caller can remove it later.
func TestWriteErrorWithFailedRollback(t *testing.T) {
	s := &broken{Batching: datastore.NewMapDatastore()}
	l := open(t, s)
	full := errors.New("no space left on device")
	s.err.Store(&full)
	s.half.Store(true)
	entries := l.Lock(key(1))
	defer entries.Unlock()
	if err := entries.MarkPublished(t.Context()); !errors.Is(err, full) || len(entries.Unconfirmed()) == 0 {
		t.Errorf("%v, unconfirmed %v", err, entries.Unconfirmed())
	}
	if got := load(t, s); got[key(1)] != Published {
		t.Errorf("before Remove: %v", got)
	}
	s.err.Store(nil)
	if err := entries.Remove(t.Context()); err != nil || len(entries.Unconfirmed()) > 0 || len(load(t, s)) > 0 {
		t.Errorf("%v, unconfirmed %v, %v", err, entries.Unconfirmed(), load(t, s))
	}
}

// A datastore that recovers from a failed write may apply that write after all.
func TestFailedWithdrawalDoesNotUndoLaterPublish(t *testing.T) {
	s := &broken{Batching: datastore.NewMapDatastore()}
	l := open(t, s)
	do(t, l, key(1), (*Entries).MarkPublished)
	entries := l.Lock(key(1), key(2))
	s.err.Store(&errKilled)
	failed := entries.MarkWithdrawn(t.Context())
	s.err.Store(nil)
	s.late = datastore.NewBasicBatch(l.store)
	_ = s.late.Put(t.Context(), keyOf(key(1)), encode(keyOf(key(1)), Withdrawn)) // never fails
	err := entries.MarkPublished(t.Context())
	if got := load(t, s); failed == nil || err != nil || got[key(1)] != Published {
		t.Errorf("withdrawal: %v, publish: %v, states: %v", failed, err, got)
	}
}

// Writes that arrive during a commit share the next commit.
func TestGroupCommit(t *testing.T) {
	s := &broken{Batching: dssync.MutexWrap(datastore.NewMapDatastore())}
	l := open(t, s)
	s.slow = make(chan struct{})
	before := s.commits.Load()
	var all sync.WaitGroup
	begin := func(i int) {
		all.Go(func() {
			entries := l.Lock(key(i))
			defer entries.Unlock()
			if err := entries.MarkPublished(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	begin(0)
	for s.commits.Load() == before { // Wait until the first write blocks in its commit.
		runtime.Gosched()
	}
	for i := 1; i < 100; i++ {
		begin(i)
	}
	for queued := 0; queued < 99; runtime.Gosched() {
		l.mu.Lock()
		if l.nextCommit != nil {
			queued = len(l.nextCommit.changes)
		}
		l.mu.Unlock()
	}
	close(s.slow)
	all.Wait()
	if got := s.commits.Load() - before; got != 2 {
		t.Errorf("%d commits for 100 writes, want 2", got)
	}
	if got := load(t, s); len(got) != 100 {
		t.Errorf("%d records", len(got))
	}
}

func BenchmarkPublishOnDisk(b *testing.B) {
	s, err := leveldb.NewDatastore(b.TempDir(), nil)
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	l := open(b, s)
	var next atomic.Int64
	b.SetParallelism(16)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			entries := l.Lock(key(int(next.Add(1))))
			if err := entries.MarkPublished(context.Background()); err != nil {
				b.Error(err)
			}
			entries.Unlock()
		}
	})
}

// childEnv names the environment variable that turns the test binary into a child process. Its
// value is the path of the datastore.
const childEnv = "PUBLISHED_TEST_LIFE"

func TestMain(m *testing.M) {
	if path := os.Getenv(childEnv); path != "" {
		runChild(path)
	}
	os.Exit(m.Run())
}

// runChild publishes objects until it is killed, and withdraws every third. It prints a line after
// each completed write.
func runChild(path string) {
	s, err := leveldb.NewDatastore(path, nil)
	if err != nil {
		panic(err)
	}
	l, all, err := Open(context.Background(), s, "main", self)
	if err != nil {
		panic(err)
	}
	for i := all.Len(); ; i++ {
		for _, verb := range []struct {
			name string
			do   func(*Entries, context.Context) error
		}{{"published", (*Entries).MarkPublished}, {"withdrawn", (*Entries).MarkWithdrawn}} {
			if verb.name == "withdrawn" && i%3 != 0 {
				continue
			}
			entries := l.Lock(key(i))
			if err := verb.do(entries, context.Background()); err != nil {
				panic(err)
			}
			entries.Unlock()
			fmt.Println(i, verb.name)
		}
	}
}

// A child process that writes to LevelDB is killed repeatedly. Every write that it reported must
// survive.
func TestCrashOfProcessKeepsCommits(t *testing.T) {
	path, reported := t.TempDir(), map[pointers.Key]State{}
	for run := range 5 {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), childEnv+"="+path)
		cmd.Stderr = os.Stderr
		out, err := cmd.StdoutPipe()
		if err := errors.Join(err, cmd.Start()); err != nil {
			t.Fatal(err)
		}
		lines := bufio.NewScanner(out)
		for n := 0; lines.Scan(); n++ {
			if n == 50*run+17 {
				cmd.Process.Kill()
			}
			var i int
			var verb string
			if _, err := fmt.Sscan(lines.Text(), &i, &verb); err != nil {
				t.Fatal(err)
			}
			reported[key(i)] = map[string]State{"published": Published, "withdrawn": Withdrawn}[verb]
		}
		if err := cmd.Wait(); err == nil {
			t.Fatal("child exited before it was killed")
		}
		found, more := loadFromDisk(t, path), 0
		for k, state := range reported {
			if found[k] != state && !(state == Published && found[k] == Withdrawn) {
				t.Errorf("run %d: %v was reported as %q but is %q", run, k, state, found[k])
			}
		}
		for k, state := range found {
			if reported[k] != state {
				more++ // The child was killed between this write and its report.
			}
			reported[k] = state
		}
		if more > 1 {
			t.Errorf("run %d: %d unreported records, want at most 1", run, more)
		}
	}
	t.Logf("%d records after 5 kills", len(reported))
}

func loadFromDisk(t *testing.T, path string) map[pointers.Key]State {
	t.Helper()
	s, err := leveldb.NewDatastore(path, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	return load(t, s)
}

func BenchmarkOpen100000(b *testing.B) {
	s, err := leveldb.NewDatastore(b.TempDir(), nil)
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	var ops []change
	for i := range 100_000 {
		ops = append(ops, change{keyOf(key(i)), None, Published, encode(keyOf(key(i)), Published)})
	}
	if err := apply(context.Background(), open(b, s).store, ops); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		open(b, s)
	}
}

// counted is a datastore that counts reads and records the size of writes.
type counted struct {
	*broken
	reads, bytes atomic.Int64 // bytes is the size of the last value put
}

func (c *counted) Get(ctx context.Context, k datastore.Key) ([]byte, error) {
	c.reads.Add(1)
	return c.broken.Get(ctx, k)
}

func (c *counted) Put(ctx context.Context, k datastore.Key, b []byte) error {
	c.bytes.Store(int64(len(b)))
	return c.broken.Put(ctx, k, b)
}

// Changing many objects takes one commit and no reads, and leaves a small tally. The size matters
// because a LevelDB lookup of a missing key copies the next value.
func TestBulkChangeIsOneCommit(t *testing.T) {
	const many = 10_000
	s := &counted{broken: &broken{Batching: dssync.MutexWrap(datastore.NewMapDatastore())}}
	l := open(t, s)
	var keys []pointers.Key
	for i := range many {
		keys = append(keys, key(i))
	}
	for _, step := range []struct {
		name string
		do   func(*Entries, context.Context) error
		left int
	}{{"publish", (*Entries).MarkPublished, many}, {"again", (*Entries).MarkPublished, many}, {"withdraw", (*Entries).MarkWithdrawn, many}, {"forget", (*Entries).Remove, 0}} {
		reads, commits := s.reads.Load(), s.commits.Load()
		entries := l.Lock(append(keys, keys[:5]...)...)
		if err := step.do(entries, t.Context()); err != nil {
			t.Fatal(err)
		}
		entries.Unlock()
		if r, c := s.reads.Load()-reads, s.commits.Load()-commits; r != 0 || c > 1 {
			t.Errorf("%s: %d reads, %d commits", step.name, r, c)
		}
		if last := s.bytes.Load(); last != 20 {
			t.Errorf("%s: tally has %d bytes, want 20", step.name, last)
		}
		if got := load(t, s); len(got) != step.left {
			t.Errorf("%s: %d records", step.name, len(got))
		}
	}
}

// Older releases left a tally that listed every key of the last commit. Open accepts such a tally
// and replaces it with a small one.
func TestOpenShrinksLargeTally(t *testing.T) {
	s := memory()
	l := open(t, s)
	var large tally
	large.uncertain = map[datastore.Key]bool{}
	for i := range 5000 {
		do(t, l, key(i), (*Entries).MarkPublished)
		if i >= 1000 {
			large.exclude(keyOf(key(i)), None)
		} else {
			large.include(keyOf(key(i)), Published)
		}
	}
	if err := l.put(t.Context(), tallyKey, large.encode()); err != nil {
		t.Fatal(err)
	}
	if got := load(t, s); len(got) != 5000 {
		t.Errorf("%d records", len(got))
	}
	if b, err := l.store.Get(t.Context(), tallyKey); err != nil || len(b) != 20 {
		t.Errorf("the tally has %d bytes: %v", len(b), err)
	}
	if got := load(t, s); len(got) != 5000 {
		t.Errorf("%d records the second time", len(got))
	}
}

func TestLockWaitsForSameObjectOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := open(t, memory())
		held := j.Lock(key(1))
		var locked atomic.Bool
		go func() {
			defer j.Lock(pointers.Key{GUID: key(1).GUID, App: "other"}).Unlock()
			locked.Store(true)
		}()
		synctest.Wait()
		j.Lock(key(2)).Unlock()
		early := locked.Load()
		held.Unlock()
		synctest.Wait()
		if early || !locked.Load() {
			t.Errorf("locked before Unlock: %v; after it: %v", early, locked.Load())
		}
	})
}
