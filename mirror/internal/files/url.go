package files

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// IsURL reports whether URLHandler serves a path.
func IsURL(path string) bool {
	return strings.HasPrefix(path, "/https/") || strings.HasPrefix(path, "/http/")
}

// URLHandler serves /https/HOST/PATH and /http/HOST/PATH for the servers that the operator has
// listed.
type URLHandler struct{ Gate *gate.Gate }

// ServeHTTP implements http.Handler.
func (h URLHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	target, err := parseTarget(r)
	if err != nil {
		http.Error(w, "tapestry mirror: "+err.Error(), http.StatusBadRequest)
		return
	}
	if !h.Gate.ListsURL(target) {
		http.Error(w, target.Host+" is not among the mirror's origins; its operator can add it with --mirror-origin", http.StatusForbidden)
		return
	}
	r = r.WithContext(r.Context())
	r.Header = httpcache.EndToEnd(r.Header)
	if r.Header.Get("Sec-Fetch-Site") != "" || r.Header.Get("Upgrade-Insecure-Requests") != "" {
		r.Header.Del("Cookie") // A browser sends those of every server on the mirror's host.
	}
	if r.Header.Get("Authorization") == "" {
		r.Header.Del("Authorization")
	}
	links := links{h.Gate, target, r.Header.Get("Authorization")+r.Header.Get("Cookie") == ""}
	var index *indexWriter
	if wantsPythonIndex(r, target) {
		index = newIndexWriter(w, r, links)
		defer index.release()
		w = index
	}
	if err := h.Gate.ServeURL(w, r, target, links.adjustHeader); err != nil {
		h.Gate.Fail(w, r, target.Host, err, nil)
	}
	if index != nil { // not deferred, because an interrupted response panics
		index.finish()
	}
}

// parseTarget returns the URL that r names. Its path and query are those of r, byte for byte.
func parseTarget(r *http.Request) (*url.URL, error) {
	uri := r.RequestURI
	if !IsURL(uri) {
		uri = r.URL.RequestURI()
	}
	uri, query, hasQuery := strings.Cut(uri, "?")
	scheme, rest, _ := strings.Cut(uri[1:], "/")
	escapedHost, path, _ := strings.Cut(rest, "/")
	host, _ := url.PathUnescape(escapedHost) // Some clients escape the colon.
	if _, err := origin.ParseHost(host); err != nil || !IsURL(uri) {
		return nil, fmt.Errorf("%.300q: want /https/HOST/PATH or /http/HOST/PATH, without a password", uri)
	}
	host, path = strings.ToLower(host), "/"+path
	u, err := url.Parse(scheme + "://" + host + path)
	if err != nil || u.EscapedPath() != path || strings.Contains(query, "#") { // net/url would change it
		u = &url.URL{Scheme: scheme, Host: host, Opaque: path}
		if strings.HasPrefix(path, "//") {
			u.Opaque = "//" + host + path
		}
	}
	u.RawQuery, u.ForceQuery = query, hasQuery && query == ""
	return u, nil
}

// links points the URLs in a response at the mirror.
type links struct {
	gate *gate.Gate
	base *url.URL
	// anonymous means that the client has sent no credentials. It would send them to every origin
	// that it reaches through the mirror.
	anonymous bool
}

// atMirror returns what a client is to use in place of a reference in the response.
func (l links) atMirror(reference string) string {
	u, err := l.base.Parse(reference)
	if err != nil || u.Host == "" || u.User != nil || (u.Scheme != "https" && u.Scheme != "http") {
		return reference
	}
	same := u.Scheme == l.base.Scheme && strings.EqualFold(u.Host, l.base.Host)
	if !same && (!l.anonymous || !l.gate.ListsURL(u)) {
		return u.String()
	}
	return "/" + strings.Replace(u.String(), "://", "/", 1)
}

// adjustHeader passes on a redirect, and confines cookies to their origin.
func (l links) adjustHeader(to, from http.Header) {
	if location := from.Get("Location"); location != "" {
		to.Set("Location", l.atMirror(location))
	}
	for _, line := range from.Values("Set-Cookie") {
		if c, err := http.ParseSetCookie(line); err == nil {
			if c.Domain, c.Secure = "", false; strings.HasPrefix(c.Path, "/") {
				c.Path = "/" + l.base.Scheme + "/" + l.base.Host + c.Path
			}
			to.Add("Set-Cookie", c.String())
		}
	}
}
