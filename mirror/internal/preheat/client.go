// Package preheat pulls an image or a model through a mirror's HTTP handler, in the same process.
// It is an ordinary client of the mirror, so all of the mirror's access rules apply.
package preheat

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

const (
	// mirrorHost is the Host header of all requests.
	mirrorHost = "localhost"
	// maxDocument is the maximum size of a manifest or of one page of a listing, in bytes.
	maxDocument = 16 << 20
	// maxErrorBody is how much of an error response is read, in bytes.
	maxErrorBody = 4 << 10
	maxRedirects = 5
	maxFiles     = 100_000
	// maxFileSize keeps the sum of all sizes from overflowing.
	maxFileSize = 1 << 45
)

// A Client pulls from one mirror.
type Client struct {
	Mirror http.Handler
	// Authorization, if not empty, is sent with every request.
	Authorization string
}

// A File is a part of an image or a model.
type File struct {
	Name string // for messages
	Size int64
	// Digest is zero for the small files of a model, which the hub lists without a SHA-256.
	Digest blobs.Digest

	target  string      // the request URI at the mirror
	header  http.Header // may be nil
	unsized bool        // Size is only an estimate
}

// A Plan lists the contents of an image or a model.
type Plan struct {
	// Manifests have been pulled already, in order to make the plan.
	Manifests []blobs.Digest
	Files     []File
}

// Size returns the total size of the files.
func (p *Plan) Size() (total int64) {
	for _, f := range p.Files {
		total += f.Size
	}
	return total
}

func (p *Plan) add(f File) error {
	if f.Size < 0 || f.Size > maxFileSize {
		return fmt.Errorf("%s: invalid size %d", f.Name, f.Size)
	}
	if len(p.Files) == maxFiles {
		return fmt.Errorf("more than %d files", maxFiles)
	}
	p.Files = append(p.Files, f)
	return nil
}

// Pull requests a whole file, discards it and returns its digest. It calls progress with the number
// of new bytes.
func (c *Client) Pull(ctx context.Context, f File, progress func(n int64)) (blobs.Digest, error) {
	hash, received := sha256.New(), int64(0)
	unknown := f.Digest == blobs.Digest{}
	_, err := c.do(ctx, http.MethodGet, f.target, f.header, writerFunc(func(p []byte) (int, error) {
		received += int64(len(p))
		if received > f.Size && !f.unsized {
			return 0, fmt.Errorf("larger than its listed size of %d bytes", f.Size)
		}
		if unknown {
			hash.Write(p)
		}
		progress(int64(len(p)))
		return len(p), nil
	}))
	if err == nil && received != f.Size && !f.unsized {
		err = fmt.Errorf("received %d of %d bytes", received, f.Size)
	}
	if unknown {
		return blobs.Digest(hash.Sum(nil)), err
	}
	return f.Digest, err
}

// Touch requests the first byte of a cached file. The mirror then checks the client's access and
// counts the file as recently used.
func (c *Client) Touch(ctx context.Context, f File) error {
	header := http.Header{}
	if f.Size > 0 {
		header.Set("Range", "bytes=0-0")
	}
	_, err := c.do(ctx, http.MethodGet, f.target, header, io.Discard)
	return err
}

// CheckSize fails unless the origin confirms the listed size of a file. It starts no download.
func (c *Client) CheckSize(ctx context.Context, f File) error {
	header, err := c.do(ctx, http.MethodHead, f.target, nil, io.Discard)
	if err == nil && cmp.Or(header.Get("X-Linked-Size"), header.Get("Content-Length")) != strconv.FormatInt(f.Size, 10) {
		return fmt.Errorf("the origin does not confirm the listed size of %d bytes", f.Size)
	}
	return err
}

