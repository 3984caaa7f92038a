package blobs

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
)

// Reader reads a blob. If it is still being downloaded, a read waits for bytes that are missing.
type Reader struct {
	file *os.File
	size int64
	at   int64
	high int64 // the end of the furthest read

	stamp Stamp // of a whole blob

	from    *Download // nil: the blob is whole
	ctx     context.Context
	rewinds int  // number of rewinds that have been checked
	tainted bool // it has returned bytes that were discarded later
	early   bool // it gets bytes that are not accepted yet
}

var errNotRegular = errors.New("not a regular file")

// OpenFile returns a reader for a whole blob that is a file elsewhere. It fails unless path
// names a regular file, and does not follow a symbolic link in the last element of path.
func OpenFile(path string) (*Reader, error) {
	entry, err := os.Lstat(path)
	if err != nil {
		return nil, err
	}
	notRegular := &fs.PathError{Op: "open", Path: path, Err: errNotRegular}
	if !entry.Mode().IsRegular() {
		return nil, notRegular
	}
	f, err := atomicfile.OpenFile(path, readFlags, 0)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && (!info.Mode().IsRegular() || !os.SameFile(entry, info)) { // replaced meanwhile
		err = notRegular
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return &Reader{file: f, size: info.Size(), stamp: Stamp{info: info}}, nil
}

var _ io.ReadSeekCloser = (*Reader)(nil)

// Size returns the size of the blob. It waits until that is known.
func (r *Reader) Size() (size int64, err error) { return r.AwaitSize(r.ctx) }

// AwaitSize is like Size, but waits only until ctx is done.
func (r *Reader) AwaitSize(ctx context.Context) (size int64, err error) {
	if r.size < 0 {
		r.size, err = r.from.Size(ctx)
	}
	return r.size, err
}

// KnownSize returns the size of the blob if that is known already.
func (r *Reader) KnownSize() (size int64, ok bool) {
	if r.size >= 0 {
		return r.size, true
	}
	size = r.from.knownSize()
	return size, size >= 0
}

// Whole reports whether the blob was complete when the reader was opened.
func (r *Reader) Whole() bool { return r.from == nil }

// Verified reports whether all bytes have arrived and match the digest. The download may still be
// syncing them to the disk.
func (r *Reader) Verified() bool {
	if r.from == nil {
		return true
	}
	r.from.mu.Lock()
	defer r.from.mu.Unlock()
	return r.from.right
}

// Have returns the number of bytes that have arrived.
func (r *Reader) Have() int64 {
	if r.from != nil {
		return r.from.Have()
	}
	return r.size
}

// Await waits until more than the given number of bytes have arrived, the download ends, or ctx
// is done.
func (r *Reader) Await(ctx context.Context, bytes int64) error {
	if r.from == nil {
		return nil
	}
	return r.from.await(ctx, func() bool { return r.from.have > bytes })
}

// Early makes the reader return bytes that have not been accepted yet, except the last one of
// their part. It is for readers that verify the bytes themselves.
func (r *Reader) Early() { r.early = true }

// States returns the states of a blob that is being downloaded, or nil if it is whole.
func (r *Reader) States() *States {
	if r.from == nil {
		return nil
	}
	return r.from.states
}

// File returns the file of a blob that is not transient. It has only the bytes that have arrived.
func (r *Reader) File() *os.File { return r.file }

// Read implements io.Reader.
func (r *Reader) Read(b []byte) (int, error) {
	size, err := r.Size()
	if err != nil {
		return 0, err
	}
	if r.at > 0 && r.at >= size {
		return 0, io.EOF
	}
	end := size
	if r.from != nil {
		if end, err = r.available(); err != nil {
			return 0, err
		}
	}
	if r.at >= end { // an empty blob
		return 0, io.EOF
	}
	var n int
	if b = b[:min(int64(len(b)), end-r.at)]; r.Transient() {
		n, err = r.readWindow(b)
	} else {
		n, err = r.file.ReadAt(b, r.at)
	}
	if r.advance(int64(n)); n > 0 && errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

func (r *Reader) advance(n int64) {
	if r.at += n; n > 0 {
		r.high = max(r.high, r.at)
	}
}

// CopyN copies n bytes to w as they arrive. Unlike io.CopyN, it lets w use sendfile. r must be
// reading a download that is not transient, and must know the size.
func (r *Reader) CopyN(w io.Writer, n int64) (written int64, err error) {
	for written < n && r.at < r.size && err == nil {
		var end, copied int64
		if end, err = r.available(); err == nil {
			_, err = r.file.Seek(r.at, io.SeekStart)
		}
		if err == nil {
			copied, err = io.CopyN(w, r.file, min(n-written, end-r.at))
		}
		r.advance(copied)
		written += copied
	}
	return written, err
}

// available waits until there is something to read, and returns where that ends. The last byte is
// available when the digest was checked.
func (r *Reader) available() (end int64, err error) {
	l := r.from
	err = l.await(r.ctx, func() bool {
		for ; r.rewinds < len(l.rewinds); r.rewinds++ {
			r.tainted = r.tainted || r.high > l.rewinds[r.rewinds]
		}
		if l.size < 0 {
			return r.tainted
		}
		r.tainted = r.tainted || r.size != l.size // the size has changed
		switch end = l.accepted; {
		case l.right:
			end = l.size
		case r.early && l.have > l.accepted:
			end = l.have
			if end%PartSize == 0 || end == l.size {
				end--
			}
		default:
			end = min(end, l.size-1)
		}
		return r.tainted || end > r.at || l.right
	})
	if r.tainted {
		return 0, ErrWrong
	}
	return end, err
}

// Seek implements io.Seeker.
func (r *Reader) Seek(offset int64, whence int) (int64, error) {
	switch whence {
	case io.SeekCurrent:
		offset += r.at
	case io.SeekEnd:
		size, err := r.Size()
		if err != nil {
			return 0, err
		}
		offset += size
	}
	if offset < 0 {
		return 0, errors.New("seek: before the beginning")
	}
	r.at = offset
	return offset, nil
}

// Close closes the reader.
func (r *Reader) Close() error {
	if r.Transient() {
		r.from.change(func() { delete(r.from.window.readers, r) })
		return nil
	}
	return r.file.Close()
}
