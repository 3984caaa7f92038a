package cache

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// bypassTimeout is how long an origin may take to respond to a request that bypasses the cache by
// choice. After that the cache is used, because a peer may have the blob.
const bypassTimeout = 5 * time.Second

// Serve responds to a GET or HEAD request for a blob. The caller has set Content-Type and Etag.
// Serve returns an error only if it has written nothing.
func (c *Cache) Serve(w http.ResponseWriter, r *http.Request, b Blob) error {
	if done, err := c.proxyRange(w, r, b); done {
		return err
	}
	excess := b.Origin != nil && !c.admitShard(r.Context(), b)
	noRoom := excess || !c.store.Fits(b.Size)
	if noRoom && c.serveTransient(w, r, b) {
		return nil
	}
	if excess {
		resp, err := c.openInTime(w, r, b)
		if err == nil {
			c.relay(w, r, b, resp)
		}
		if !errors.Is(err, ErrUnavailable) || r.Context().Err() != nil {
			return err
		}
	}
	body, size, err := c.openSized(r.Context(), b, r.Method != http.MethodHead)
	if errors.Is(err, blobs.ErrNoRoom) && !noRoom && c.serveTransient(w, r, b) {
		return nil
	}
	if errors.Is(err, blobs.ErrNoRoom) {
		return c.serveWithoutRoom(w, r, b, err)
	}
	if uncacheable(err) && b.Origin != nil {
		return c.ServeDirect(w, r, b)
	}
	if err != nil {
		return err
	}
	defer body.Close()
	var from io.ReadSeeker = body.File() // which the kernel can copy
	if !body.Whole() {
		rest := &fallbackReader{Reader: body, digest: b.Digest, open: func(at int64) (io.ReadCloser, int64, error) {
			return c.openOrigin(r.Context(), b, span{from: at})
		}}
		defer rest.end()
		from = rest
		if ranged := c.newRangeReader(w, r, b, rest, size); ranged != nil {
			defer ranged.closeSources()
			from = ranged
		}
	} else if v := c.verifier.pending(b.Digest, body); v != nil && r.Method != http.MethodHead {
		ranged := r.Header.Get("Range") != "" && ifRangeHolds(w, r)
		if ranged && c.bypassVerification(w, r, b, v) {
			return nil
		}
		from = &pacedReader{Reader: body, ctx: r.Context(), verification: v, digest: b.Digest, ranged: ranged}
	}
	to := &counted{ResponseWriter: w}
	http.ServeContent(to, r, "", time.Time{}, from)
	c.countServed(r, to.bytes)
	if to.bytes > 0 && body.Whole() && !isShortRange(r, body) {
		c.verifier.noteTransfer(b.Digest)
	}
	return nil
}

// bypassVerification serves a range from the origin if the local copy has no stored states, so that
// nothing of it can be trusted before its verification ends. It reports whether it has responded.
func (c *Cache) bypassVerification(w http.ResponseWriter, r *http.Request, b Blob, v *verification) bool {
	if v.expected != nil || b.Origin == nil {
		return false
	}
	resp, err := c.openInTime(w, r, b)
	if err == nil {
		c.relay(w, r, b, resp)
	}
	return err == nil
}

// ServeDirect is like Serve, but streams the blob from its origin and uses no cached copy.
func (c *Cache) ServeDirect(w http.ResponseWriter, r *http.Request, b Blob) error {
	resp, err := c.openRequested(r.Context(), w, r, b)
	if err != nil {
		return err
	}
	// As in the cache, a small blob is verified first, so that a wrong one gets an error status.
	if r.Method == http.MethodGet && !resp.partial && 0 <= resp.size && resp.size <= small {
		var data bytes.Buffer
		err := copyChecked(&data, resp, resp.size, b.Digest)
		resp.Close()
		if err != nil {
			return err
		}
		resp.ReadCloser = io.NopCloser(&data)
	}
	c.relay(w, r, b, resp)
	return nil
}

// originResponse is what an origin sends for a client's request.
type originResponse struct {
	io.ReadCloser
	size    int64 // of the blob, or -1
	partial bool
	span    span // if partial
}

