package ldbstore

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/disktest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func mustOpen(t *testing.T, dir string) *Store {
	t.Helper()
	s, err := Open(dir, func(error) {})
	must(t, err)
	return s
}

func contents(t *testing.T, s *Store) map[string]string {
	t.Helper()
	all := map[string]string{}
	for e, err := range datastore.QueryIter(t.Context(), s, query.Query{}) {
		must(t, err)
		all[e.Key] = string(e.Value)
	}
	return all
}

// damage removes, truncates or partly zeroes the manifest or the file that refers to it.
func damage(t *testing.T, dir string, random *rand.Rand) {
	paths, _ := filepath.Glob(filepath.Join(dir, []string{"CURRENT", "MANIFEST-*", "MANIFEST-*"}[random.IntN(3)]))
	for _, path := range paths {
		data, err := os.ReadFile(path)
		must(t, err)
		from := random.IntN(len(data) + 1)
		clear(data[from:])
		must(t, os.WriteFile(path, [][]byte{nil, data, data[:from]}[random.IntN(3)], 0o600))
		if random.IntN(5) == 0 {
			must(t, os.Remove(path))
		}
	}
}

// hasObsoleteTables reports whether dir has tables that its manifest does not list. LevelDB deletes
// them in the background, which Close can interrupt.
func hasObsoleteTables(t *testing.T, dir string) bool {
	v, err := openView(dir)
	must(t, err)
	defer v.Close()
	listed, err := v.db.GetProperty("leveldb.sstables")
	must(t, err)
	tables, err := v.disk.List(storage.TypeTable)
	must(t, err)
	return slices.ContainsFunc(tables, func(fd storage.FileDesc) bool { return !strings.Contains(listed, fmt.Sprintf("\n%d:", fd.Num)) })
}

// Whatever happens to the disk and the manifest, the store opens with the acknowledged writes. The
// exception is a rebuild from obsolete tables, which may restore deleted keys.
func TestStoreMatchesModel(t *testing.T) {
	if disktest.Delegate(t) {
		return
	}
	for seed := range uint64(6) {
		random := rand.New(rand.NewPCG(seed, 0))
		dir := filepath.Join(t.TempDir(), "store")
		model := map[string]string{}
		mayRestore := false
		for run := range 10 {
			const plenty = 1 << 30
			limit := []uint64{0, random.Uint64N(400), plenty}[random.IntN(3)]
			wasLimited := limit != plenty
			free := disktest.Limit(t, limit)
			s := mustOpen(t, dir)
			if mayRestore {
				restored := contents(t, s)
				maps.Copy(restored, model)
				model, mayRestore = restored, false
			}
			if got := contents(t, s); !maps.Equal(got, model) {
				t.Fatalf("seed %d, run %d: got %v, want %v", seed, run, got, model)
			}
			for step := range 4 {
				if random.IntN(6) == 0 {
					free()
					limit = plenty
				}
				key, value := datastore.NewKey(fmt.Sprint(random.IntN(8))), fmt.Sprint(run, step)
				next := maps.Clone(model)
				var err error
				if random.IntN(4) == 0 {
					err = s.Delete(t.Context(), key)
					delete(next, key.String())
				} else {
					err = s.Put(t.Context(), key, []byte(value))
					next[key.String()] = value
				}
				if err == nil {
					model = next
				} else if limit == plenty || s.Err() == nil {
					t.Fatalf("seed %d, run %d: %v; the store reports %v", seed, run, err, s.Err())
				}
				if limit == plenty && random.IntN(3) == 0 { // This appends to the manifest.
					err := s.db.(*levelDB).DB.CompactRange(util.Range{})
					if !wasLimited || !atomicfile.DiskUnwritable(err) { // LevelDB repeats an earlier error.
						must(t, err)
					}
				}
			}
			must(t, s.Close())
			free()
			if random.IntN(2) == 0 {
				mayRestore = hasObsoleteTables(t, dir)
				damage(t, dir, random)
			}
		}
	}
}

func TestIntactManifestIsNotRebuilt(t *testing.T) {
	dir := t.TempDir()
	for run := range 4 {
		s := mustOpen(t, dir)
		must(t, put(s, fmt.Sprint(run)))
		if run == 2 {
			must(t, s.db.(*levelDB).DB.CompactRange(util.Range{}))
		}
		must(t, s.Close())
		v, err := openView(dir)
		must(t, err)
		if v.damaged {
			t.Errorf("damaged after run %d", run)
		}
		must(t, v.Close())
	}
}

func TestCompactionDeletesRecoveredTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(2 * time.Second) // A goroutine of LevelDB outlives Close by a second.
		dir := t.TempDir()
		s := mustOpen(t, dir)
		must(t, put(s, "a"))
		must(t, s.Close())
		s = mustOpen(t, dir)
		defer s.Close()
		tables := func() []string {
			synctest.Wait() // LevelDB deletes tables in the background.
			paths, err := filepath.Glob(filepath.Join(dir, "*.ldb"))
			must(t, err)
			return paths
		}
		if len(tables()) == 0 {
			t.Fatal("opening the store has not recovered a table")
		}
		must(t, s.Delete(t.Context(), datastore.NewKey("a")))
		must(t, s.db.(*levelDB).DB.CompactRange(util.Range{}))
		if left := tables(); len(left) > 0 {
			t.Errorf("tables remain after the compaction: %v", left)
		}
	})
}

func TestDeferredWritesPrecedeLaterOnes(t *testing.T) {
	d := &volume{values: datastore.NewMapDatastore()}
	d.full.Store(true)
	s, _ := openFake(t, d)
	for _, name := range []string{"a", "b"} {
		must(t, s.Put(job.Deferrable(t.Context()), datastore.NewKey(name), []byte("deferred")))
	}
	if put(s, "c") == nil || s.Err() == nil {
		t.Fatal("the full disk is not reported")
	}
	d.full.Store(false)
	must(t, put(s, "b"))
	if got, want := contents(t, s), map[string]string{"/a": "deferred", "/b": "b"}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
