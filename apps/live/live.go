// Package live serves a web page that visualizes a running overlay: its nodes, placed by
// latency or on the identifier ring, lookups and publish paths hop by hop, and neighbor maps.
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
	"net/http"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/sameorigin"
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
	// Publish puts a copy of an object on a node, and returns its publish paths if it can trace them.
	// If node is empty, it picks a few nodes and returns no paths. An unknown object is created.
	Publish(ctx context.Context, node, object string) ([][]Hop, error)
	// Unpublish withdraws a node's copy of an object, and returns the publish paths that it had.
	Unpublish(ctx context.Context, node, object string) ([][]Hop, error)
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

	Run      string    `json:"run,omitempty"`     // differs each time that a Stage is started
	Dead     []Node    `json:"dead,omitempty"`    // nodes that a Stage has killed
	Services []Service `json:"services,omitzero"` // nil if the overlay does not list services
	Mirror   *Mirror   `json:"mirror,omitempty"`  // nil if the observing node has no mirror

	// Conditions lists the problems of the observing daemon.
	Conditions []tapestry.Condition `json:"conditions,omitempty"`
}

// Service summarizes the replicas of a service.
type Service struct {
	Name     string `json:"name"`
	Replicas int    `json:"replicas"`
	// Zone and RTTMs describe the nearest replica.
	Zone  string  `json:"zone"`
	RTTMs float64 `json:"rtt_ms"`
	Error string  `json:"error,omitempty"` // why the replicas are unknown
}

// Mirror holds the traffic of a node's mirror since the node started.
type Mirror struct {
	ServedBytes int64   `json:"served_bytes"` // sent to clients
	OriginBytes int64   `json:"origin_bytes"` // received from origins
	PeerBytes   int64   `json:"peer_bytes"`   // received from other nodes
	Saved       float64 `json:"saved"`        // fraction of ServedBytes that did not come from an origin
}

// Node is a node with its advertised attributes.
type Node struct {
	ID         string            `json:"id"`
	Attributes map[string]string `json:"attributes"`
	Name       string            `json:"name,omitempty"`     // label on the page; the default is the start of the ID
	PlaceMs    []float64         `json:"place_ms,omitempty"` // network coordinate, if known
	Location   *Location         `json:"location,omitempty"` // if nodes have one, the page shows a world map
}

// Location is a position on the earth, in degrees.
type Location struct {
	Lat float64 `json:"lat"`
	Lon float64 `json:"lon"`
}

// Link is a link to a neighbor.
type Link struct {
	To      string  `json:"to"`
	RTTMs   float64 `json:"rtt_ms"`
	Suspect bool    `json:"suspect"` // the neighbor is currently unresponsive
	Level   int     `json:"level"`   // level in the neighbor map, or -1 if not in the map
	Primary bool    `json:"primary"` // the neighbor is the first in its slot
}

// Object is an object that the page lists for one-click lookups.
type Object struct {
	GUID    string   `json:"guid"`
	Name    string   `json:"name"`
	Servers []string `json:"servers,omitempty"` // IDs, also of dead nodes; only a Stage knows them
}

// Search is the trace of a lookup.
type Search struct {
	GUID    string   `json:"guid"`
	Answer  string   `json:"answer"` // found, absent or unknown
	By      string   `json:"by"`     // ID of the requesting node
	Paths   [][]Hop  `json:"paths"`  // one per root that was queried
	Servers []Server `json:"servers"`
	Roots   []Root   `json:"roots"` // one per path; Handler sets them
	// PublishPaths holds the paths from one server to the roots, in the order of Paths. Only a server
	// can trace them, so a daemon has them only for its own objects.
	PublishPaths [][]Hop `json:"publish_paths,omitempty"`
	// FetchMs is how long a download from the first of Servers took, including the lookup and any
	// failover. It is 0 if the object was not downloaded.
	FetchMs float64 `json:"fetch_ms,omitempty"`
}

// Root is one of an object's salted keys, with the node that is responsible for it.
type Root struct {
	Key  string `json:"key"`
	Node string `json:"node"` // according to the latest view; empty if there is none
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
	// Nearest reports that no other server is noticeably nearer. Only a Stage knows that.
	Nearest bool `json:"nearest,omitempty"`
}

// viewTTL is how long a view is cached, so that many open pages cost a node no more than one.
const viewTTL = 2 * time.Second

// requestTimeout bounds each request from the page.
const requestTimeout = 15 * time.Second

//go:embed static
var static embed.FS

type server struct {
	overlay Overlay

	sem   job.Mutex       // serializes Look calls and guards cache
	cache map[string]view // by ID of the observing node

	nodes atomic.Pointer[[]Node] // of the latest view
}

type view struct {
	View
	at time.Time
}

// Handler serves the page at /live/, and redirects / to it. If o is a Stage, the page can modify
// the overlay.
func Handler(o Overlay) http.Handler {
	s := &server{overlay: o, sem: job.NewMutex(), cache: map[string]view{}}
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
		return s.search(ctx, r.FormValue("at"), r.FormValue("object"))
	}))
	if stage, ok := o.(Stage); ok {
		mux.HandleFunc("POST /live/publish", jsonHandler(s.mutation(stage.Publish)))
		mux.HandleFunc("POST /live/unpublish", jsonHandler(s.mutation(stage.Unpublish)))
		mux.HandleFunc("POST /live/kill", jsonHandler(s.mutation(func(ctx context.Context, node, _ string) ([][]Hop, error) {
			return nil, stage.Kill(ctx, node)
		})))
	}
	mux.Handle("GET /{$}", http.RedirectHandler("/live/", http.StatusFound))
	return sameOrigin(mux)
}

// look returns a view that is at most viewTTL old.
func (s *server) look(ctx context.Context, at string) (View, error) {
	if s.sem.LockContext(ctx) != nil {
		return View{}, context.Cause(ctx)
	}
	defer s.sem.Unlock()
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
	s.nodes.Store(&v.Nodes)
	return v, nil
}

// search looks up an object, and adds its roots to the result.
func (s *server) search(ctx context.Context, at, object string) (Search, error) {
	result, err := s.overlay.Search(ctx, at, object)
	var nodes []Node
	if latest := s.nodes.Load(); latest != nil {
		nodes = *latest
	}
	result.Roots = rootsOf(result, nodes)
	return result, err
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

// mutation adapts do to a request that names a node and an object. It discards the cached view.
func (s *server) mutation(do func(ctx context.Context, node, object string) ([][]Hop, error)) func(context.Context, *http.Request) (any, error) {
	return func(ctx context.Context, r *http.Request) (any, error) {
		var target struct{ Node, Object string }
		if err := json.NewDecoder(io.LimitReader(r.Body, 1<<12)).Decode(&target); err != nil {
			return nil, fmt.Errorf("want a JSON object with a node and an object: %w", err)
		}
		paths, err := do(ctx, target.Node, target.Object)
		s.sem.Lock()
		defer s.sem.Unlock()
		clear(s.cache)
		return paths, err
	}
}

// sameOrigin sets security headers and rejects cross-site requests.
func sameOrigin(h http.Handler) http.Handler {
	h = sameorigin.Only(h)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		header := w.Header()
		header.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; "+
			"base-uri 'none'; form-action 'none'; frame-ancestors 'none'")
		header.Set("X-Content-Type-Options", "nosniff")
		header.Set("Referrer-Policy", "no-referrer")
		header.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.ServeHTTP(w, r)
	})
}
