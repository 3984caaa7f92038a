package cache

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// Stat returns the size of a complete copy in the cache or in a shared directory.
func (c *Cache) Stat(_ context.Context, d Digest) (size int64, ok bool) {
	if size, ok = c.store.Size(d); ok {
		return size, true
	}
	file, err := c.shared.open(d)
	if err != nil {
		return 0, false
	}
	defer file.Close()
	return file.Have(), true
}

// ReadAll returns a verified blob of at most limit bytes, even if it cannot be cached.
func (c *Cache) ReadAll(ctx context.Context, b Blob, limit int64) ([]byte, error) {
	var body io.ReadCloser
	body, size, err := c.openSized(ctx, b, true)
	switch {
	case errors.Is(err, blobs.ErrNoRoom):
		body, size, err = c.openWithoutRoom(ctx, b)
	case uncacheable(err) && b.Origin != nil:
		body, size, err = c.openOrigin(ctx, b, span{})
	}
	if err != nil {
		return nil, err
	}
	defer body.Close()
	if size > limit {
		return nil, ErrTooLarge
	}
	data, err := io.ReadAll(io.LimitReader(body, limit+1))
	switch {
	case err != nil:
		return nil, err
	case int64(len(data)) > limit:
		return nil, ErrTooLarge
	case sha256.Sum256(data) != b.Digest:
		return nil, blobs.ErrWrong
	}
	return data, nil
}

// Fetch returns when the blob is in the cache. It calls progress, if not nil, as data arrives.
func (c *Cache) Fetch(ctx context.Context, b Blob, progress func(have, size int64)) error {
	for try := 1; ; try++ {
		file, size, err := c.openSized(ctx, b, true)
		if err != nil {
			return err
		}
		for have := int64(-1); have < size && err == nil; {
			if err = file.Await(ctx, have); err == nil {
				if have = file.Have(); progress != nil {
					progress(have, size)
				}
			}
			if !c.store.Arrives(b.Digest) {
				break
			}
		}
		if err == nil {
			err = file.Await(ctx, 1<<62) // until the download has ended
		}
		file.Close()
		if err == nil && progress != nil {
			progress(size, size)
		}
		if !errors.Is(err, blobs.ErrWrong) || try == maxAttempts {
			return err
		}
	}
}

// Put stores and announces a small blob.
func (c *Cache) Put(d Digest, data []byte) error {
	if sha256.Sum256(data) != d {
		return blobs.ErrWrong
	}
	if c.has(d) {
		return nil
	}
	l, began, err := c.store.Begin(d)
	if err != nil || !began {
		return err
	}
	if err = l.Restart(); err == nil {
		err = l.SetSize(int64(len(data)))
	}
	if err == nil {
		_, err = l.Write(data)
	}
	if err == nil {
		err = l.Finish()
	}
	if err != nil {
		l.Fail(err)
		return err
	}
	c.Reannounce(d)
	return nil
}

// openSized is like open, but waits for the size, and for all of a small blob.
func (c *Cache) openSized(ctx context.Context, b Blob, verify bool) (file *blobs.Reader, size int64, err error) {
	for range maxAttempts {
		if file, err = c.open(ctx, b, verify); err != nil {
			if errors.Is(err, blobs.ErrWrong) || (errors.Is(err, ErrNotFound) && b.Origin != nil) {
				continue
			}
			return nil, 0, err
		}
		if size, err = file.Size(); err == nil {
			err = b.checkSize(size)
		}
		if err == nil && size <= small && !file.Whole() {
			if _, err = io.Copy(io.Discard, file); err == nil {
				_, err = file.Seek(0, io.SeekStart)
			}
		}
		if err == nil {
			return file, size, nil
		}
		file.Close()
		// ErrNotFound is the result of another request's download, which had no origin.
		if !errors.Is(err, blobs.ErrWrong) && (!errors.Is(err, ErrNotFound) || b.Origin == nil) {
			break
		}
	}
	return nil, 0, err
}

func (b Blob) checkSize(size int64) error {
	if b.Size != 0 && size >= 0 && size != b.Size {
		return fmt.Errorf("%w: %d bytes, want %d", ErrSize, size, b.Size)
	}
	return nil
}

