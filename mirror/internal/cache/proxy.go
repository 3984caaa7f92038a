package cache

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// bypassTimeout is how long an origin may take to respond to a request that bypasses the cache by
// choice. After that the cache is used, because a peer may have the blob.
const bypassTimeout = 5 * time.Second

// A proxy serves clients from the origin, without using or storing a copy.
type proxy struct {
	origins *originClient
	served  servedCounter
}

// serve streams a blob from its origin. It returns an error only if it has written nothing.
func (p *proxy) serve(w http.ResponseWriter, r *http.Request, b Blob) error {
	resp, err := p.openRequested(r.Context(), w, r, b)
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
	p.relay(w, r, b, resp)
	return nil
}

// bypassVerification serves a range from the origin if the local copy has no stored states, so that
// nothing of it can be trusted before its verification ends. It reports whether it has responded.
func (p *proxy) bypassVerification(w http.ResponseWriter, r *http.Request, b Blob, v *verification) bool {
	if v.expected != nil || b.Origin == nil {
		return false
	}
	resp, err := p.openInTime(w, r, b)
	if err == nil {
		p.relay(w, r, b, resp)
	}
	return err == nil
}

// originResponse is what an origin sends for a client's request.
type originResponse struct {
	io.ReadCloser
	size    int64 // of the blob, or -1
	partial bool
	span    span // if partial
}

// openRequested opens the range that r requests, or the whole blob, at the origin.
func (p *proxy) openRequested(ctx context.Context, w http.ResponseWriter, r *http.Request, b Blob) (resp originResponse, err error) {
	const unbounded = 1 << 62
	want, ranged := requestedRange(r, unbounded)
	if ranged = ranged && ifRangeHolds(w, r); !ranged {
		resp.ReadCloser, resp.size, err = p.origins.open(ctx, b, span{})
		return resp, err
	}
	if size := b.Size; strings.HasPrefix(r.Header.Get("Range"), "bytes=-") {
		if size == 0 {
			probe, n, err := p.origins.open(ctx, b, span{0, 1})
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
	if resp.ReadCloser, resp.size, err = p.origins.open(ctx, b, want); err != nil {
		return resp, err
	}
	if resp.span, resp.partial = requestedRange(r, resp.size); resp.partial {
		return resp, nil
	}
	resp.Close()
	if resp.size > 0 {
		return resp, ErrRange
	}
	resp.ReadCloser, resp.size, err = p.origins.open(ctx, b, span{}) // a server may ignore a range
	return resp, err
}

// openInTime is like openRequested, but fails with ErrUnavailable after bypassTimeout.
func (p *proxy) openInTime(w http.ResponseWriter, r *http.Request, b Blob) (originResponse, error) {
	ctx, cancel := context.WithCancel(r.Context())
	timer := time.AfterFunc(bypassTimeout, cancel)
	resp, err := p.openRequested(ctx, w, r, b)
	if timer.Stop() {
		return resp, err // ctx ends with the request
	}
	if err == nil {
		resp.Close()
	}
	return resp, ErrUnavailable
}

// relay copies an origin's response to the client, and closes it.
func (p *proxy) relay(w http.ResponseWriter, r *http.Request, b Blob, resp originResponse) {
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
	defer func() { p.served.add(r, to.bytes) }()
	if length < resp.size {
		_, _ = io.CopyN(to, resp, length) // the client detects a short body by its length
	} else if err := copyChecked(to, resp, resp.size, b.Digest); err != nil {
		logger.Infow("download from the origin failed", "sha256", b.Digest, "error", err)
		panic(http.ErrAbortHandler) // or the client might take the response for complete
	}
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
