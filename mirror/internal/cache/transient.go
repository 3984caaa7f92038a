package cache

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"math"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// turnInterval is how often a waiting request tries to begin a transient download.
const turnInterval = 100 * time.Millisecond

// serveTransient serves all of a blob for which there is no room, from peers or the origin, while
// passing it on to peers that want it at the same time. It reports whether it has responded.
func (c *Cache) serveTransient(w http.ResponseWriter, r *http.Request, b Blob) bool {
	if r.Method != http.MethodGet || r.Header.Get("Range") != "" || c.local.has(b.Digest) {
		return false
	}
	body, err := c.downloader.start(r.Context(), b, true)
	return err == nil && c.sendTransient(w, r, b, body)
}

// serveWithoutRoom serves a blob from its origin, after the cache has failed with err. In an outage
// only peers can have the blob, so the request waits for a transient download of its own.
func (c *Cache) serveWithoutRoom(w http.ResponseWriter, r *http.Request, b Blob, err error) error {
	if b.Origin != nil {
		err = c.proxy.serve(w, r, b)
		if !errors.Is(err, ErrUnavailable) {
			return err
		}
	}
	if !readsToEnd(r) {
		return err
	}
	body, startErr := c.downloader.awaitTransient(r.Context(), b)
	if errors.Is(startErr, fs.ErrExist) {
		return c.Serve(w, r, b)
	}
	if startErr == nil && c.sendTransient(w, r, b, body) {
		return nil
	}
	return err
}

// openWithoutRoom is like Cache.serveWithoutRoom, but returns the whole blob and its size.
func (dl *downloader) openWithoutRoom(ctx context.Context, b Blob) (io.ReadCloser, int64, error) {
	direct, size, err := dl.origins.open(ctx, b, span{})
	if b.Origin != nil && !errors.Is(err, ErrUnavailable) {
		return direct, size, err
	}
	body, err := dl.awaitTransient(ctx, b)
	if errors.Is(err, fs.ErrExist) {
		return dl.openSized(ctx, b, true)
	}
	if err != nil {
		return nil, 0, err
	}
	if size, err = body.Size(); err != nil {
		body.Close()
		return nil, 0, err
	}
	return body, size, nil
}

// awaitTransient starts a transient download as soon as that is possible. The error is fs.ErrExist
// if the blob has been stored meanwhile.
func (dl *downloader) awaitTransient(ctx context.Context, b Blob) (*blobs.Reader, error) {
	for !dl.local.store.Has(b.Digest) {
		body, err := dl.start(ctx, b, true)
		if !errors.Is(err, blobs.ErrNoRoom) && !errors.Is(err, fs.ErrExist) {
			return body, err
		}
		if !job.Sleep(ctx, turnInterval) {
			return nil, context.Cause(ctx)
		}
	}
	return nil, fs.ErrExist
}

// readsToEnd reports whether r requests a whole blob or its rest. Only the last byte of a transient
// download proves that the others are right.
func readsToEnd(r *http.Request) bool {
	want, ok := requestedRange(r, math.MaxInt64)
	return r.Header.Get("Range") == "" || (ok && want.to == math.MaxInt64)
}

// sendTransient responds from a transient download, and closes body. It reports whether it has
// responded.
func (c *Cache) sendTransient(w http.ResponseWriter, r *http.Request, b Blob, body *blobs.Reader) bool {
	defer body.Close()
	size, err := body.Size()
	if err != nil || b.checkSize(size) != nil {
		return false
	}
	if want, ok := requestedRange(r, size); ok && ifRangeHolds(w, r) {
		body.Follow(want.from)
	}
	c.serveContent(w, r, body)
	return true
}
