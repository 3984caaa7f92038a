package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
)

// content is a file that a client wants, and how to get it from its origin.
type content struct {
	digest   blobs.Digest
	client   client
	manifest bool
	origin   string // its address there
	header   http.Header
	etag     string // what the client takes for the name of the file
	size     int64  // if not 0, the client may have the file only if it has this size; see grant
}

// inRepository is a manifest or blob.
func (m *Mirror) inRepository(repo repository, r *http.Request, kind string, d blobs.Digest) content {
	header := authorizationOf(r)
	if kind == "manifests" {
		header["Accept"] = manifests
	}
	return content{
		digest: d, client: clientOf(repo, r), manifest: kind == "manifests", origin: repo.url(kind + "/sha256:" + d.String()), header: header,
		etag: `"sha256:` + d.String() + `"`,
	}
}

// serveIfAdmitted sends a file to a client if admit returns no error.
func (m *Mirror) serveIfAdmitted(w http.ResponseWriter, r *http.Request, c content, admit func(context.Context, *content) error) {
	switch err := admit(r.Context(), &c); {
	case errors.Is(err, errUnverified):
		m.serveBlob(w, r, c, m.blob(c), m.cache.ServeDirect)
	case err != nil:
		m.refuse(w, r, c.client.host, err)
	default:
		m.serveContent(w, r, c)
	}
}

// serveContent sends a file to a client.
func (m *Mirror) serveContent(w http.ResponseWriter, r *http.Request, c content) {
	if !c.manifest {
		m.serveBlob(w, r, c, m.blob(c), m.cache.Serve)
		return
	}
	m.serveBlob(w, r, c, m.blob(c), func(w http.ResponseWriter, r *http.Request, b cache.Blob) error {
		text, err := m.cache.ReadAll(r.Context(), b, maxManifest)
		if err != nil && !errors.Is(err, cache.ErrTooLarge) {
			return err
		}
		media := mediaType(text)
		if media == "" {
			return &OriginError{Status: http.StatusNotFound, Text: []byte("it is no manifest")}
		}
		m.admitted.noteManifest(c.client, text)
		w.Header().Set("Content-Type", media)
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(text))
		if r.Method == http.MethodGet {
			m.meter.served.Add(float64(len(text)))
		}
		return nil
	})
}

// serveBlob sets the headers for c and calls serve.
func (m *Mirror) serveBlob(w http.ResponseWriter, r *http.Request, c content, b cache.Blob, serve func(http.ResponseWriter, *http.Request, cache.Blob) error) {
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Docker-Content-Digest", "sha256:"+c.digest.String())
	w.Header().Set("Etag", c.etag)
	err := serve(w, r, b)
	if err == nil {
		return
	}
	for _, name := range []string{"Content-Type", "Docker-Content-Digest", "Etag"} {
		w.Header().Del(name)
	}
	if errors.Is(err, cache.ErrSize) {
		m.admitted.grants.Remove(wish{c.client, c.digest, c.manifest})
		err = errNotContent
	}
	m.refuse(w, r, c.client.host, err)
}

func (m *Mirror) blob(c content) cache.Blob {
	return cache.Blob{Digest: c.digest, Origin: httpOrigin{m.origins, c}, OriginID: c.client.host, Size: c.size}
}

const (
	// stallTime is how long an origin may send nothing.
	stallTime = 4 * time.Second
	// originTries is how often the rest of a file is requested.
	originTries = 5
)

// httpOrigin implements cache.Origin.
type httpOrigin struct {
	origins *origins
	content content
}

// Open implements cache.Origin.
func (o httpOrigin) Open(ctx context.Context, from, to int64) (io.ReadCloser, int64, error) {
	body := &originBody{origin: o, ctx: ctx, at: from, to: to}
	size, err := body.open()
	if err != nil {
		return nil, 0, err
	}
	return body, size, nil
}

// originBody reads from an origin, and resumes after a failure.
type originBody struct {
	origin httpOrigin
	ctx    context.Context
	at, to int64
	tries  int
	body   io.ReadCloser
	cancel func()
}

func (b *originBody) open() (size int64, err error) {
	b.tries++
	header := b.origin.content.header.Clone()
	switch {
	case b.to > 0:
		header.Set("Range", fmt.Sprintf("bytes=%d-%d", b.at, b.to-1))
	case b.at > 0:
		header.Set("Range", fmt.Sprintf("bytes=%d-", b.at))
	}
	ctx, cancel := context.WithCancel(b.ctx)
	got, err := b.origin.origins.ask(ctx, question{method: http.MethodGet, at: b.origin.content.origin, header: header})
	if err != nil {
		cancel()
		var refusal *OriginError
		if errors.As(err, &refusal) && refusal.Status == http.StatusRequestedRangeNotSatisfiable {
			err = fmt.Errorf("%w: %w", cache.ErrRange, err)
		} else if down(err) {
			err = fmt.Errorf("%w: %w", cache.ErrUnavailable, err)
		}
		return 0, err
	}
	b.body, b.cancel, size = got.Body, cancel, got.ContentLength
	if got.StatusCode == http.StatusPartialContent {
		_, whole, _ := strings.Cut(got.Header.Get("Content-Range"), "/")
		size, err = strconv.ParseInt(whole, 10, 64)
	} else { // the origin ignores ranges
		_, err = io.CopyN(io.Discard, got.Body, b.at)
	}
	if err != nil {
		b.Close()
	}
	return size, err
}

// Read implements io.Reader.
func (b *originBody) Read(p []byte) (int, error) {
	for {
		stalled := time.AfterFunc(stallTime, b.cancel)
		n, err := b.body.Read(p)
		stalled.Stop()
		if b.at += int64(n); err == nil || errors.Is(err, io.EOF) {
			return n, err
		}
		if n > 0 {
			return n, nil
		}
		if b.to > 0 || b.tries == originTries || b.ctx.Err() != nil {
			return 0, fmt.Errorf("%w: %w", cache.ErrUnavailable, err)
		}
		b.Close()
		if _, err := b.open(); err != nil {
			return 0, err
		}
	}
}

// Close implements io.Closer.
func (b *originBody) Close() error {
	b.cancel()
	return b.body.Close()
}

// refuse tells a client why it does not get something, in the origin's own words if it has said so.
func (m *Mirror) refuse(w http.ResponseWriter, r *http.Request, host string, err error) {
	var said *OriginError
	switch {
	case errors.As(err, &said):
		m.meter.refused.WithLabelValues(host, http.StatusText(said.Status)).Inc()
		passHeaders(w.Header(), said.Header)
		w.Header().Del("Content-Length")
		w.WriteHeader(said.Status)
		w.Write(said.Text)
	case r.Context().Err() != nil: // the client has hung up
	default:
		m.meter.refused.WithLabelValues(host, "no answer").Inc()
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
}
