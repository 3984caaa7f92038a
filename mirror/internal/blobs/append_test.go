package blobs_test

import (
	"crypto/sha256"
	"errors"
	"io"
	"testing"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// A first attempt with a false size is neither charged to the store, nor does it fail a reader that
// has only sought.
func TestRewindLeavesNoTrace(t *testing.T) {
	s, err := blobs.Open(t.TempDir(), 1<<30, nil)
	if err != nil {
		t.Fatal(err)
	}
	d := blobs.Digest(sha256.Sum256([]byte("hello")))
	l, _, err := s.Begin(d)
	if err != nil {
		t.Fatal(err)
	}
	r, err := s.Open(t.Context(), d)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	_, seekErr := r.Seek(3, io.SeekStart)
	err = errors.Join(seekErr, l.SetSize(1<<20), l.Append([]byte("junk")), l.Restart(), l.SetSize(5))
	_, writeErr := l.Write([]byte("hello"))
	if err := errors.Join(err, writeErr, l.Finish()); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(r); string(got) != "lo" || err != nil || s.Bytes() != 5 {
		t.Errorf("read %q, %v; the store holds %d bytes", got, err, s.Bytes())
	}
}
