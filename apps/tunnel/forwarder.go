package tunnel

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// pollInterval is the time between two readings of the socket table and of the node's state.
	pollInterval = time.Second
	// failureReportInterval is the minimum time between two reports of failed connections.
	failureReportInterval = 10 * time.Second
)

// A Forwarder runs the exposed and connected services of one node.
type Forwarder struct {
	// OpenOverlay enables the warnings that apply if anyone can join. Set it before any other use.
	OpenOverlay bool

	node         *tapestry.Node
	metrics      metrics
	drainTimeout time.Duration
	running      *job.Group
	dialers      dialerCache
	guarded      sync.Map                                                    // the checks of tunnels.guard, by their address
	dial         func(ctx context.Context, address string) (net.Conn, error) // dialBackend, except in tests

	mu       sync.Mutex
	exposed  map[string]*exposure // by name in lower case
	backends []*backend           // oldest first, including those that are draining
	ports    []*port
	proxy    *proxy        // may be nil
	entries  []ConnectSpec // the ports and proxy names of the settings
	options  optionTable
}

// An Event reports a change in the state of an exposed or connected service.
type Event struct {
	Text    string `json:"text"`
	Warning bool   `json:"warning,omitempty"`
	// Lasting marks the beginning of a problem that Forwarder.Conditions lists.
	Lasting bool `json:"-"`
}

func infof(format string, args ...any) Event { return Event{Text: fmt.Sprintf(format, args...)} }

func warningf(format string, args ...any) Event {
	return Event{Text: fmt.Sprintf(format, args...), Warning: true}
}

// New returns a Forwarder that registers its metrics with r. When a service is stopped, its open
// connections get drainTimeout to finish, and are then reset.
func New(node *tapestry.Node, r prometheus.Registerer, drainTimeout time.Duration) *Forwarder {
	f := &Forwarder{
		node: node, metrics: newMetrics(r), drainTimeout: drainTimeout, running: job.NewGroup(),
		dialers: dialerCache{node: node, entries: map[string]*cachedDialer{}}, exposed: map[string]*exposure{},
	}
	f.dial = f.dialBackend
	f.running.Go(f.poll)
	return f
}

// Stop stops all services, and waits for their connections.
func (f *Forwarder) Stop() {
	f.mu.Lock()
	f.running.Cancel() // With the lock, so that a service starts either all its goroutines or none.
	f.mu.Unlock()
	f.running.Stop()
	f.dialers.close()
}

func (f *Forwarder) stopped() bool { return f.running.Context().Err() != nil }

func (f *Forwarder) drainContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), f.drainTimeout)
}

// poll does the periodic work for all exposed services, until the node drains.
func (f *Forwarder) poll() {
	for job.Sleep(f.running.Context(), pollInterval) && f.node.State() < tapestry.StateDraining {
		f.checkListeners()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range f.exposed {
		e.changed.Notify()
	}
}

// isOpen reports whether anyone can still join. A running node can gain an allow list.
func (f *Forwarder) isOpen() bool { return f.OpenOverlay && !f.node.Status().Private }
