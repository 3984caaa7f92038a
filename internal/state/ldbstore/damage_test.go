package ldbstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
)

// fillStore writes 100 records of 1 kB, and returns the store's directory.
func fillStore(t *testing.T) string {
	dir := t.TempDir()
	s := mustOpen(t, dir)
	for i := range 10 {
		b, err := s.Batch(t.Context())
		must(t, err)
		for j := range 10 {
			must(t, b.Put(t.Context(), datastore.NewKey(fmt.Sprint(i, j)), []byte(strings.Repeat("x", 1000))))
		}
		must(t, b.Commit(t.Context()))
	}
	must(t, s.Close())
	return dir
}

// fillAndCrash is like fillStore, but leaves the log as a crash would.
func fillAndCrash(t *testing.T) string {
	dir := fillStore(t)
	paths, _ := filepath.Glob(filepath.Join(dir, "*.log"))
	info, err := os.Stat(paths[0])
	must(t, err)
	const closingRecord = chunkHeaderSize + 12 + 2 + 6 // the batch's header, the type and length, and the key
	must(t, os.Truncate(paths[0], info.Size()-closingRecord))
	return dir
}

// flipBit damages the only file that matches pattern. A negative offset counts from its end.
func flipBit(t *testing.T, pattern string, offset int) {
	paths, _ := filepath.Glob(pattern)
	if len(paths) != 1 {
		t.Fatalf("%s matches %v", pattern, paths)
	}
	data, err := os.ReadFile(paths[0])
	must(t, err)
	data[(offset+len(data))%len(data)] ^= 1
	must(t, os.WriteFile(paths[0], data, 0o600))
}

func TestDamagedTableEndsQueryWithError(t *testing.T) {
	for _, offset := range []int{0, 2000, -1} {
		dir := fillStore(t)
		must(t, mustOpen(t, dir).Close()) // converts the log to a table
		flipBit(t, filepath.Join(dir, "*.ldb"), offset)
		for _, open := range []func() (Reader, error){
			func() (Reader, error) { return OpenView(dir) },
			func() (Reader, error) { return Open(dir, func(error) {}) },
		} {
			db, err := open()
			must(t, err)
			if err := Verify(t.Context(), db); !errors.Is(err, ErrDamaged) {
				t.Errorf("offset %d, %T: %v", offset, db, err)
			}
			must(t, db.Close())
		}
	}
}

func TestDamagedLogIsRefusedUnlessTorn(t *testing.T) {
	for _, offset := range []int{0, 4, 2000, -9000, -1000, -30} {
		dir := fillStore(t)
		flipBit(t, filepath.Join(dir, "*.log"), offset)
		if _, err := Open(dir, func(error) {}); !errors.Is(err, ErrDamaged) {
			t.Errorf("damage at %d after a clean stop: %v", offset, err)
		}
	}
	for _, offset := range []int{-1, -9000} { // The last record spans two blocks.
		dir := fillAndCrash(t)
		flipBit(t, filepath.Join(dir, "*.log"), offset)
		s := mustOpen(t, dir)
		if n := len(contents(t, s)); n != 90 {
			t.Errorf("%d records are left after a torn write", n)
		}
		must(t, s.Close())
	}
}

// A crash cuts the log, or leaves zeros in place of any part of its last write.
func TestCrashedLogIsNoDamage(t *testing.T) {
	for name, crash := range map[string]func([]byte) []byte{
		"cut":       func(log []byte) []byte { return log[:len(log)-5000] },
		"zero tail": func(log []byte) []byte { return append(log[:len(log)-5000], make([]byte, 100_000)...) },
		"hole": func(log []byte) []byte {
			clear(log[len(log)-9000:][:4096])
			return log
		},
	} {
		dir := fillAndCrash(t)
		paths, _ := filepath.Glob(filepath.Join(dir, "*.log"))
		log, err := os.ReadFile(paths[0])
		must(t, err)
		must(t, os.WriteFile(paths[0], crash(log), 0o600))
		must(t, os.WriteFile(filepath.Join(dir, "000099.ldb"), log[:3000], 0o600)) // of an unfinished compaction
		s := mustOpen(t, dir)
		must(t, errors.Join(s.Err(), Verify(t.Context(), s)))
		if n := len(contents(t, s)); n != 90 {
			t.Errorf("%s: %d records are left", name, n)
		}
		must(t, s.Close())
	}
}

func TestEmptyingDamagedLogKeepsOlderRecords(t *testing.T) {
	dir := fillStore(t)
	s := mustOpen(t, dir)
	for _, key := range []string{"/a", "/b"} {
		must(t, s.Put(t.Context(), datastore.NewKey(key), make([]byte, 40_000)))
	}
	must(t, s.Close())
	flipBit(t, filepath.Join(dir, "*.log"), 2000)
	if _, err := Open(dir, func(error) {}); err == nil || !strings.Contains(err.Error(), "empty that file") {
		t.Fatalf("no advice: %v", err)
	}
	paths, _ := filepath.Glob(filepath.Join(dir, "*.log"))
	must(t, os.Truncate(paths[0], 0))
	s = mustOpen(t, dir)
	defer s.Close()
	if n := len(contents(t, s)); n != 100 {
		t.Errorf("%d records are left", n)
	}
}

func TestQueryMatchesNaiveStore(t *testing.T) {
	s, naive := mustOpen(t, t.TempDir()), datastore.NewMapDatastore()
	defer s.Close()
	for i, key := range []string{"/a", "/a/1", "/a/2", "/a/2/x", "/ab", "/b"} {
		value := []byte{byte(9 - i)}
		must(t, errors.Join(s.Put(t.Context(), datastore.NewKey(key), value), naive.Put(t.Context(), datastore.NewKey(key), value)))
	}
	list := func(db datastore.Read, q query.Query) (all []string) {
		for e, err := range datastore.QueryIter(t.Context(), db, q) {
			must(t, err)
			all = append(all, e.Key+string(e.Value))
		}
		return all
	}
	for _, prefix := range []string{"", "/", "/a", "a/", "/c"} {
		for i, order := range []query.Order{query.OrderByKey{}, query.OrderByKeyDescending{}, query.OrderByValue{}} {
			q := query.Query{Prefix: prefix, Orders: []query.Order{order}, KeysOnly: i == 1, Offset: i, Limit: 2 * i}
			if got, want := list(s, q), list(naive, q); !slices.Equal(got, want) {
				t.Errorf("%v: %q, want %q", q, got, want)
			}
		}
	}
}
