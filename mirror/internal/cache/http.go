package cache

import (
	"context"
	"crypto/sha256"
	"errors"
	"hash"
	"io"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// Serve responds to a GET or HEAD request for a blob. The caller has set Content-Type and Etag.
// Serve returns an error only if it has written nothing.
func (c *Cache) Serve(w http.ResponseWriter, r *http.Request, b Blob) error {
	if done, err := c.ranges.proxyRange(w, r, b); done {
		return err
	}
	excess := b.Origin != nil && !c.shards.admit(r.Context(), b)
	noRoom := excess || !c.store.Fits(b.Size)
	if noRoom && c.serveTransient(w, r, b) {
		return nil
	}
	if excess {
		resp, err := c.proxy.openInTime(w, r, b)
		if err == nil {
			c.proxy.relay(w, r, b, resp)
		}
		if !errors.Is(err, ErrUnavailable) || r.Context().Err() != nil {
			return err
		}
	}
	body, size, err := c.downloader.openSized(r.Context(), b, r.Method != http.MethodHead)
	if errors.Is(err, blobs.ErrNoRoom) && !noRoom && c.serveTransient(w, r, b) {
		return nil
	}
	if errors.Is(err, blobs.ErrNoRoom) {
		return c.serveWithoutRoom(w, r, b, err)
	}
	if uncacheable(err) && b.Origin != nil {
		return c.proxy.serve(w, r, b)
	}
	if err != nil {
		return err
	}
	defer body.Close()
	var from io.ReadSeeker = body.File() // which the kernel can copy
	if !body.Whole() {
		rest := &fallbackReader{Reader: body, digest: b.Digest, open: func(at int64) (io.ReadCloser, int64, error) {
			return c.origins.open(r.Context(), b, span{from: at})
		}}
		defer rest.end()
		from = rest
		if ranged := c.ranges.newRangeReader(w, r, b, rest, size); ranged != nil {
			defer ranged.closeSources()
			from = ranged
		}
	} else if v := c.verifier.pending(b.Digest, body); v != nil && r.Method != http.MethodHead {
		ranged := r.Header.Get("Range") != "" && ifRangeHolds(w, r)
		if ranged && c.proxy.bypassVerification(w, r, b, v) {
			return nil
		}
		from = &pacedReader{Reader: body, ctx: r.Context(), verification: v, digest: b.Digest, ranged: ranged}
	}
	sent := c.serveContent(w, r, from)
	if sent > 0 && body.Whole() && !isShortRange(r, body) {
		c.verifier.noteTransfer(b.Digest)
	}
	return nil
}

// ServeDirect is like Serve, but streams the blob from its origin and uses no cached copy.
func (c *Cache) ServeDirect(w http.ResponseWriter, r *http.Request, b Blob) error {
	return c.proxy.serve(w, r, b)
}

// serveContent responds with content, and returns the number of bytes that it has sent and counted.
func (c *Cache) serveContent(w http.ResponseWriter, r *http.Request, content io.ReadSeeker) int64 {
	to := &counted{ResponseWriter: w}
	http.ServeContent(to, r, "", time.Time{}, content)
	c.served.add(r, to.bytes)
	return to.bytes
}

type unmeteredKey struct{}

// WithoutMetering returns a context for requests whose responses do not count in Meter.Served.
func WithoutMetering(ctx context.Context) context.Context {
	return context.WithValue(ctx, unmeteredKey{}, true)
}

// servedCounter counts the bytes for Meter.Served.
type servedCounter struct{ counter Counter }

// add counts n bytes of the response to r, unless r is exempt.
func (s servedCounter) add(r *http.Request, n int64) {
	if r.Context().Value(unmeteredKey{}) == nil {
		s.counter.Add(float64(n))
	}
}

// CountServed counts n bytes of a response to r that the caller has written.
func (c *Cache) CountServed(r *http.Request, n int64) { c.served.add(r, n) }

// ifRangeHolds reports whether the Range header of r applies.
func ifRangeHolds(w http.ResponseWriter, r *http.Request) bool {
	ifRange := r.Header.Get("If-Range")
	return ifRange == "" || ifRange == w.Header().Get("Etag")
}

// fallbackReader reads a blob that is being downloaded. If the cache becomes full, it reads the
// rest from the origin.
type fallbackReader struct {
	*blobs.Reader
	digest blobs.Digest // zero for a Version
	open   func(at int64) (io.ReadCloser, int64, error)
	body   io.Closer
	rest   io.Reader
}

// Read implements io.Reader.
func (u *fallbackReader) Read(b []byte) (int, error) {
	if u.rest != nil {
		return u.rest.Read(b)
	}
	n, err := u.Reader.Read(b)
	if !errors.Is(err, blobs.ErrNoRoom) {
		return n, err
	}
	at, err := u.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0, err
	}
	body, size, err := u.open(at)
	if err != nil {
		return 0, err
	}
	u.body = body
	if u.digest == (blobs.Digest{}) {
		u.rest = body
		return body.Read(b)
	}
	hash := sha256.New() // of what the client has received, and then of the rest
	if _, err := io.Copy(hash, io.NewSectionReader(u.File(), 0, at)); err != nil {
		return 0, err
	}
	u.rest = &verified{from: body, left: size - at, hash: hash, want: u.digest}
	return u.rest.Read(b)
}

// verified reads the rest of a blob. It returns the last byte only if the digest is correct.
type verified struct {
	from io.Reader
	left int64
	hash hash.Hash
	want blobs.Digest
}

// Read implements io.Reader.
func (v *verified) Read(b []byte) (int, error) {
	if v.left <= 0 || len(b) == 0 {
		return 0, io.EOF
	}
	n, err := v.from.Read(b[:min(int64(len(b)), max(v.left-1, 1))])
	v.hash.Write(b[:n])
	if v.left -= int64(n); v.left == 0 && blobs.Digest(v.hash.Sum(nil)) != v.want {
		return 0, blobs.ErrWrong
	}
	return n, err
}

func (u *fallbackReader) end() {
	if u.body != nil {
		u.body.Close()
	}
}

// counted counts the bytes of a response body.
type counted struct {
	http.ResponseWriter
	bytes int64
}

// Write implements io.Writer.
func (c *counted) Write(b []byte) (int, error) {
	n, err := c.ResponseWriter.Write(b)
	c.bytes += int64(n)
	return n, err
}

// ReadFrom implements io.ReaderFrom, which enables sendfile.
func (c *counted) ReadFrom(r io.Reader) (n int64, err error) {
	defer func() { c.bytes += n }()
	if limited, ok := r.(*io.LimitedReader); ok { // as http.ServeContent passes it
		if arriving, ok := limited.R.(*fallbackReader); ok {
			// Until the header is sent, net/http buffers short writes, and a slow body would seem to hang.
			_ = http.NewResponseController(c.ResponseWriter).Flush() // The client's absence shows in Write.
			n, err = arriving.CopyN(c.ResponseWriter, limited.N)
			if limited.N -= n; !errors.Is(err, blobs.ErrNoRoom) {
				return n, err
			}
		}
	}
	rest, err := io.Copy(c.ResponseWriter, r)
	return n + rest, err
}
