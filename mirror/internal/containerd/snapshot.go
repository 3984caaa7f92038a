package containerd

import (
	"bytes"
	"errors"
	"io"
	"math"
	"os"
)

const (
	// headerSize covers the two meta pages at the start of a bbolt file, for pages of up to 64 KiB.
	// Every commit changes one of them.
	headerSize = 2 * 64 << 10
	// maxCopyAttempts bounds the work for a database that containerd writes continuously.
	maxCopyAttempts = 8
)

var errBusy = errors.New("the database changed during every attempt to copy it")

func readHeader(db io.ReaderAt) ([]byte, error) {
	header := make([]byte, headerSize)
	n, err := db.ReadAt(header, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return header[:n], nil
}

// copyConsistent copies a database that containerd has locked and may be writing, and returns the
// header of the copy. A bbolt transaction never overwrites pages of the last committed one, so a
// copy is consistent if there was no commit while it was made.
func copyConsistent(dst *os.File, live io.ReaderAt) (header []byte, err error) {
	for range maxCopyAttempts {
		before, err := readHeader(live)
		if err != nil {
			return nil, err
		}
		_, err = io.Copy(io.NewOffsetWriter(dst, 0), io.NewSectionReader(live, 0, math.MaxInt64))
		if err != nil {
			return nil, err
		}
		after, err := readHeader(live)
		if err != nil || bytes.Equal(before, after) {
			return after, err
		}
	}
	return nil, errBusy
}
