package tunnel

import (
	"context"
	"net"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/socket"
	"github.com/tapestry-dolr/tapestry/service"
)

// tunnels are the forwarded connections of one backend or port.
type tunnels struct {
	meter meter
	group *job.Group // canceling it resets the connections
	open  job.Tracker
	// permits reports whether the current settings allow a connection with the remote end.
	permits func(remote service.Addr) bool
	guarded *sync.Map // Forwarder.guarded
}

func (f *Forwarder) newTunnels(name, role string, permits func(service.Addr) bool) *tunnels {
	return &tunnels{meter: f.metrics.meter(name, role), group: job.NewGroup(), permits: permits, guarded: &f.guarded}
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

// forward splices a local connection and one of package service. It resets them once they are no
// longer permitted.
func (t *tunnels) forward(ctx context.Context, local, overlay net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer t.guard(overlay, cancel)()
	t.meter.forwarded.Inc()
	t.meter.open.Inc()
	defer t.meter.open.Dec()
	raw := local
	if wrapper, ok := local.(*backendConn); ok {
		raw = wrapper.Duplex
	}
	near := socket.NewEnd(local.(socket.Duplex), raw, t.meter.received.Add)
	socket.Splice(ctx, near, socket.NewEnd(overlay.(socket.Duplex), overlay, t.meter.sent.Add))
}

// guard calls cancel if the connection is or becomes forbidden before stop is called.
func (t *tunnels) guard(overlay net.Conn, cancel context.CancelFunc) (stop func()) {
	remote := remoteOf(overlay)
	check := func() {
		if !t.permits(remote) {
			cancel()
		}
	}
	t.guarded.Store(&check, check)
	check()
	return func() { t.guarded.Delete(&check) }
}

// recheck resets the connections that changed settings forbid. f.mu must not be held.
func (f *Forwarder) recheck() {
	for _, check := range f.guarded.Range {
		check.(func())()
	}
}

// stop waits for the open connections until ctx is done, and resets the rest.
func (t *tunnels) stop(ctx context.Context) {
	t.open.Wait(ctx)
	t.group.Stop()
}

func remoteOf(overlay net.Conn) service.Addr { return overlay.RemoteAddr().(service.Addr) }
