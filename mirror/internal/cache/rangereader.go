package cache

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// A rangeReader reads a client's range of a blob that is being downloaded, from segments or from
// the download. A small range turns to the origin if they are far behind, and gets a peer's bytes
// only once the blob is verified. A large one waits for that before the last byte of the blob.
type rangeReader struct {
	*fallbackReader
	origins   *originClient
	segmenter *segmenter
	ctx       context.Context
	blob      Blob
	size      int64
	end       int64 // of the range
	small     bool

	segment *segment
	data    *os.File      // of segment
	direct  io.ReadCloser // the rest of the range, from the origin
	patient bool          // the origin is no alternative
}

// newRangeReader returns a reader for the range that r requests, or nil if file suffices.
func (s *rangeServer) newRangeReader(w http.ResponseWriter, r *http.Request, b Blob, file *fallbackReader, size int64) *rangeReader {
	want, ok := requestedRange(r, size)
	if !ok || !isPlainRange(w, r) {
		return nil
	}
	isSmall := s.isSmallRange(r, b.Digest, size)
	if !isSmall {
		if !s.segmenter.originSupplies(b.Digest, want.from) {
			return nil
		}
		// The client's last byte will wait for the ranges that have bypassed the download.
		for _, missed := range s.usage.takeMissed(b.Digest) {
			s.segmenter.segmentFor(b.Digest, missed)
		}
	}
	return &rangeReader{
		fallbackReader: file, origins: s.origins, segmenter: s.segmenter,
		ctx: r.Context(), blob: b, size: size, end: want.to, small: isSmall,
		patient: !isSmall || !s.segmenter.originSupplies(b.Digest, want.from),
	}
}

// Read implements io.Reader.
func (r *rangeReader) Read(p []byte) (int, error) {
	at, err := r.Seek(0, io.SeekCurrent)
	for err == nil && r.direct == nil {
		if r.rest != nil { // fallbackReader has turned to the origin
			return r.rest.Read(p)
		}
		var n int
		n, err = r.readCached(p, at)
		switch {
		case errors.Is(err, blobs.ErrNoRoom):
			r.direct, _, err = r.origins.open(r.ctx, r.blob, span{at, r.end})
		case errors.Is(err, errRangeWait):
			err = nil
			if !r.isNear(at) {
				r.patient = true
				r.direct, _, _ = r.origins.open(r.ctx, r.blob.ranged(), span{at, r.end}) // or else wait
			}
		default:
			return n, err
		}
	}
	if err != nil {
		return 0, err
	}
	return r.direct.Read(p)
}

var errRangeWait = errors.New("the range has not arrived in time")

// readCached reads from a segment or the download. Unless r is patient, it fails with errRangeWait
// after rangeWait.
func (r *rangeReader) readCached(p []byte, at int64) (int, error) {
	ctx := r.ctx
	if !r.patient {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, rangeWait, errRangeWait)
		defer cancel()
	}
	if n := r.readSegment(ctx, p, at); n > 0 {
		_, err := r.Seek(int64(n), io.SeekCurrent)
		return n, err
	}
	if r.small || r.Have() < at {
		if err := r.Await(ctx, at); err != nil {
			return 0, err
		}
	}
	if r.small && !r.Verified() && !r.segmenter.originSupplies(r.digest, at) {
		if err := r.Await(ctx, r.size); err != nil { // until the download has ended
			return 0, err
		}
	}
	return r.fallbackReader.Read(p)
}

// readSegment reads from the segment at an offset. It returns 0 if there is none with these bytes.
func (r *rangeReader) readSegment(ctx context.Context, p []byte, at int64) int {
	if !r.small {
		p = p[:min(int64(len(p)), r.size-1-at)]
	}
	if r.segment == nil || at >= r.segment.to {
		r.closeSegment()
		g := r.segmenter.segmentFor(r.digest, span{at, r.end})
		if g == nil {
			return 0
		}
		data, err := atomicfile.OpenFile(g.path, os.O_RDONLY, 0)
		if err != nil {
			return 0
		}
		r.segment, r.data = g, data
	}
	return r.segment.read(ctx, r.data, p, at)
}

// isNear reports whether a connection to the origin is about to reach an offset.
func (r *rangeReader) isNear(at int64) bool {
	reached := r.Have()
	if r.segment != nil {
		if end, changed := r.segment.state(); changed != nil {
			reached = end
		}
	}
	return at <= reached+originBuffer && r.segmenter.originSupplies(r.digest, at)
}

func (r *rangeReader) closeSegment() {
	if r.segment != nil {
		r.data.Close()
		r.segment = nil
	}
}

func (r *rangeReader) closeSources() {
	r.closeSegment()
	if r.direct != nil {
		r.direct.Close()
	}
}
