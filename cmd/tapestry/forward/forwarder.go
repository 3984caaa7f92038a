package forward

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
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

// A duplex is a *net.TCPConn or a connection of package service.
type duplex interface {
	net.Conn
	CloseWrite() error
}

// lingerTimeout bounds the delivery of the remaining data from an end that no longer reads.
const lingerTimeout = 10 * time.Second

// splice copies between a TCP connection and one of package service until both directions have
// ended. It passes a failure on as a reset, so that truncated data does not look complete.
func (t *tunnels) splice(ctx context.Context, tcp, overlay net.Conn) {
	t.meter.forwarded.Inc()
	t.meter.open.Inc()
	defer t.meter.open.Dec()
	abort := func() {
		reset(tcp)
		reset(overlay)
	}
	defer context.AfterFunc(ctx, abort)()
	var sendErr error
	var sending sync.WaitGroup
	sending.Go(func() { sendErr = relay(overlay.(duplex), tcp, t.meter.sent, abort) })
	receiveErr := relay(tcp.(duplex), overlay, t.meter.received, abort)
	sending.Wait()
	if sendErr != nil && receiveErr != nil {
		abort()
	}
	tcp.Close()
	overlay.Close()
}

// relay copies one direction. It calls abort if src fails. If dst fails, the other direction may
// continue for a while, because a server can reply and close without reading the whole request.
func relay(dst duplex, src net.Conn, bytes prometheus.Counter, abort func()) error {
	buf := make([]byte, 16<<10)
	for {
		n, readErr := src.Read(buf)
		bytes.Add(float64(n))
		if n > 0 {
			if _, err := dst.Write(buf[:n]); err != nil {
				src.SetWriteDeadline(time.Now().Add(lingerTimeout))
				if isReset(err) {
					abort()
				}
				return err
			}
		}
		if readErr == io.EOF {
			return dst.CloseWrite()
		}
		if readErr != nil {
			abort()
			return readErr
		}
	}
}

// isReset reports whether a write has consumed the error of a TCP reset. The kernel reports it only
// once, so a later read would end with a regular EOF.
func isReset(err error) bool { return errors.Is(err, syscall.ECONNRESET) }

// reset closes c, so that its peer gets an error instead of an EOF.
func reset(c net.Conn) {
	switch c := c.(type) {
	case *net.TCPConn:
		c.SetLinger(0)
	case interface{ Reset() error }:
		c.Reset()
	}
	c.Close()
}
