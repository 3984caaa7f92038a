package delta

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/tapestry-dolr/tapestry/apps/files/folder"
)

// A Basis is an open local file that probably resembles an object.
type Basis struct {
	io.ReaderAt
	io.Closer
	Size int64
	path string // empty unless it is a file
}

// FileBasis turns the results of opening a file into a Basis. The file must be a regular one.
func FileBasis(f *os.File, err error) (Basis, error) {
	if err != nil {
		return Basis{}, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file", f.Name())
	}
	if err != nil {
		return Basis{}, errors.Join(err, f.Close())
	}
	return Basis{f, f, info.Size(), f.Name()}, nil
}

// BytesBasis returns b as a Basis.
func BytesBasis(b []byte) Basis {
	r := bytes.NewReader(b)
	return Basis{r, io.NopCloser(r), r.Size(), ""}
}

// isManifest reports whether b looks like the manifest of a folder.
func (b Basis) isManifest() bool {
	start := make([]byte, len(folder.Magic))
	return b.Size <= folder.MaxManifest && readAt(b, start, 0) && string(start) == folder.Magic
}

// readAt reports whether it has filled p from r.
func readAt(r io.ReaderAt, p []byte, offset int64) bool {
	n, _ := r.ReadAt(p, offset)
	return n == len(p)
}

// resize returns a buffer of n bytes, reusing b if it is large enough.
func resize(b []byte, n int) []byte { return slices.Grow(b[:0], n)[:n] }
