// Package connect serves the method CONNECT for listed origins
// (docs/design/mirror.md#caching-by-url). Clients that use the mirror as their proxy send https
// through it too. The mirror can neither read nor cache those bytes.
package connect

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const (
	// maxTunnels leaves half of the daemon's connections to other requests.
	maxTunnels = 512
	// idleTimeout ends a tunnel without bytes in either direction. An origin may take as long to
	// begin a download. TCP keep-alives find a dead peer sooner.
	idleTimeout = 5 * time.Minute
	// writeTimeout is how long a client may take to accept the response.
	writeTimeout = 10 * time.Second
)

// A Server is an http.Handler for CONNECT requests.
type Server struct {
	gate   *gate.Gate
	group  *job.Group
	limits *transfer.Limits
	failed func(host, reason string)
	log    origin.LimitedLog
	slots  chan struct{}
	bytes  atomic.Int64
}

// NewServer returns a server whose tunnels end with group. It calls failed if an origin is
// unreachable.
func NewServer(g *gate.Gate, group *job.Group, limits *transfer.Limits, failed func(host, reason string)) *Server {
	return &Server{gate: g, group: group, limits: limits, failed: failed, log: origin.NewLimitedLog(), slots: make(chan struct{}, maxTunnels)}
}

// Count returns the number of tunnels.
func (s *Server) Count() int { return len(s.slots) }

// Bytes returns how many bytes all tunnels have carried.
func (s *Server) Bytes() int64 { return s.bytes.Load() }

// ServeHTTP implements http.Handler. It returns once the tunnel is open, so that an idle one does
// not delay a shutdown.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	target, refusal := s.admit(r)
	if refusal != nil {
		s.refuse(w, refusal)
		return
	}
	// The request's context would also end if the client closed only its direction.
	server, err := s.gate.Origin.OpenTunnel(s.group.Context(), target, r)
	if err != nil {
		<-s.slots
		s.failed(entryFor(target), "no answer")
		s.refuse(w, &failure{http.StatusBadGateway, err.Error()})
		return
	}
	end := func() {
		server.Close()
		<-s.slots
	}
	client, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		end()
		s.refuse(w, &failure{http.StatusHTTPVersionNotSupported, "a tunnel needs HTTP/1.1"})
		return
	}
	early, _ := buffered.Peek(buffered.Reader.Buffered()) // It reads nothing.
	started := s.group.Go(func() {
		defer end()
		s.splice(client, server, string(early))
	})
	if !started {
		client.Close()
		end()
	}
}

// A failure is why a tunnel is not opened.
type failure struct {
	status int
	text   string
}

// admit returns the origin that r names, and takes a slot for its tunnel.
func (s *Server) admit(r *http.Request) (*url.URL, *failure) {
	target := &url.URL{Scheme: "https", Host: strings.ToLower(r.URL.Host)}
	if target.Port() == "80" { // Some clients tunnel plain HTTP too.
		target.Scheme = "http"
	}
	_, invalid := origin.ParseHost(target.Host)
	switch {
	case origin.HasLooped(r):
		return nil, &failure{http.StatusLoopDetected, origin.ErrLoop.Error()}
	case invalid != nil || target.Port() == "" || r.RequestURI != r.URL.Host:
		return nil, &failure{http.StatusBadRequest, fmt.Sprintf("%.300q: want CONNECT HOST:PORT", r.RequestURI)}
	case !s.gate.ListsURL(target):
		return nil, &failure{http.StatusForbidden, gate.Unlisted(entryFor(target))}
	}
	select {
	case s.slots <- struct{}{}:
		return target, nil
	default:
		return nil, &failure{http.StatusServiceUnavailable, fmt.Sprintf("it has its maximum of %d tunnels; try again later", maxTunnels)}
	}
}

// entryFor returns target as an entry of the origins, which omits the usual port.
func entryFor(target *url.URL) string {
	return strings.TrimSuffix(strings.TrimSuffix(target.Host, ":443"), ":80")
}

// refuse also puts the reason into the status line and the log, because clients show no body here.
func (s *Server) refuse(w http.ResponseWriter, f *failure) {
	s.log.Warnw("refusing a tunnel", "reason", f.text)
	text := "tapestry mirror: " + strings.Join(strings.Fields(f.text), " ")
	client, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, text, f.status)
		return
	}
	defer client.Close()
	_ = client.SetWriteDeadline(time.Now().Add(writeTimeout)) // It fails only if the client has gone.
	fmt.Fprintf(client, "HTTP/1.1 %d %s\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n%[2]s\n", f.status, text, len(text)+1)
}
