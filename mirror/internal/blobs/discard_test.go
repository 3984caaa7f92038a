package blobs_test

import (
	"crypto/sha256"
	"errors"
	"io"
	"testing"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

func TestEarlyReaderSurvivesDiscardOfRightBytes(t *testing.T) {
	data := []byte("abcdef")
	for first, want := range map[string]error{"abc": nil, "abx": blobs.ErrWrong} { // unordered: each for itself
		store, err := blobs.Open(t.TempDir(), 100, nil)
		if err != nil {
			t.Fatal(err)
		}
		l, _, err := store.Begin(sha256.Sum256(data))
		if err != nil {
			t.Fatal(err)
		}
		r, err := store.Open(t.Context(), sha256.Sum256(data))
		if err := errors.Join(err, l.SetSize(6), l.Append([]byte(first))); err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		r.Early()
		_, readErr := io.ReadFull(r, make([]byte, 3))
		l.Discard()
		if l.Have() != 0 || l.Reach() != 3 {
			t.Errorf("has %d bytes, and has reached %d", l.Have(), l.Reach())
		}
		if err := errors.Join(readErr, l.Append(data[:2]), l.Append(data[2:]), l.Commit(sha256.Sum256(data)), l.Finish()); err != nil {
			t.Fatal(err)
		}
		if rest, err := io.ReadAll(r); !errors.Is(err, want) || (want == nil && string(rest) != "def") {
			t.Errorf("after %q: got %q, %v; want error %v", first, rest, err, want)
		}
	}
}
