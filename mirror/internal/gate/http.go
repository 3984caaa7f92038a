package gate

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// droppedHeaders describe the connection to the origin, or would lead a client past the mirror.
var droppedHeaders = []string{
	"Alt-Svc", "Connection", "Date", "Keep-Alive", "Location", "Proxy-Authenticate", "Proxy-Connection", "Set-Cookie",
	"Strict-Transport-Security", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
}

// CopyHeader copies the headers of an origin's response that are meant for the client. It leaves
// out the X-Xet headers, with which a hub sends clients to its own storage.
func CopyHeader(to, from http.Header) {
	for name, values := range from {
		name = http.CanonicalHeaderKey(name)
		if !slices.Contains(droppedHeaders, name) && !strings.HasPrefix(name, "X-Xet-") &&
			!strings.HasPrefix(name, "Access-Control-") && name != "Content-Security-Policy" && name != "X-Content-Type-Options" {
			to[name] = slices.Clone(values)
		}
	}
}

// storedHeaders are the headers that remain true after the moment of a response.
var storedHeaders = []string{
	"Accept-Ranges", "Content-Disposition", "Content-Encoding", "Content-Length", "Content-Type", "Docker-Content-Digest", "Etag", "Link",
	"Oci-Filters-Applied", "X-Error-Code", "X-Error-Message", "X-Linked-Etag", "X-Linked-Size", "X-Repo-Commit", "X-Xet-Hash",
}

func storableHeader(from http.Header) http.Header {
	to := http.Header{}
	for _, name := range storedHeaders {
		if values := from.Values(name); len(values) > 0 {
			to[name] = values
		}
	}
	return to
}

// Fail responds with the origin's own response if err has one, after calling adjust on its headers
// unless that is nil. Other errors become a 502.
func (g *Gate) Fail(w http.ResponseWriter, r *http.Request, host string, err error, adjust func(http.Header)) {
	for _, name := range []string{"Content-Type", "Content-Length", "Docker-Content-Digest", "Etag", "X-Linked-Etag", "X-Linked-Size", "X-Repo-Commit"} {
		w.Header().Del(name)
	}
	if r.Context().Err() != nil {
		panic(http.ErrAbortHandler) // or a client that has only closed its direction would get an empty success
	}
	e, ok := errors.AsType[*origin.Error](err)
	if !ok {
		g.cfg.Failed(host, "no answer")
		http.Error(w, "tapestry mirror: "+err.Error(), http.StatusBadGateway)
		return
	}
	g.cfg.Failed(host, http.StatusText(e.Status))
	CopyHeader(w.Header(), e.Header)
	w.Header().Del("Content-Length")
	if adjust != nil {
		adjust(w.Header())
	}
	w.WriteHeader(e.Status)
	w.Write(e.Text)
}

// Relay passes a request that the mirror cannot cache to the origin, and streams the response. It
// calls adjust with the headers for the client and those of the origin. It returns an error only if
// it has written nothing.
func (g *Gate) Relay(w http.ResponseWriter, r *http.Request, a Access, q origin.Request, adjust func(to, from http.Header)) error {
	if q.Header = q.Header.Clone(); q.Header == nil {
		q.Header = http.Header{}
	}
	for _, name := range []string{"Accept", "Range", "If-Range", "User-Agent"} {
		if values := r.Header.Values(name); len(values) > 0 {
			q.Header[name] = values
		}
	}
	q.Method, q.Repository, q.Download = r.Method, a.Repository, true
	var resp *http.Response
	a.Auxiliary = true
	if _, err := g.negotiate(a, func(c origin.Credential) (err error) {
		q.Credential = c
		resp, err = g.Origin.Do(origin.WithFreshness(r.Context(), a.Arrival), q)
		return err
	}); err != nil {
		return err
	}
	defer resp.Body.Close()
	CopyHeader(w.Header(), resp.Header)
	adjust(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	n, err := io.Copy(w, resp.Body)
	g.countReceived(n)
	g.cfg.Cache.Meter.Served.Add(float64(n))
	if err != nil {
		panic(http.ErrAbortHandler) // or the client would take a part for the whole
	}
	return nil
}