// openRequested opens the range that r requests, or the whole blob, at the origin.
func (c *Cache) openRequested(ctx context.Context, w http.ResponseWriter, r *http.Request, b Blob) (resp originResponse, err error) {
	const unbounded = 1 << 62
	want, ranged := requestedRange(r, unbounded)
	if ranged = ranged && ifRangeHolds(w, r); !ranged {
		resp.ReadCloser, resp.size, err = c.openOrigin(ctx, b, span{})
		return resp, err
	}
	if size := b.Size; strings.HasPrefix(r.Header.Get("Range"), "bytes=-") {
		if size == 0 {
			probe, n, err := c.openOrigin(ctx, b, span{0, 1})
			if err != nil {
				return resp, err
			}
			probe.Close()
			size = n
		}
		want, _ = requestedRange(r, max(size, 0))
	} else if want.to == unbounded {
		want.to = 0
	}
	if resp.ReadCloser, resp.size, err = c.openOrigin(ctx, b, want); err != nil {
		return resp, err
	}
	if resp.span, resp.partial = requestedRange(r, resp.size); resp.partial {
		return resp, nil
	}
	resp.Close()
	if resp.size > 0 {
		return resp, ErrRange
	}
	resp.ReadCloser, resp.size, err = c.openOrigin(ctx, b, span{}) // a server may ignore a range
	return resp, err
}

// openInTime is like openRequested, but fails with ErrUnavailable after bypassTimeout.
func (c *Cache) openInTime(w http.ResponseWriter, r *http.Request, b Blob) (originResponse, error) {
	ctx, cancel := context.WithCancel(r.Context())
	timer := time.AfterFunc(bypassTimeout, cancel)
	resp, err := c.openRequested(ctx, w, r, b)
	if timer.Stop() {
		return resp, err // ctx ends with the request
	}
	if err == nil {
		resp.Close()
	}
	return resp, ErrUnavailable
}

// relay copies an origin's response to the client, and closes it.
func (c *Cache) relay(w http.ResponseWriter, r *http.Request, b Blob, resp originResponse) {
	defer resp.Close()
	status, length := http.StatusOK, resp.size
	if resp.partial {
		status, length = http.StatusPartialContent, resp.span.length()
		w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", resp.span.from, resp.span.to-1, resp.size))
	}
	if length >= 0 {
		w.Header().Set("Content-Length", strconv.FormatInt(length, 10))
		w.Header().Set("Accept-Ranges", "bytes")
	}
	w.WriteHeader(status)
	if r.Method == http.MethodHead {
		return
	}
	to := &counted{ResponseWriter: w}
	defer func() { c.countServed(r, to.bytes) }()
	if length < resp.size {
		_, _ = io.CopyN(to, resp, length) // the client detects a short body by its length
	} else if err := copyChecked(to, resp, resp.size, b.Digest); err != nil && r.Context().Err() == nil {
		logger.Infow("download from the origin failed", "sha256", b.Digest, "error", err)
		panic(http.ErrAbortHandler) // or the client might take the response for complete
	}
}

type unmeteredKey struct{}

// WithoutMetering returns a context for requests whose responses do not count in Meter.Served.
func WithoutMetering(ctx context.Context) context.Context {
	return context.WithValue(ctx, unmeteredKey{}, true)
}

func (c *Cache) countServed(r *http.Request, n int64) {
	if r.Context().Value(unmeteredKey{}) == nil {
		c.meter.Served.Add(float64(n))
	}
}

// ifRangeHolds reports whether the Range header of r applies.
func ifRangeHolds(w http.ResponseWriter, r *http.Request) bool {
	ifRange := r.Header.Get("If-Range")
	return ifRange == "" || ifRange == w.Header().Get("Etag")
}

// fallbackReader reads a blob that is being downloaded. If the cache becomes full, it reads the
// rest from the origin.
type fallbackReader struct {
	*blobs.Reader
	digest blobs.Digest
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
			n, err = arriving.CopyN(c.ResponseWriter, limited.N)
			if limited.N -= n; !errors.Is(err, blobs.ErrNoRoom) {
				return n, err
			}
		}
	}
	rest, err := io.Copy(c.ResponseWriter, r)
	return n + rest, err
}

// copyChecked copies a blob, but its last byte only if the digest is correct. If the size is
// unknown (-1), it copies everything, and the caller must abort the response after an error.
func copyChecked(to io.Writer, from io.Reader, size int64, want blobs.Digest) (err error) {
	hash := sha256.New()
	if both := io.MultiWriter(to, hash); size < 0 {
		_, err = io.Copy(both, from)
	} else {
		_, err = io.CopyN(both, from, max(size-1, 0))
	}
	if err != nil {
		return err
	}
	last, err := io.ReadAll(io.LimitReader(from, 2))
	if err != nil {
		return err
	}
	if hash.Write(last); blobs.Digest(hash.Sum(nil)) != want {
		return blobs.ErrWrong
	}
	_, err = to.Write(last)
	return err
}
