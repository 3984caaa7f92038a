package space

import (
	"bytes"
	"io"
	"os"
)

// blockSize is the smallest run of zeros that becomes a hole, in bytes.
const blockSize = 4096

var zeros [16 * blockSize]byte

func isZero(p []byte) bool { return bytes.Equal(p, zeros[:len(p)]) }

// A SparseWriter writes a file without allocating blocks of zeros. The file must be open for
// reading too.
type SparseWriter struct{ File *os.File }

// WriteAt implements io.WriterAt.
func (w SparseWriter) WriteAt(p []byte, offset int64) (written int, err error) {
	for written < len(p) {
		at := offset + int64(written)
		n, hole := nextRun(p[written:], at)
		if hole {
			err = w.clear(at, at+int64(n))
		} else {
			_, err = w.File.WriteAt(p[written:written+n], at)
		}
		if err != nil {
			return written, err
		}
		written += n
	}
	return written, nil
}

// nextRun returns the length of the leading blocks of p that are all holes or all data.
func nextRun(p []byte, offset int64) (n int, hole bool) {
	n = min(len(p), blockSize-int(offset%blockSize))
	hole = isZero(p[:n])
	for n < len(p) {
		end := min(len(p), n+blockSize)
		if isZero(p[n:end]) != hole {
			break
		}
		n = end
	}
	return n, hole
}

// clear makes a range read as zeros. It writes only where a failed attempt has left other data.
func (w SparseWriter) clear(start, end int64) error {
	buf := make([]byte, min(end-start, int64(len(zeros))))
	for start < end {
		n, err := w.File.ReadAt(buf[:min(end-start, int64(len(buf)))], start)
		if !isZero(buf[:n]) {
			if _, err := w.File.WriteAt(zeros[:n], start); err != nil {
				return err
			}
		}
		if err == io.EOF {
			return w.File.Truncate(end)
		}
		if err != nil {
			return err
		}
		start += int64(n)
	}
	return nil
}
