// Package sameorigin keeps other sites in the operator's browser away from a server on loopback.
package sameorigin

import (
	"net/http"

	"github.com/tapestry-dolr/tapestry/internal/base/httpcheck"
)

// Only wraps h to reject cross-site requests: those with a foreign Origin, and those that use a DNS
// name to reach this server (DNS rebinding).
func Only(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if origin := r.Header.Get("Origin"); !(httpcheck.Hosts{"localhost"}).Lists(r.Host) || (origin != "" && origin != "http://"+r.Host) {
			http.Error(w, "this page is served only from its own origin: use localhost or an IP address in the URL", http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}
