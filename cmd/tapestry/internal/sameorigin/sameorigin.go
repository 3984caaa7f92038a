// Package sameorigin keeps other sites in the operator's browser away from a server on loopback.
//
// It imports nothing from this module.
package sameorigin

import (
	"net"
	"net/http"
	"net/netip"
	"strings"
)

// Only wraps h to reject cross-site requests: those with a foreign Origin, and those that use a DNS
// name to reach this server (DNS rebinding).
func Only(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if origin := r.Header.Get("Origin"); !isLiteralHost(r.Host) || (origin != "" && origin != "http://"+r.Host) {
			http.Error(w, "this page is served only from its own origin: use localhost or an IP address in the URL", http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// isLiteralHost reports whether host is an IP address or localhost, as opposed to a DNS name that
// an attacker could control.
func isLiteralHost(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	_, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil || host == "localhost"
}
