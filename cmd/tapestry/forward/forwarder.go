package forward

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// A Forwarder runs the exposed and connected services of one node.
type Forwarder struct {
	node         *tapestry.Node
	metrics      metrics
	drainTimeout time.Duration
	running      *job.Group

	mu      sync.Mutex
	exposed map[string]*exposure // by name in lower case
}

// An Event reports a change in the state of an exposed or connected service.
type Event struct {
	Text    string `json:"text"`
	Warning bool   `json:"warning,omitempty"`
}

// New returns a Forwarder that registers its metrics with r. When a service is stopped, its open
// connections get drainTimeout to finish, and are then reset.
func New(node *tapestry.Node, r prometheus.Registerer, drainTimeout time.Duration) *Forwarder {
	return &Forwarder{node: node, metrics: newMetrics(r), drainTimeout: drainTimeout, running: job.NewGroup(), exposed: map[string]*exposure{}}
}

// Stop stops all services, and waits for their connections.
func (f *Forwarder) Stop() { f.running.Stop() }

// tunnels are the forwarded connections of one service.
type tunnels struct {
	meter meter
	group *job.Group // canceling it resets the connections
	open  job.Tracker
}

func (f *Forwarder) newTunnels(name, role string) *tunnels {
	return &tunnels{meter: f.metrics.meter(name, role), group: job.NewGroup()}
}

// start runs tunnel in the background. After stop, it runs it with a canceled context.
func (t *tunnels) start(tunnel func(context.Context)) {
	task := t.open.Begin()
	run := func() {
		defer t.open.End(task)
		tunnel(t.group.Context())
	}
	if !t.group.Go(run) {
		run()
	}
}

// stop waits for the open connections until ctx is done, and resets the rest.
func (t *tunnels) stop(ctx context.Context) {
	t.open.Wait(ctx)
	t.group.Stop()
}