// open returns a reader for a blob, and starts a download if there is no copy. If verify is set, a
// stored copy is verified when that is due.
func (c *Cache) open(ctx context.Context, b Blob, verify bool) (*blobs.Reader, error) {
	for {
		var r *blobs.Reader
		var err error
		if verify {
			r, err = c.findVerified(ctx, b.Digest, clientVerifyWait, c.find, (*verification).due)
		} else {
			r, err = c.find(ctx, b.Digest)
		}
		if err == nil && r.Transient() { // its pace is set by another client
			r.Close()
			return nil, blobs.ErrNoRoom
		}
		id, known := c.arriving.Load(b.Digest)
		otherOrigin := err == nil && !r.Whole() && b.Origin != nil && id != b.OriginID
		if otherOrigin && r.Verified() {
			// An earlier client may have all of the blob already, so this one must find it stored.
			_ = r.Await(ctx, math.MaxInt64) // After a failed sync, the next pass starts a download.
			r.Close()
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			continue
		}
		if otherOrigin && known {
			r.Close()
			return nil, errOtherOrigin
		}
		if err == nil {
			return c.allowLocal(ctx, b, r)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if r, err = c.start(ctx, b, false); !errors.Is(err, fs.ErrExist) {
			return r, err
		}
	}
}

// start starts a download and returns a reader for it. The error is fs.ErrExist if another request
// was faster.
func (c *Cache) start(ctx context.Context, b Blob, transient bool) (*blobs.Reader, error) {
	accepted, ok := c.allowUnfinished(ctx, b)
	lock := &c.starting[b.Digest[0]]
	lock.Lock()
	defer lock.Unlock()
	if c.store.Arrives(b.Digest) || c.store.Has(b.Digest) {
		return nil, fs.ErrExist
	}
	if !ok {
		return nil, ErrNotAllowed
	}
	if c.otherUnfinished(b.Digest, accepted) {
		return nil, fs.ErrExist
	}
	if b.Started != nil {
		b.Started()
	}
	l, r, err := c.begin(ctx, b, transient)
	if err != nil {
		return nil, err
	}
	if c.arriving.Delete(b.Digest); b.Origin != nil {
		c.arriving.Store(b.Digest, b.OriginID)
	}
	if !c.group.Go(func() {
		defer c.arriving.CompareAndDelete(b.Digest, b.OriginID)
		c.fetch(l, b)
	}) {
		l.Fail(errClosed)
	}
	return r, nil
}

func (c *Cache) begin(ctx context.Context, b Blob, transient bool) (*blobs.Download, *blobs.Reader, error) {
	if transient {
		return c.beginTransient(ctx, b)
	}
	l, began, err := c.store.Begin(b.Digest)
	if err != nil || !began {
		return nil, nil, cmp.Or(err, fs.ErrExist)
	}
	r, err := c.store.Open(ctx, b.Digest)
	if err != nil {
		l.Fail(err)
	}
	return l, r, err
}

// prefetch starts the download of a blob, unless it is stored or in progress.
func (c *Cache) prefetch(ctx context.Context, b Blob) {
	if file, err := c.open(ctx, b, false); err == nil {
		file.Close()
	}
}

// openOrigin opens a range of a blob at its origin, and meters what is read.
func (c *Cache) openOrigin(ctx context.Context, b Blob, want span) (io.ReadCloser, int64, error) {
	if b.Origin == nil {
		return nil, 0, ErrNotFound
	}
	body, size, err := b.Origin.Open(ctx, want.from, want.to)
	if err != nil {
		return nil, 0, err
	}
	if err := b.checkSize(size); err != nil {
		body.Close()
		return nil, 0, err
	}
	if p, ok := body.(prefixed); ok && p.Prefix().N > 0 {
		prefix := meteredBody{c.cfg.Limits.Reader(ctx, p.Prefix()), body, c.meter.Origin}
		_, _ = io.Copy(io.Discard, prefix) // After an error, body reconnects or fails.
	}
	return meteredBody{c.cfg.Limits.Reader(ctx, body), body, c.meter.Origin}, size, nil
}

// A prefixed body exposes the bytes before the requested ones, if its origin ignores ranges.
type prefixed interface{ Prefix() *io.LimitedReader }

var errNoRanges = errors.New("the origin ignores ranges")

// A rangedOrigin fails with errNoRanges rather than read a long prefix.
type rangedOrigin struct{ Origin }

// Open implements Origin.
func (o rangedOrigin) Open(ctx context.Context, from, to int64) (io.ReadCloser, int64, error) {
	body, size, err := o.Origin.Open(ctx, from, to)
	if p, ok := body.(prefixed); ok && err == nil && p.Prefix().N > originBuffer {
		body.Close()
		return nil, 0, errNoRanges
	}
	return body, size, err
}

// ranged returns b with a rangedOrigin.
func (b Blob) ranged() Blob {
	if b.Origin != nil {
		b.Origin = rangedOrigin{b.Origin}
	}
	return b
}

type meteredBody struct {
	io.Reader
	io.Closer
	counter Counter
}

// Read implements io.Reader.
func (b meteredBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	b.counter.Add(float64(n))
	return n, err
}
