package responses

import (
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func name(i int) Name { return Key{Method: "GET", URL: fmt.Sprint("https://origin/", i)}.For("") }

func open(t *testing.T, dir string) *Store {
	t.Helper()
	s, err := Open(dir, time.Hour, 20*blockSize)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestStoreEvictsOldestAndExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s, evicted := open(t, dir), 0
		for i := range 100 {
			time.Sleep(time.Second)
			gone, err := s.Put(name(i), Response{Status: i, Time: time.Now()})
			entries, _ := os.ReadDir(dir)
			if evicted += len(gone); err != nil || len(entries) > 20 || len(entries)+evicted != i+1 {
				t.Fatalf("after %d responses: %d files, %d evicted, %v", i+1, len(entries), evicted, err)
			}
			if gone, err := s.Put(name(i), Response{Status: i, Time: time.Now()}); err != nil || len(gone) > 0 {
				t.Fatalf("renewing response %d evicted %d: %v", i, len(gone), err)
			}
		}
		s = open(t, dir)
		if _, ok := s.Get(name(0)); ok {
			t.Error("the first response remains")
		}
		if r, ok := s.Get(name(99)); !ok || r.Status != 99 {
			t.Errorf("last response: %v, %v", r, ok)
		}
		time.Sleep(time.Hour + time.Second)
		if _, ok := s.Get(name(99)); ok {
			t.Error("the last response has not expired")
		}
	})
}

func TestStoreKeepsResponseToLaterRequest(t *testing.T) {
	s := open(t, t.TempDir())
	for _, r := range []Response{{Status: 2, Time: time.Now().Add(-time.Minute)}, {Status: 1, Time: time.Now().Add(-2 * time.Minute)}} {
		if _, err := s.Put(name(0), r); err != nil {
			t.Fatal(err)
		}
	}
	if r, _ := s.Get(name(0)); r.Status != 2 {
		t.Errorf("got %v", r)
	}
}

func TestStoreKeepsResponseAfterFailedWrite(t *testing.T) {
	s := open(t, t.TempDir())
	if _, err := s.Put(name(0), Response{Status: 1, Time: time.Now().Add(-time.Minute)}); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(s.path(name(0))+".new", 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Put(name(0), Response{Status: 2, Time: time.Now()}); err == nil {
		t.Error("the write succeeded")
	}
	if r, ok := s.Get(name(0)); !ok || r.Status != 1 {
		t.Errorf("got %v, %v", r, ok)
	}
}

func TestReplacedAndRemovedResponsesFreeTheirSpace(t *testing.T) {
	s := open(t, t.TempDir())
	for i := range 60 { // fills the store exactly, three times
		if i >= 40 {
			s.Remove(name(i % 20))
		}
		if evicted, err := s.Put(name(i%20), Response{Status: i, Time: time.Now()}); err != nil || len(evicted) > 0 {
			t.Fatalf("response %d evicted %d: %v", i, len(evicted), err)
		}
	}
}
