package cache

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// Stat returns the size of a complete copy in the cache or in a shared directory.
func (c *Cache) Stat(d Digest) (size int64, ok bool) {
	if size, ok = c.store.Size(d); ok {
		return size, true
	}
	file, err := c.local.shared.open(d)
	if err != nil {
		return 0, false
	}
	defer file.Close()
	return file.Have(), true
}

// ReadAll returns a verified blob of at most limit bytes, even if it cannot be cached.
func (c *Cache) ReadAll(ctx context.Context, b Blob, limit int64) ([]byte, error) {
	var body io.ReadCloser
	body, size, err := c.downloader.openSized(ctx, b, true)
	switch {
	case errors.Is(err, blobs.ErrNoRoom):
		body, size, err = c.downloader.openWithoutRoom(ctx, b)
	case uncacheable(err) && b.Origin != nil:
		body, size, err = c.origins.open(ctx, b, span{})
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

// Fetch returns when the blob is in the cache.
func (c *Cache) Fetch(ctx context.Context, b Blob) error {
	for try := 1; ; try++ {
		file, _, err := c.downloader.openSized(ctx, b, true)
		if err != nil {
			return err
		}
		err = file.Await(ctx, 1<<62) // until the download has ended
		file.Close()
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
	if c.local.has(d) {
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
	c.announcer.reannounceLater(d)
	return nil
}

func (b Blob) checkSize(size int64) error {
	if b.Size != 0 && size >= 0 && size != b.Size {
		return fmt.Errorf("%w: %d bytes, want %d", errSize, size, b.Size)
	}
	return nil
}
