// Package live serves a web page that visualizes a running overlay: its nodes on the ring, the
// links of one node, and lookups hop by hop.
//
// The page is static/page.html. Its script is built from the TypeScript sources in the page
// directory.
package live

import (
	"context"
	"embed"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"
)

// Overlay is the page's data source.
type Overlay interface {
	// Look returns the current overlay as seen by the node with the ID at. If at is empty, the
	// implementation picks a node.
	Look(ctx context.Context, at string) (View, error)
	// Search looks up an object, given by name or ID, from the node with the ID at.
	Search(ctx context.Context, at, object string) (Search, error)
}

// Stage is an Overlay that the page may modify.
type Stage interface {
	Overlay
	// Publish creates an object with the given name and publishes it on a few nodes.
	Publish(ctx context.Context, name string) error
	// Kill crashes a node.
	Kill(ctx context.Context, node string) error
}

// View is a snapshot of the overlay.
type View struct {
	Self    string   `json:"self"` // ID of the observing node
	Nodes   []Node   `json:"nodes"`
	Links   []Link   `json:"links"` // links of the observing node
	Objects []Object `json:"objects"`
	Missing int      `json:"missing"` // parts of the overlay that did not respond
	Stage   bool     `json:"stage"`   // the page may modify the overlay
}

// Node is a node with its advertised attributes.
type Node struct {
	ID         string            `json:"id"`
	Attributes map[string]string `json:"attributes"`
}

// Link is a link to a neighbor.
type Link struct {
	To      string  `json:"to"`
	RTTMs   float64 `json:"rtt_ms"`
	Suspect bool    `json:"suspect"` // the neighbor is currently unresponsive
}

// Object is an object that the page lists for one-click lookups.
type Object struct {
	GUID string `json:"guid"`
	Name string `json:"name"`
}

// Search is the trace of a lookup.
type Search struct {
	GUID    string   `json:"guid"`
	Answer  string   `json:"answer"` // found, absent or unknown
	By      string   `json:"by"`     // ID of the requesting node
	Paths   [][]Hop  `json:"paths"`  // one per root that was queried
	Servers []Server `json:"servers"`
}

// Hop is a node on a path, as tapestry explain shows it.
type Hop struct {
	Node     string  `json:"node"`
	Rule     string  `json:"rule"`
	Pointers int     `json:"pointers"`
	RTTMs    float64 `json:"rtt_ms"`
	HeldMs   float64 `json:"held_ms"`
}

// Server is a node that serves an object. Servers are listed nearest first.
type Server struct {
	Node  string  `json:"node"`
	RTTMs float64 `json:"rtt_ms"` // 0 if unknown
}

// viewTTL is how long a view is cached, so that many open pages cost a node no more than one.
const viewTTL = 2 * time.Second

// requestTimeout bounds each request from the page.
const requestTimeout = 15 * time.Second

//go:embed static
var static embed.FS

type server struct {
	overlay Overlay

	sem   chan struct{}   // semaphore that serializes Look calls and guards cache
	cache map[string]view // by ID of the observing node
}

type view struct {
	View
	at time.Time
}

// Handler serves the page at /live/. If o is a Stage, the page can modify the overlay.
func Handler(o Overlay) http.Handler {
	s := &server{overlay: o, sem: make(chan struct{}, 1), cache: map[string]view{}}
	mux := http.NewServeMux()
	for name, kind := range map[string]string{"page.html": "text/html", "page.css": "text/css", "page.js": "text/javascript"} {
		path := name
		if name == "page.html" {
			path = "{$}"
		}
		mux.HandleFunc("GET /live/"+path, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", kind+"; charset=utf-8")
			http.ServeFileFS(w, r, static, "static/"+name)
		})
	}
	mux.HandleFunc("GET /live/view", jsonHandler(func(ctx context.Context, r *http.Request) (any, error) { return s.look(ctx, r.FormValue("at")) }))
	mux.HandleFunc("GET /live/search", jsonHandler(func(ctx context.Context, r *http.Request) (any, error) {
		return o.Search(ctx, r.FormValue("at"), r.FormValue("object"))
	}))
	if stage, ok := o.(Stage); ok {
		mux.HandleFunc("POST /live/publish", jsonHandler(mutation(stage.Publish)))
		mux.HandleFunc("POST /live/kill", jsonHandler(mutation(stage.Kill)))
	}
	return sameOrigin(mux)
}

// look returns a view that is at most viewTTL old.
func (s *server) look(ctx context.Context, at string) (View, error) {
	select {
	case s.sem <- struct{}{}:
		defer func() { <-s.sem }()
	case <-ctx.Done():
		return View{}, context.Cause(ctx)
	}
	if v, ok := s.cache[at]; ok && time.Since(v.at) < viewTTL {
		return v.View, nil
	}
	v, err := s.overlay.Look(ctx, at)
	if err != nil {
		return v, err
	}
	_, v.Stage = s.overlay.(Stage)
	clear(s.cache) // keep a single entry, so that the cache cannot grow
	s.cache[at] = view{v, time.Now()}
	return v, nil
}

// jsonHandler serves the result of do as JSON.
func jsonHandler(do func(context.Context, *http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		v, err := do(ctx, r)
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Cache-Control", "no-store")
		if err != nil {
			w.WriteHeader(http.StatusBadGateway)
			v = map[string]string{"error": err.Error()}
		}
		_ = json.NewEncoder(w).Encode(v) // a write error means that the client has disconnected
	}
}

// mutation adapts do to a request whose body is a JSON string.
func mutation(do func(context.Context, string) error) func(context.Context, *http.Request) (any, error) {
	return func(ctx context.Context, r *http.Request) (any, error) {
		var what string
		if err := json.NewDecoder(io.LimitReader(r.Body, 1<<12)).Decode(&what); err != nil {
			return nil, fmt.Errorf("want a JSON string: %w", err)
		}
		return struct{}{}, do(ctx, what)
	}
}

// sameOrigin sets security headers and rejects cross-site requests: those with a foreign Origin,
// and those that use a DNS name to reach this server (DNS rebinding).
func sameOrigin(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		header := w.Header()
		header.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; "+
			"base-uri 'none'; form-action 'none'; frame-ancestors 'none'")
		header.Set("X-Content-Type-Options", "nosniff")
		header.Set("Referrer-Policy", "no-referrer")
		header.Set("Cross-Origin-Resource-Policy", "same-origin")
		if origin := r.Header.Get("Origin"); !isLiteralHost(r.Host) || origin != "" && origin != "http://"+r.Host {
			http.Error(w, "this page is served only from its own origin, such as http://127.0.0.1:8191/live/", http.StatusForbidden)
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
