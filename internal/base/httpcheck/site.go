package httpcheck

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
)

// Hosts lists trusted host names, as patterns of path.Match.
type Hosts []string

// namePattern matches labels of ASCII characters, wildcards and character classes.
var namePattern = regexp.MustCompile(`^(([\w*?-]|\[\^?[\w-]+\])+\.?)+$`)

// port matches a port or a pattern of ports, at the end of a host.
var port = regexp.MustCompile(`:([\d*?]|\[\^?[\d-]+\])+$`)

// CheckWithPorts is like Check for entries that may have a port, and brackets around an address.
func (h Hosts) CheckWithPorts() error {
	for _, pattern := range h {
		host := port.ReplaceAllString(pattern, "")
		_, err := netip.ParseAddrPort(host + ":0")
		if err != nil && (strings.Contains(host, ":") || Hosts{host}.Check() != nil) {
			return fmt.Errorf("%q: want a host without a scheme or path, such as docker.io, registry.example.org:5000 or *.example.org", pattern)
		}
	}
	return nil
}

// Check returns an error if an entry is not a host name, an IP address or a pattern, in the form in
// which clients send hosts.
func (h Hosts) Check() error {
	for _, pattern := range h {
		if ip := net.ParseIP(pattern); ip != nil && strings.EqualFold(ip.String(), pattern) {
			continue
		}
		if _, err := path.Match(pattern, ""); err != nil || !namePattern.MatchString(pattern) {
			return fmt.Errorf("%q: want one ASCII host name without a scheme or port, such as app.example.org, or *.example.org for all subdomains", pattern)
		}
	}
	return nil
}

// nameOf returns the host of HOST[:PORT] in canonical form.
func nameOf(host string) string {
	return strings.TrimSuffix(strings.ToLower((&url.URL{Host: host}).Hostname()), ".")
}

func (h Hosts) match(name string) bool {
	return slices.ContainsFunc(h, func(pattern string) bool {
		matched, _ := path.Match(strings.TrimSuffix(strings.ToLower(pattern), "."), name)
		return matched
	})
}

// Lists reports whether a Host header is an IP address or in h.
func (h Hosts) Lists(host string) bool {
	_, err := netip.ParseAddr(nameOf(host))
	return err == nil || h.match(nameOf(host))
}

// Accepts reports whether a Host header is safe from DNS rebinding: h lists it, or it cannot be
// registered in the public DNS.
func (h Hosts) Accepts(host string) bool {
	return h.Lists(host) || !strings.Contains(nameOf(host), ".") || Hosts{"*.localhost", "*.local", "*.internal", "*.svc"}.Lists(host)
}

// Guard wraps next. While private returns true, it refuses the requests of web pages, except those
// on loopback or on a host in h.
//
// Outside loopback and HTTPS, browsers do not mark embedded images and scripts, so a page that
// knows the URL of a store's file can embed it.
func (h Hosts) Guard(next http.Handler, private func() bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if private() {
			w.Header().Add("Vary", "Origin")
			if why := h.refusal(r); why != "" {
				w.Header().Set("Cache-Control", "no-store")
				http.Error(w, "the overlay is private, so "+why+" is refused: to allow it, list its host in --http-hosts (delegated.Config.Hosts in Go)", http.StatusForbidden)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// refusal describes what is foreign about r, or returns "".
func (h Hosts) refusal(r *http.Request) string {
	if !h.Accepts(r.Host) && mayBeRebound(r) {
		return fmt.Sprintf("the name %.200q", r.Host)
	}
	// An image, script or frame is requested without Origin. A link that the user follows is harmless.
	page := r.Header.Get("Origin")
	if r.Header.Get("Sec-Fetch-Site") == "cross-site" && r.Header.Get("Sec-Fetch-Dest") != "document" {
		page = cmp.Or(page, r.Referer(), "null")
	}
	if page == "" {
		return ""
	}
	if u, err := url.Parse(page); err == nil {
		name := nameOf(u.Host)
		if (name != "" && u.Host == r.Host) || net.ParseIP(name).IsLoopback() || (Hosts{"localhost", "*.localhost"}).match(name) || h.match(name) {
			return ""
		}
	}
	return fmt.Sprintf("the web page %.200q", page)
}

// mayBeRebound reports whether r, which has an unknown host name, may come from a page that has
// pointed its own name at this server. On loopback, any request may. On other addresses, programs
// use DNS names, so only a browser's request over plain HTTP counts. It has Accept-Language, which
// a script cannot remove, and lacks Sec-Fetch-Mode, which a script cannot add, but Node.js sends.
func mayBeRebound(r *http.Request) bool {
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if local != nil && local.IP.IsLoopback() && local.IP.String() != "127.0.1.1" { // Debian's address for the host's own name
		return true
	}
	return r.Header["Accept-Language"] != nil && r.Header["Sec-Fetch-Mode"] == nil
}
