package tunnel

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/balancing"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/service"
)

// slowDialDelay is the time after which a dial is slow, and another backend or replica is tried.
const slowDialDelay = 2 * time.Second

// suspectDialDelay replaces slowDialDelay after a slow dial, for as long as a probe
// may take. Otherwise a backend that drops packets would delay many callers.
const suspectDialDelay = 250 * time.Millisecond

// listen publishes the service. A backend is dialed before a connection is admitted, so that the
// client can still turn to another replica.
func (e *exposure) listen(ctx context.Context, grace time.Duration) error {
	var admitted sync.Map // from the callers' connections to backendConns, until Accept
	discard := func(caller net.Conn) {
		if value, ok := admitted.LoadAndDelete(caller); ok {
			value.(*backendConn).Close()
			value.(*backendConn).call.end()
		}
	}
	opts := []service.ListenOption{service.Admit(func(ctx context.Context, caller net.Conn) error {
		c, err := e.admit(ctx, caller.(*mux.Conn))
		if err != nil {
			return err
		}
		admitted.Store(caller, c)
		if err := ctx.Err(); err != nil { // The listener may be closed, so nothing else would clean up.
			discard(caller)
			return err
		}
		return nil
	}), service.AdmitTimeout(balancing.BackendTimeout)}
	if grace > 0 {
		opts = append(opts, service.MaxGrace(grace))
	}
	l, err := service.Listen(ctx, e.f.node, e.name, opts...)
	if err != nil {
		return err
	}
	e.listener = l
	e.serving.Go(func() {
		for caller, err := l.Accept(); err == nil; caller, err = l.Accept() {
			value, _ := admitted.LoadAndDelete(caller)
			c := value.(*backendConn)
			t := c.call.backend.tunnels
			t.start(func(ctx context.Context) {
				defer c.call.end()
				t.forward(ctx, c, caller)
			})
		}
		for caller := range admitted.Range {
			discard(caller.(net.Conn))
		}
	})
	return nil
}

// admit connects to a backend for the caller, or returns the mux.Code of the refusal. A slow dial
// continues beside that of the next backend, and the first to succeed wins.
func (e *exposure) admit(ctx context.Context, caller *mux.Conn) (*backendConn, error) {
	dials := newDialRace(ctx)
	defer dials.stop()
	var tried []*backend
	for ctx.Err() == nil {
		if c := e.pick(caller, tried); c != nil {
			tried = append(tried, c.backend)
			dials.start(c)
		} else if len(dials.pending) == 0 {
			break
		} else if caller.HasAlternative() {
			reportSlow(dials.pending)
			return nil, mux.Slow
		}
		if conn := dials.wait(); conn != nil {
			return conn, nil
		}
	}
	return nil, e.refuse(remoteOf(caller))
}

// refuse returns the code for a caller that no backend has taken. It counts and reports a denial.
func (e *exposure) refuse(caller service.Addr) mux.Code {
	e.f.mu.Lock()
	defer e.f.mu.Unlock()
	active := slices.DeleteFunc(slices.Clone(e.backends.Replicas), func(b *backend) bool { return b.ctx.Err() != nil })
	if len(active) == 0 || slices.ContainsFunc(active, func(b *backend) bool { return b.allows(caller) }) {
		return mux.Refused
	}
	b := active[0]
	b.tunnels.meter.denied.Inc()
	select {
	case b.denied <- caller.Peer:
	default:
	}
	return mux.Denied
}