// getJSON decodes the document at target into v, and also returns it.
func (c *Client) getJSON(ctx context.Context, target string, accept []string, v any) ([]byte, http.Header, error) {
	var body bytes.Buffer
	header, err := c.do(ctx, http.MethodGet, target, http.Header{"Accept": accept}, writerFunc(func(p []byte) (int, error) {
		if body.Len()+len(p) > maxDocument {
			return 0, fmt.Errorf("the response is larger than %d MiB", maxDocument>>20)
		}
		return body.Write(p)
	}))
	if err != nil {
		return nil, nil, err
	}
	if err := json.Unmarshal(body.Bytes(), v); err != nil {
		return nil, nil, fmt.Errorf("malformed response: %w", err)
	}
	return body.Bytes(), header, nil
}

// do sends a request, follows redirects within the mirror, and writes a successful response to
// body.
func (c *Client) do(ctx context.Context, method, target string, header http.Header, body io.Writer) (http.Header, error) {
	for range maxRedirects {
		r, err := http.NewRequestWithContext(ctx, method, "http://"+mirrorHost+target, http.NoBody)
		if err != nil {
			return nil, err
		}
		r.RequestURI = target
		if header != nil {
			r.Header = header.Clone()
		}
		r.Header.Set("User-Agent", origin.PreheatAgent)
		r.Header.Set("Authorization", c.Authorization) // even an empty one prevents a challenge
		w := &response{header: http.Header{}, body: body}
		w.serve(c.Mirror, r)
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case w.err != nil || w.status < http.StatusMultipleChoices:
			return w.header, w.err
		case w.status >= http.StatusBadRequest:
			return nil, &StatusError{w.status, errorMessage(w.header, w.errorBody)}
		}
		next, err := r.URL.Parse(w.header.Get("Location"))
		if err != nil || next.Host != mirrorHost {
			withoutQuery, _, _ := strings.Cut(w.header.Get("Location"), "?")
			return nil, fmt.Errorf("it redirects to another host, which is not listed in --mirror-origin: %.100s", withoutQuery)
		}
		target = next.RequestURI()
	}
	return nil, errors.New("too many redirects")
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// response is an http.ResponseWriter that streams a successful response to body.
type response struct {
	header    http.Header
	status    int
	body      io.Writer
	errorBody []byte
	err       error
}

// serve calls the handler and, like an http.Server, survives its panics.
func (w *response) serve(h http.Handler, r *http.Request) {
	defer func() {
		if p := recover(); p == http.ErrAbortHandler {
			w.err = cmp.Or(w.err, errors.New("the download was interrupted"))
		} else if p != nil {
			w.err = fmt.Errorf("internal error: %v", p)
		}
	}()
	h.ServeHTTP(w, r)
}

func (w *response) Header() http.Header { return w.header }

func (w *response) WriteHeader(status int) {
	if w.status < http.StatusOK {
		w.status = status
	}
}

func (w *response) Write(p []byte) (n int, err error) {
	w.WriteHeader(http.StatusOK)
	if w.status >= http.StatusMultipleChoices {
		w.errorBody = append(w.errorBody, p[:min(len(p), maxErrorBody-len(w.errorBody))]...)
		return len(p), nil
	}
	if w.err == nil {
		n, w.err = w.body.Write(p)
	}
	return n, w.err
}

// Flush implements http.Flusher. Nothing is buffered.
func (w *response) Flush() {}

// A StatusError is an error response of the mirror or the origin.
type StatusError struct {
	Status  int
	Message string
}

// Error returns the status and the message.
func (e *StatusError) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("%d %s: %s", e.Status, http.StatusText(e.Status), e.Message), ": ")
}

// errorMessage extracts the message from the error response of a registry or hub.
func errorMessage(header http.Header, body []byte) string {
	var registry struct {
		Errors []struct{ Code, Message string }
	}
	if json.Unmarshal(body, &registry) == nil && len(registry.Errors) > 0 {
		return cmp.Or(registry.Errors[0].Message, registry.Errors[0].Code)
	}
	return cmp.Or(header.Get("X-Error-Message"), strings.Join(strings.Fields(string(body)), " "))
}
