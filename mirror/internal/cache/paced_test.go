package cache

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

func TestPacedReaderWithholdsUnverifiedParts(t *testing.T) {
	valid := make([]byte, 3*blobs.PartSize)
	corrupt := bytes.Clone(valid)
	corrupt[blobs.PartSize] = 1
	states := func(data []byte) *blobs.States {
		s := blobs.NewStates()
		_ = blobs.ReadStates(s, bytes.NewReader(data), sha256.Sum256(valid)) // fails for corrupt
		return s
	}
	for _, test := range []struct {
		name     string
		data     []byte
		expected *blobs.States
		parts    int64
		err      error
	}{
		{"valid", valid, states(valid), 3, nil},
		{"corrupt states", valid, states(corrupt), 3, nil},
		{"corrupt", corrupt, states(valid), 1, blobs.ErrWrong},
		{"corrupt without states", corrupt, nil, 2, blobs.ErrWrong},
	} {
		synctest.Test(t, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "blob")
			if err := os.WriteFile(path, test.data, 0o600); err != nil {
				t.Fatal(err)
			}
			file, err := blobs.OpenFile(path)
			if err != nil {
				t.Fatal(err)
			}
			defer file.Close()
			v := &verification{states: states(test.data), expected: test.expected, done: make(chan struct{})}
			go func() {
				synctest.Wait() // until the reader needs the result
				v.finish(test.err)
			}()
			n, err := io.Copy(io.Discard, &pacedReader{Reader: file, ctx: t.Context(), verification: v})
			if n != test.parts*blobs.PartSize || !errors.Is(err, test.err) {
				t.Errorf("%s: read %d bytes, %v; want %d parts, %v", test.name, n, err, test.parts, test.err)
			}
		})
	}
}
