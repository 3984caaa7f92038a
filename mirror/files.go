package mirror

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
)

// filesPath is where any file with a known SHA-256 is: /sha256/HEX?from=URL.
const filesPath = "/sha256/"

// sample is how much of a file the origin has to show before a client gets the file from elsewhere,
// in bytes.
const sample = 64 << 10

// serveFile sends a file of a server that the operator has listed.
func (m *Mirror) serveFile(w http.ResponseWriter, r *http.Request) {
	d, err := blobs.ParseDigest(strings.TrimPrefix(r.URL.Path, filesPath))
	from, wrong := url.Parse(r.URL.Query().Get("from"))
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	case wrong != nil || from.Host == "" || from.User != nil || from.Scheme != "https" && !(from.Scheme == "http" && onLoopback(from.Host)):
		http.Error(w, fmt.Sprintf("from: %q: want an https address, where the file is, without a password", r.URL.Query().Get("from")), http.StatusBadRequest)
		return
	case len(m.cfg.Origins) == 0 || !m.mayAsk(from.Host) && !m.mayAsk(from.Hostname()):
		http.Error(w, "this mirror may not ask "+from.Host+": its operator has to list that server", http.StatusForbidden)
		return
	}
	c := content{
		digest: d, client: clientOf(repository{from.Host, from.RequestURI()}, r), origin: from.String(), header: authorizationOf(r),
		etag: `"` + d.String() + `"`,
	}
	m.serveBlob(w, r, c, m.blob(c), func(w http.ResponseWriter, r *http.Request, b cache.Blob) error {
		if done, err := m.cache.ProxyRange(w, r, b, func() bool { return m.admitToFile(r.Context(), &c) == nil }); done {
			return err
		}
		switch err := m.admitToFile(r.Context(), &c); {
		case cache.Uncacheable(err):
			return m.cache.ServeDirect(w, r, b)
		case err != nil:
			return err
		}
		return m.cache.Serve(w, r, m.blob(c))
	})
}

// admitToFile returns an error if a client may not have a file at its origin, or if the origin has
// another file there. If the origin does not answer, what it has said before counts.
//
// The grant, and c.size, are limited to the size of the origin's file: while a file is still being
// downloaded, the comparison may be between two copies of a sign-in page.
func (m *Mirror) admitToFile(ctx context.Context, c *content) error {
	w := wish{client: c.client, Digest: c.digest}
	if g, ok := m.admitted.granted(w, askAgain); ok {
		c.size = g.size
		return nil
	}
	there, originSize, err := m.blob(*c).Origin.Open(ctx, 0, 0)
	if err != nil {
		if g, ok := m.admitted.granted(w, m.cfg.Remember); ok && down(err) {
			c.size = g.size
			return nil
		}
		m.admitted.noteFailure(w, err)
		return err
	}
	defer there.Close()
	if originSize < 0 {
		return cache.ErrNoSize
	}
	got := make([]byte, sample)
	n, size, err := m.cache.ReadAt(ctx, m.blob(*c), got, 0)
	if err != nil {
		return err
	}
	want, got := make([]byte, n), got[:n]
	if _, err := io.ReadFull(there, want); err != nil && size == originSize {
		return err
	}
	if size != originSize || size == 0 && c.digest != sha256.Sum256(nil) || !bytes.Equal(want, got) {
		return &OriginError{Status: http.StatusNotFound, Text: []byte("the file there has another SHA-256")}
	}
	m.admitted.noteGrant(w, size)
	c.size = size
	return nil
}
