package cache

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// A download proceeds from the start of a blob, and many origins limit the rate of a connection. So
// if a client requests a range further on, that gets a connection and a temporary file of its own.
// The download takes the bytes from that file when it gets there, and the origin sends them once.

const (
	segmentsDir   = "segments"
	segmentPrefix = "tapestry-segment-"
	// minSegment is the least length of a segment. A shorter range is not worth the reconnection that
	// it costs the download.
	minSegment = 1 << 20
	// maxSegmentConns is the number of segments of a blob that arrive at once.
	maxSegmentConns = 128
	// A download that has given up its connection for a segment retries gapRetries times to get a new
	// one. The delay starts at gapDelay, and doubles.
	gapRetries = 5
	gapDelay   = 250 * time.Millisecond
)

var segmentName = regexp.MustCompile(`^` + segmentPrefix + `[0-9]+$`)

// A segmenter holds the segments of all downloads from origins.
type segmenter struct {
	dir     string // of the temporary files
	store   *blobs.Store
	origins *originClient
	group   *job.Group

	downloads sync.Map // Digest to the *segments of its download
}

// removeLeftovers deletes the files that a crash has left. The directory may also hold the user's.
func (m *segmenter) removeLeftovers() {
	entries, _ := os.ReadDir(m.dir) // Downloads work without the directory.
	for _, e := range entries {
		if e.Type().IsRegular() && segmentName.MatchString(e.Name()) {
			_ = os.Remove(filepath.Join(m.dir, e.Name())) // else at the next start
		}
	}
}

// A segment is a range of a blob that comes from the origin ahead of the download.
type segment struct {
	span
	path   string
	stop   context.CancelFunc // closes the connection, and keeps the file
	remove context.CancelFunc

	mu      sync.Mutex
	have    int64         // bytes in the file
	changed chan struct{} // closed at each change; nil once no more bytes will arrive
}

// segments holds the segments of one download.
type segments struct {
	origins *originClient
	blob    Blob
	file    *blobs.Download
	ctx     context.Context
	cancel  context.CancelFunc
	size    int64
	base    int64 // the offset from which the bytes of the download are the origin's

	mu    sync.Mutex
	list  []*segment // ordered and disjoint
	conns int
	limit int // of conns; it falls when the origin refuses one
}

// begin returns the segments for the download of b into file. The caller must pass them to end.
func (m *segmenter) begin(ctx context.Context, b Blob, file *blobs.Download, size int64) *segments {
	s := &segments{origins: m.origins, blob: b, file: file, size: size, base: file.Have(), limit: maxSegmentConns}
	s.ctx, s.cancel = context.WithCancel(ctx)
	return s
}

// offer lets clients add segments to s.
func (m *segmenter) offer(s *segments) { m.downloads.Store(s.blob.Digest, s) }

// end removes all segments of a download.
func (m *segmenter) end(s *segments) {
	m.downloads.CompareAndDelete(s.blob.Digest, s)
	s.cancel()
}

// suitsSegment reports whether a range of a blob is long enough for a segment, and has room. Its
// bytes take space twice until the download has passed it.
func (m *segmenter) suitsSegment(want span) bool {
	return want.length() >= minSegment && m.store.CanReserve(want.length())
}

// originSupplies reports whether a running download takes the bytes from offset on from the origin.
func (m *segmenter) originSupplies(d Digest, offset int64) bool {
	s, ok := m.downloads.Load(d)
	return ok && s.(*segments).base <= offset
}

// segmentFor returns the segment that holds want, which it starts if necessary. It returns nil if
// the blob is not coming from the origin, or the download is about to reach want.
func (m *segmenter) segmentFor(d Digest, want span) *segment {
	found, ok := m.downloads.Load(d)
	if !ok {
		return nil
	}
	s := found.(*segments)
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.list, func(g *segment) bool { return g.to > want.from })
	switch {
	case i < 0:
		i = len(s.list)
	case s.list[i].from <= want.from:
		return s.list[i]
	default:
		want.to = min(want.to, s.list[i].from)
	}
	if want.from <= s.file.Have()+originBuffer || s.conns >= s.limit || !m.suitsSegment(want) {
		return nil
	}
	g, err := m.start(s, want)
	if err != nil {
		return nil // The client waits for the download instead.
	}
	s.list = slices.Insert(s.list, i, g)
	s.conns++
	return g
}

// start starts to fetch a segment of s.
func (m *segmenter) start(s *segments, want span) (*segment, error) {
	if err := os.MkdirAll(m.dir, 0o700); err != nil {
		return nil, err
	}
	file, err := os.CreateTemp(m.dir, segmentPrefix)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(s.ctx)
	fillCtx, stop := context.WithCancel(ctx)
	g := &segment{span: want, path: file.Name(), stop: stop, remove: cancel, changed: make(chan struct{})}
	run := func() {
		if release, err := m.store.Reserve(want.length()); err == nil {
			defer release()
			s.fill(fillCtx, g, file)
		}
		file.Close()
		g.advance(0, nil)
		s.mu.Lock()
		s.conns--
		s.mu.Unlock()
		<-ctx.Done()
		_ = os.Remove(g.path) // else at the next start
	}
	if !m.group.Go(run) {
		return nil, errors.Join(errClosed, file.Close())
	}
	return g, nil
}

