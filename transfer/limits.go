package transfer

import (
	"context"
	"io"

	"github.com/libp2p/go-libp2p/core/network"
	"golang.org/x/time/rate"
)

// MinRate is the lowest rate limit in bytes per second. Below it, peers would time out.
const MinRate = 64 << 10

// Limits holds an upload and a download budget, each shared by everything that it wraps. A nil
// *Limits has no limits.
type Limits struct{ upload, download *rate.Limiter }

// NewLimits returns limits in bytes per second. Zero means no limit, and other values are raised to
// MinRate.
func NewLimits(upload, download int64) *Limits {
	return &Limits{newLimiter(upload), newLimiter(download)}
}

func newLimiter(bytesPerSecond int64) *rate.Limiter {
	if bytesPerSecond <= 0 {
		return nil
	}
	bytesPerSecond = max(bytesPerSecond, MinRate)
	// Small bursts let many streams take turns well within their timeouts.
	return rate.NewLimiter(rate.Limit(bytesPerSecond), int(min(bytesPerSecond/20, 8<<20)))
}

// Stream returns s with the limits applied. Closing or resetting the result interrupts a wait.
func (l *Limits) Stream(s network.Stream) network.Stream {
	if l == nil || (l.upload == nil && l.download == nil) {
		return s
	}
	ctx, cancel := context.WithCancel(context.Background())
	return &limitedStream{s, l.Reader(ctx, s), l.upload, ctx, cancel}
}

// Reader returns r with the download limit applied. A wait ends when ctx is done.
func (l *Limits) Reader(ctx context.Context, r io.Reader) io.Reader {
	if l == nil || l.download == nil {
		return r
	}
	return limitedReader{r, l.download, ctx}
}

type limitedReader struct {
	from    io.Reader
	limiter *rate.Limiter
	ctx     context.Context
}

func (r limitedReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p[:min(len(p), r.limiter.Burst())])
	if n > 0 {
		if err := r.limiter.WaitN(r.ctx, n); err != nil {
			return n, err
		}
	}
	return n, err
}

type limitedStream struct {
	network.Stream
	in     io.Reader
	upload *rate.Limiter
	ctx    context.Context
	cancel context.CancelFunc
}

func (s *limitedStream) Read(p []byte) (int, error) { return s.in.Read(p) }

func (s *limitedStream) Write(p []byte) (written int, err error) {
	if s.upload == nil {
		return s.Stream.Write(p)
	}
	for written < len(p) && err == nil {
		n := min(len(p)-written, s.upload.Burst())
		if err = s.upload.WaitN(s.ctx, n); err == nil {
			n, err = s.Stream.Write(p[written : written+n])
			written += n
		}
	}
	return written, err
}

func (s *limitedStream) Close() error {
	s.cancel()
	return s.Stream.Close()
}

func (s *limitedStream) Reset() error {
	s.cancel()
	return s.Stream.Reset()
}
