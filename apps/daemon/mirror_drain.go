package daemon

import (
	"context"
	"net/http"
	"regexp"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// pullPause is how long after a client's last request its pull counts as finished.
	pullPause = time.Second
	// pullPollInterval is how often a drain checks for that.
	pullPollInterval = 50 * time.Millisecond
)

// pullStart matches the first request of a pull: the ping, or a manifest by tag.
var pullStart = regexp.MustCompile(`^/v2/(.+/manifests/[^/:]+)?$`)

// attachment matches the tag of a signature or a list of referrers, which a running pull may need.
var attachment = regexp.MustCompile(`/manifests/sha(256|512)-[^/]+$`)

// pullTracker lets the mirror's clients finish their pulls before the listener closes. Finishing
// their requests is not enough: Podman and the hub's clients do not change sources within a pull.
type pullTracker struct {
	mu       sync.Mutex
	draining bool
	active   int
	last     time.Time // when the latest request ended

	// tunneled, if not nil, returns the bytes that tunnels have carried. They outlast their requests.
	tunneled func() int64
	seen     int64 // its latest result
}

// wrap tracks the requests to h.
func (p *pullTracker) wrap(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !p.begin(r) {
			http.Error(w, "tapestry mirror: shutting down", http.StatusServiceUnavailable)
			return
		}
		defer p.end()
		h.ServeHTTP(w, r)
	})
}

func (p *pullTracker) begin(r *http.Request) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.draining && pullStart.MatchString(r.URL.Path) && !attachment.MatchString(r.URL.Path) {
		return false
	}
	p.active++
	return true
}

func (p *pullTracker) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.active--
	p.last = time.Now()
}

func (p *pullTracker) idle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.tunneled != nil && p.tunneled() != p.seen {
		p.seen, p.last = p.tunneled(), time.Now()
	}
	return p.active == 0 && time.Since(p.last) >= pullPause
}

// drain refuses new pulls, which then go to their registries, and waits for the running ones.
func (p *pullTracker) drain(timeout time.Duration) {
	p.mu.Lock()
	p.draining = true
	p.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for !p.idle() && job.Sleep(ctx, pullPollInterval) {
	}
}
