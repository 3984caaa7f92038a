package blobs_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/iotest"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

func blob(seed byte, size int) (blobs.Digest, []byte) {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	return sha256.Sum256(data), data
}

func open(t *testing.T, folder string, most int64, dropped *[]blobs.Digest) *blobs.Store {
	t.Helper()
	s, err := blobs.Open(folder, most, func(gone []blobs.Digest) { *dropped = append(*dropped, gone...) })
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func begin(t *testing.T, s *blobs.Store, d blobs.Digest) *blobs.Download {
	t.Helper()
	l, began, err := s.Begin(d)
	if err != nil || !began {
		t.Fatalf("began %v, %v", began, err)
	}
	return l
}

func put(t *testing.T, s *blobs.Store, d blobs.Digest, data []byte) {
	t.Helper()
	l := begin(t, s, d)
	err := l.SetSize(int64(len(data)))
	if err == nil {
		_, err = l.Write(data)
	}
	if err = errors.Join(err, l.Finish()); err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, s *blobs.Store, d blobs.Digest) []byte {
	t.Helper()
	r, err := s.Open(t.Context(), d)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	data, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func left(t *testing.T, folder string) (names []string) {
	t.Helper()
	err := filepath.WalkDir(folder, func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			names = append(names, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// Readers get what is here, but the last byte only when the digest was checked.
func TestReadersFollowADownload(t *testing.T) {
	s := open(t, t.TempDir(), 1<<20, new([]blobs.Digest))
	d, data := blob(1, 1000)
	l := begin(t, s, d)
	if _, began, err := s.Begin(d); began || err != nil {
		t.Errorf("a second download: %v, %v", began, err)
	}
	r, err := s.Open(t.Context(), d)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if err := l.SetSize(1000); err != nil {
		t.Fatal(err)
	}
	l.Write(data[:600])
	got := make([]byte, 999)
	if n, err := r.Read(got); n != 600 || err != nil {
		t.Errorf("%d, %v", n, err)
	}
	l.Write(data[600:])
	if _, err := io.ReadFull(r, got[600:]); err != nil || !bytes.Equal(got, data[:999]) {
		t.Errorf("the second part: %v", err)
	}
	type result struct {
		data []byte
		err  error
	}
	rest := make(chan result)
	go func() {
		data, err := io.ReadAll(r)
		rest <- result{data, err}
	}()
	if err := l.Finish(); err != nil {
		t.Fatal(err)
	}
	if got := <-rest; got.err != nil || !bytes.Equal(got.data, data[999:]) {
		t.Errorf("the last byte: %v, %v", got.data, got.err)
	}
	again, err := s.Open(t.Context(), d)
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	if err := iotest.TestReader(again, data); err != nil {
		t.Error(err)
	}
}

// Nobody gets a whole file that is wrong, and nothing is left of it.
func TestWrongBytesAreNotKept(t *testing.T) {
	folder := t.TempDir()
	s := open(t, folder, 1<<20, new([]blobs.Digest))
	d, _ := blob(1, 1000)
	_, other := blob(2, 1000)
	for _, size := range []int{1000, 500} { // other bytes, and too few
		l := begin(t, s, d)
		r, err := s.Open(t.Context(), d)
		if err != nil {
			t.Fatal(err)
		}
		if err := l.SetSize(1000); err != nil {
			t.Fatal(err)
		}
		l.Write(other[:size])
		err = l.Finish()
		if err == nil {
			t.Error("finished")
		}
		l.Fail(err)
		if got, err := io.ReadAll(r); err == nil || len(got) == 1000 {
			t.Errorf("read %d bytes, %v", len(got), err)
		}
		r.Close()
		if _, err := s.Open(t.Context(), d); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("it is here: %v", err)
		}
		if kept := size % 1000; len(left(t, folder)) != min(kept, 1) || s.Bytes() != int64(kept) { // too few can become enough
			t.Errorf("left: %v, %d bytes", left(t, folder), s.Bytes())
		}
	}
}

// A download goes on where the last one was cut off, also after a restart.
func TestADownloadGoesOnAfterARestart(t *testing.T) {
	folder := t.TempDir()
	d, data := blob(1, 1000)
	first := begin(t, open(t, folder, 1<<20, new([]blobs.Digest)), d)
	if err := first.SetSize(1000); err != nil {
		t.Fatal(err)
	}
	defer first.Fail(errors.New("crashed")) // to close its file
	first.Write(data[:400])
	s := open(t, folder, 1<<20, new([]blobs.Digest))
	l := begin(t, s, d)
	if l.Have() != 400 {
		t.Fatalf("%d bytes are here", l.Have())
	}
	if err := l.SetSize(1000); err != nil {
		t.Fatal(err)
	}
	l.Write(data[400:])
	if err := l.Finish(); err != nil || !bytes.Equal(read(t, s, d), data) {
		t.Error(err)
	}
}

// When there is no room, those go first that nobody has read for the longest time.
func TestTheLeastUsedBlobsGoFirst(t *testing.T) {
	folder := t.TempDir()
	var dropped []blobs.Digest
	s := open(t, folder, 3000, &dropped)
	var all []blobs.Digest
	for i := range 3 {
		d, data := blob(byte(i), 1000)
		put(t, s, d, data)
		all = append(all, d)
	}
	read(t, s, all[0])
	more, data := blob(9, 1500)
	put(t, s, more, data)
	if !slices.Equal(dropped, all[1:]) || s.Bytes() != 2500 || len(left(t, folder)) != 2 {
		t.Errorf("dropped %v of %v; %d bytes in %v", dropped, all, s.Bytes(), left(t, folder))
	}
	large, _ := blob(10, 0)
	l := begin(t, s, large)
	if err := l.SetSize(3001); !errors.Is(err, blobs.ErrNoRoom) {
		t.Errorf("larger than the store: %v", err)
	}
	l.Fail(blobs.ErrNoRoom)
	if again := open(t, folder, 3000, &dropped); again.Bytes() != 2500 || len(again.Digests()) != 2 {
		t.Errorf("after a restart %d bytes", again.Bytes())
	}
	if err := os.RemoveAll(filepath.Join(folder, "sha256")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Open(t.Context(), more); !errors.Is(err, fs.ErrNotExist) || s.Bytes() != 1000 {
		t.Errorf("somebody has deleted it: %v, %d bytes", err, s.Bytes())
	}
}

// The beginnings of downloads that have failed count, too, and go first.
func TestUnfinishedDownloadsDoNotFillTheDisk(t *testing.T) {
	folder := t.TempDir()
	var dropped []blobs.Digest
	s := open(t, folder, 3000, &dropped)
	whole, data := blob(1, 1000)
	put(t, s, whole, data)
	for i := range 20 {
		if i == 10 { // the same holds after a restart
			s = open(t, folder, 3000, &dropped)
		}
		d, data := blob(byte(2+i), 1000)
		l := begin(t, s, d)
		if err := l.SetSize(1000); err != nil {
			t.Fatal(err)
		}
		if _, err := l.Write(data[:900]); err != nil {
			t.Fatal(err)
		}
		l.Fail(errors.New("cut off"))
	}
	if len(dropped) > 0 || s.Bytes() != 2800 || len(left(t, folder)) != 3 {
		t.Errorf("dropped %v, %d bytes in %v", dropped, s.Bytes(), left(t, folder))
	}
	none, _ := blob(99, 0)
	begin(t, s, none).Fail(errors.New("nobody has it"))
	if len(left(t, folder)) != 3 {
		t.Errorf("something is left of nothing: %v", left(t, folder))
	}
}

func TestAReaderEndsWithItsContext(t *testing.T) {
	s := open(t, t.TempDir(), 1<<20, new([]blobs.Digest))
	d, _ := blob(1, 10)
	l := begin(t, s, d)
	ctx, cancel := context.WithCancel(t.Context())
	r, err := s.Open(ctx, d)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	cancel()
	if _, err := r.Read(make([]byte, 1)); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	l.Fail(errors.New("nobody has it"))
}

func TestAnEmptyBlob(t *testing.T) {
	s := open(t, t.TempDir(), 10, new([]blobs.Digest))
	d, _ := blob(1, 0)
	put(t, s, d, nil)
	if got := read(t, s, d); len(got) != 0 {
		t.Error(got)
	}
}

// A part leads from one state to the next, and the last one to the digest. No other bytes do.
func TestPartsLeadFromStateToState(t *testing.T) {
	const size = 2*blobs.PartSize + 1000
	d, data := blob(1, size)
	states := blobs.NewStates()
	if err := blobs.ReadStates(states, bytes.NewReader(data), d); err != nil || states.Len() != 2 {
		t.Fatalf("%d states, %v", states.Len(), err)
	}
	for i := range blobs.Parts(size) {
		part := slices.Clone(data[i*blobs.PartSize : min((i+1)*blobs.PartSize, size)])
		if !states.Leads(i, part, size, d) {
			t.Errorf("part %d does not lead to what follows", i)
		}
		if part[0]++; states.Leads(i, part, size, d) {
			t.Errorf("part %d may have other bytes", i)
		}
	}
	if err := blobs.ReadStates(blobs.NewStates(), bytes.NewReader(data[1:]), d); !errors.Is(err, blobs.ErrWrong) {
		t.Errorf("another file: %v", err)
	}
}
