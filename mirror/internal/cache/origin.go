package cache

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// maxOrigins is the number of origins whose speeds are remembered.
const maxOrigins = 1000

// An originClient reads blobs from their origins, within the limit on the download rate.
type originClient struct {
	limits   *transfer.Limits
	received Counter

	times lru.Cache[string, time.Duration] // per MiB of the last download, by OriginID
}

// open opens a range of a blob at its origin, and meters what is read.
func (c *originClient) open(ctx context.Context, b Blob, want span) (io.ReadCloser, int64, error) {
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
		prefix := meteredBody{c.limits.Reader(ctx, p.Prefix()), body, c.received}
		_, _ = io.Copy(io.Discard, prefix) // After an error, body reconnects or fails.
	}
	return meteredBody{c.limits.Reader(ctx, body), body, c.received}, size, nil
}

// noteTime records how long the origin of b has taken for size bytes.
func (c *originClient) noteTime(b Blob, size int64, took time.Duration) {
	c.times.Add(b.OriginID, took/time.Duration(max(size>>20, 1)))
}

// worth returns a little more than the time that its origin would take for b.
func (c *originClient) worth(b Blob) (_ time.Duration, known bool) {
	size := b.probableSize()
	perMiB, measured := c.times.Get(b.OriginID)
	perMiB = min(max(perMiB+perMiB/4, timeoutPerMiB), searchTimeout)
	return time.Duration(max(size>>20, 1)) * perMiB, size > 0 && (measured || size <= small)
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
