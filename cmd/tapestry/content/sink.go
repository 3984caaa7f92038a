package content

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"

	"github.com/tapestry-dolr/tapestry"
)

// Sink receives the bytes of a file. Reset discards what was written so far, because it was wrong
// or incomplete.
type Sink interface {
	io.Writer
	Reset() error
}

// Expecter is a Sink that is told the size of the file before its bytes arrive.
type Expecter interface{ Expect(size int64) }

func expect(to Sink, size int64) {
	if e, ok := to.(Expecter); ok {
		e.Expect(size)
	}
}

// Nowhere is a Sink that drops the bytes. It is for callers that only check the hash.
type Nowhere struct{}

// Write drops b.
func (Nowhere) Write(b []byte) (int, error) { return len(b), nil }

// Reset does nothing.
func (Nowhere) Reset() error { return nil }

// FileSink writes to an open file.
type FileSink struct{ *os.File }

// Reset empties the file.
func (f FileSink) Reset() error {
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return f.Truncate(0)
}

// errSink marks an error of the caller's own sink. Another server would not help.
var errSink = errors.New("writing the file")

// body writes to a sink and hashes the same bytes.
type body struct {
	to   Sink
	hash hash.Hash
	size int64
}

func newBody(to Sink) *body { return &body{to: to, hash: sha256.New()} }

// Write hashes only the bytes that the sink has taken.
func (b *body) Write(p []byte) (int, error) {
	n, err := b.to.Write(p)
	b.hash.Write(p[:n])
	b.size += int64(n)
	if err != nil {
		err = fmt.Errorf("%w: %w", errSink, err)
	}
	return n, err
}

// guid returns the GUID of the bytes that were written.
func (b *body) guid() tapestry.GUID {
	var g tapestry.GUID
	copy(g[:], b.hash.Sum(nil))
	return g
}
