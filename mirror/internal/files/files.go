// Package files serves the files of listed servers: by SHA-256 and URL, or by URL alone.
package files

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// Prefix starts the paths that Handler serves: /sha256/HEX?from=URL.
const Prefix = "/sha256/"

// Handler serves the files of the servers that the operator has listed.
type Handler struct{ Gate *gate.Gate }

// ServeHTTP implements http.Handler.
func (h Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	d, err := blobs.ParseDigest(strings.TrimPrefix(r.URL.Path, Prefix))
	from, invalid := url.Parse(r.URL.Query().Get("from"))
	switch {
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "the mirror serves downloads only", http.StatusMethodNotAllowed)
		return
	case err != nil:
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	case invalid != nil || !isFileURL(from):
		http.Error(w, fmt.Sprintf("from: %q: want the file's https URL, without a password", r.URL.Query().Get("from")), http.StatusBadRequest)
		return
	case !h.Gate.Lists(from.Host) && !h.Gate.Lists(from.Hostname()):
		http.Error(w, from.Host+gate.NotAnOrigin, http.StatusForbidden)
		return
	}
	if err := h.Gate.Origin.CheckLoopback(r, from); err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	client, _ := h.Gate.CredentialFor(from, origin.Credential{Authorization: r.Header.Get("Authorization")})
	access := gate.Access{
		Host: from.Host, Scope: from.Scheme + "://" + from.Host + from.EscapedPath(), Secret: from.RawQuery, // it may be a signature
		Client: client, UserAgent: r.UserAgent(),
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Docker-Content-Digest", "sha256:"+d.String())
	w.Header().Set("Etag", `"`+d.String()+`"`)
	err = h.Gate.Serve(w, r, gate.Content{Access: access, Digest: d, URL: from.String(), Header: origin.ClientHeader(r), PlainFile: true})
	if errors.Is(err, blobs.ErrWrong) {
		err = &origin.Error{Status: http.StatusNotFound, Text: []byte("the file at that URL has another SHA-256\n")}
	}
	if err != nil {
		h.Gate.Fail(w, r, from.Host, err, nil)
	}
}

// isFileURL reports whether u has a host and no password, and uses HTTPS unless the host is local.
func isFileURL(u *url.URL) bool {
	secure := u.Scheme == "https" || (u.Scheme == "http" && origin.IsLoopback(u.Host))
	return secure && u.Host != "" && u.User == nil
}
