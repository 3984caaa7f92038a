package files

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/urlcache"
)

// IsURL reports whether URLHandler serves a path.
func IsURL(path string) bool {
	return strings.HasPrefix(path, "/https/") || strings.HasPrefix(path, "/http/")
}

// IsProxied reports whether r is a request to a proxy, with an absolute URI.
func IsProxied(r *http.Request) bool {
	return r.URL.IsAbs() && !strings.HasPrefix(r.RequestURI, "/") && r.RequestURI != ""
}

// URLHandler serves /https/HOST/PATH and /http/HOST/PATH for the servers that the operator has
// listed. If Proxy is set, it serves absolute URIs instead.
type URLHandler struct {
	Gate  *gate.Gate
	Proxy bool
}

var refusals = origin.NewLimitedLog()

// ServeHTTP implements http.Handler.
func (h URLHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	target, err := parseTarget(r, h.Proxy)
	if err != nil {
		http.Error(w, "tapestry mirror: "+err.Error(), http.StatusBadRequest)
		return
	}
	links := links{gate: h.Gate, base: new(*target), proxied: h.Proxy}
	target.Host = origin.NormalHost(target)
	if !h.Gate.ListsURL(target) {
		advice := gate.Unlisted(target.Host)
		if h.Proxy {
			advice += ", or the client can put it into no_proxy"
		}
		refusals.Warnw("refusing a request", "reason", advice) // apt and gem show no body.
		http.Error(w, advice, http.StatusForbidden)
		return
	}
	if err := h.Gate.Origin.CheckLoopback(r, target); err != nil {
		refusals.Warnw("refusing a request", "reason", err)
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	r = r.WithContext(r.Context())
	r.Header = httpcache.EndToEnd(r.Header)
	if r.Header.Get("Sec-Fetch-Site") != "" || r.Header.Get("Upgrade-Insecure-Requests") != "" {
		r.Header.Del("Cookie") // A browser sends those of every server on the mirror's host.
	}
	unnamed, ok := h.login(r, target)
	if !ok {
		refuseLogin(w, r, target)
		return
	}
	links.hasToken = unnamed
	if f := formatFor(r, target); f != nil && !h.Proxy {
		index := newIndexWriter(w, r, f, links)
		defer index.finish()
		w = index
	}
	q := urlcache.Request{Request: r, Target: target, Preheats: r.UserAgent() == origin.PreheatAgent, CopyHeader: links.copyHeader}
	if err := h.Gate.URLs.Serve(w, q); err != nil {
		h.Gate.Fail(w, r, target.Host, err, nil)
	}
}

// parseTarget returns the URL that r names. Its path and query are those of r, byte for byte.
func parseTarget(r *http.Request, proxied bool) (*url.URL, error) {
	uri := r.RequestURI
	if proxied {
		uri = "/" + strings.Replace(uri, "://", "/", 1)
	} else if !IsURL(uri) {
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
	gate    *gate.Gate
	base    *url.URL // as the client has written it
	proxied bool     // the client uses the origin's URLs
	// hasToken means that the client has a credential that names no origin. It would keep that
	// after a redirect within the mirror.
	hasToken bool
}

// atMirror returns what a client is to use in place of a link in the response.
func (l links) atMirror(reference string) string { return l.resolve(reference, l.gate.ListsURL) }

// location is like atMirror, for the target of a redirect.
func (l links) location(reference string) string {
	return l.resolve(reference, func(u *url.URL) bool { return !l.hasToken && l.gate.ListsURL(u) })
}

// resolve points a reference at the mirror if it stays at the origin, or if mirrored accepts it.
func (l links) resolve(reference string, mirrored func(*url.URL) bool) string {
	u, err := l.base.Parse(reference)
	if err != nil || u.Host == "" || u.User != nil || (u.Scheme != "https" && u.Scheme != "http") {
		return reference
	}
	same := u.Scheme == l.base.Scheme && origin.NormalHost(u) == origin.NormalHost(l.base)
	if l.proxied || (!same && !mirrored(u)) {
		return u.String()
	}
	u.Host = origin.NormalHost(u)
	if same { // The client has its credentials for this spelling.
		u.Host = l.base.Host
	}
	return "/" + strings.Replace(u.String(), "://", "/", 1)
}

// copyHeader also passes on a redirect, and confines cookies to their origin.
func (l links) copyHeader(to, from http.Header) {
	gate.CopyHeader(to, from)
	if location := from.Get("Location"); location != "" {
		to.Set("Location", l.location(location))
	}
	for _, line := range from.Values("Set-Cookie") {
		if c, err := http.ParseSetCookie(line); l.proxied {
			to.Add("Set-Cookie", line)
		} else if err == nil {
			if c.Domain, c.Secure = "", false; strings.HasPrefix(c.Path, "/") {
				c.Path = "/" + l.base.Scheme + "/" + l.base.Host + c.Path
			}
			to.Add("Set-Cookie", c.String())
		}
	}
}