// fill copies a segment from the origin to its file. After an error, the download gets the rest.
func (s *segments) fill(ctx context.Context, g *segment, file *os.File) {
	body, size, err := s.origins.open(ctx, s.blob.ranged(), g.span)
	if err != nil {
		if ctx.Err() == nil {
			s.refused(err)
		}
		return
	}
	defer body.Close()
	for buf := make([]byte, originBuffer); err == nil && size == s.size; {
		var n int
		n, err = body.Read(buf)
		if _, err := file.Write(buf[:n]); err != nil {
			return
		}
		g.advance(n, make(chan struct{}))
	}
}

// refused lowers the number of connections after the origin has refused one.
func (s *segments) refused(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limit = min(s.limit, s.conns-1)
	if errors.Is(err, errNoRanges) {
		s.limit = 0
	}
}

// stopFurthest closes the connection of the last segment that has one.
func (s *segments) stopFurthest() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range slices.Backward(s.list) {
		if _, changed := g.state(); changed != nil {
			g.stop()
			return
		}
	}
}

// advance records n more bytes, and replaces g.changed by next.
func (g *segment) advance(n int, next chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.have += int64(n)
	close(g.changed)
	g.changed = next
}

// state returns the offset in the blob up to which bytes have arrived, and g.changed.
func (g *segment) state() (end int64, changed <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.from + g.have, g.changed
}

// read reads from the segment's file at an offset of the blob. It waits for at least one byte, and
// returns 0 if there will be none.
func (g *segment) read(ctx context.Context, file *os.File, p []byte, off int64) int {
	for off >= g.from && ctx.Err() == nil {
		end, changed := g.state()
		if off < end {
			n, _ := file.ReadAt(p[:min(int64(len(p)), end-off)], off-g.from) // The caller has another source.
			return n
		}
		if changed == nil {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return 0
}

// first returns the first segment, or nil.
func (s *segments) first() *segment {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.list) == 0 {
		return nil
	}
	return s.list[0]
}

func (s *segments) remove(g *segment) {
	g.remove()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = slices.DeleteFunc(s.list, func(other *segment) bool { return other == g })
}

// An assembler reads a blob in order: from the segments, and from the origin between them.
type assembler struct {
	*segments
	at int64

	// At most one source is open.
	body    io.ReadCloser
	until   int64 // where body ends
	current *segment
	data    *os.File // of current
}

// Read implements io.Reader.
func (a *assembler) Read(p []byte) (n int, err error) {
	for n == 0 && err == nil {
		switch next := a.first(); {
		case a.current != nil:
			if n = a.current.read(a.ctx, a.data, p, a.at); n == 0 {
				a.closeSource()
			}
		case next == nil:
			n, err = a.readGap(p, a.size)
		case next.from > a.at:
			n, err = a.readGap(p, next.from)
		default:
			a.enter(next)
		}
	}
	a.at += int64(n)
	return n, err
}

// enter makes g the source, unless the open response is as far as g.
func (a *assembler) enter(g *segment) {
	if end, _ := g.state(); a.body == nil || end > a.at {
		if data, err := atomicfile.OpenFile(g.path, os.O_RDONLY, 0); err == nil {
			a.closeSource()
			a.current, a.data = g, data
			return
		}
	}
	a.remove(g)
}

// readGap reads from the origin, but not beyond end.
func (a *assembler) readGap(p []byte, end int64) (n int, err error) {
	if a.body == nil {
		if a.body, err = a.openGap(end); err != nil {
			return 0, err
		}
		a.until = end
	}
	n, err = a.body.Read(p[:min(int64(len(p)), end-a.at)])
	if a.at+int64(n) == a.until {
		a.closeSource()
		return n, nil
	}
	return n, err
}

// openGap connects to the origin. If that limits its connections, segments give way.
func (a *assembler) openGap(end int64) (io.ReadCloser, error) {
	for try := 0; ; try++ {
		began := time.Now()
		body, _, err := a.origins.open(a.ctx, a.blob, span{a.at, end})
		timedOut := time.Since(began) > bypassTimeout
		if !errors.Is(err, ErrUnavailable) || timedOut || try == gapRetries {
			return body, err
		}
		a.refused(err)
		a.stopFurthest()
		if !job.Sleep(a.ctx, gapDelay<<try) {
			return nil, err
		}
	}
}

func (a *assembler) closeSource() {
	if a.body != nil {
		a.body.Close()
		a.body = nil
	}
	if a.current != nil {
		a.data.Close()
		a.remove(a.current)
		a.current = nil
	}
}
