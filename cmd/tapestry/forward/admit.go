package forward

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/service"
)

// dialTimeout bounds the dial of a backend, after which the caller is better served by another.
const dialTimeout = 2 * time.Second

var errNoBackend = errors.New("no backend takes the connection")

// A backendConn is a connection to a backend for an admitted caller.
type backendConn struct {
	conn    net.Conn
	tunnels *tunnels
	release func()
}

// listen publishes the service. A backend is dialed before a connection is admitted, so that the
// client can still turn to another replica.
func (e *exposure) listen(ctx context.Context, grace time.Duration) error {
	var admitted sync.Map // from the callers' connections to backendConns, until Accept
	discard := func(caller net.Conn) {
		if value, ok := admitted.LoadAndDelete(caller); ok {
			value.(backendConn).conn.Close()
			value.(backendConn).release()
		}
	}
	opts := []service.ListenOption{service.Admit(func(ctx context.Context, caller net.Conn) error {
		c, err := e.admit(ctx, caller)
		if err != nil {
			return err
		}
		admitted.Store(caller, c)
		if err := ctx.Err(); err != nil { // The listener may be closed, so nothing else would clean up.
			discard(caller)
			return err
		}
		return nil
	})}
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
			c := value.(backendConn)
			c.tunnels.start(func(ctx context.Context) {
				defer c.release()
				c.tunnels.forward(ctx, c.conn, caller)
			})
		}
		for caller := range admitted.Range {
			discard(caller.(net.Conn))
		}
	})
	return nil
}

// admit connects to the first backend that allows the caller, is up and accepts.
func (e *exposure) admit(ctx context.Context, caller net.Conn) (backendConn, error) {
	var tried []*backend
	for ctx.Err() == nil {
		b, release := e.pick(caller, tried)
		if b == nil {
			break
		}
		c, err := b.connect(ctx, caller)
		if err == nil {
			return backendConn{c, b.tunnels, release}, nil
		}
		release()
		b.tunnels.meter.failed.Inc()
		tried = append(tried, b)
	}
	e.recordDenial(remoteOf(caller))
	return backendConn{}, errNoBackend
}

// pick returns the best backend for the caller among those not tried, or nil. Until release is
// called, the connection counts toward the backend's load, and a drain waits for it.
func (e *exposure) pick(caller net.Conn, tried []*backend) (best *backend, release func()) {
	remote := remoteOf(caller)
	order := func(a, b *backend) int { return cmp.Compare(a.load.Load(), b.load.Load()) }
	if c, ok := caller.(interface{ Affinity() bool }); ok && c.Affinity() {
		order = func(a, b *backend) int { return bytes.Compare(a.rank(remote), b.rank(remote)) }
	}
	e.f.mu.Lock()
	defer e.f.mu.Unlock()
	first := e.turn + 1
	for i := range e.backends {
		turn := (first + i) % len(e.backends)
		b := e.backends[turn]
		if b.health == down || b.ctx.Err() != nil || slices.Contains(tried, b) || !b.allows(remote) {
			continue
		}
		if best == nil || b.health > best.health || b.health == best.health && order(b, best) < 0 {
			best = b
			e.turn = turn
		}
	}
	if best == nil {
		return nil, nil
	}
	best.load.Add(1)
	task := best.tunnels.open.Begin()
	return best, func() {
		best.load.Add(-1)
		best.tunnels.open.End(task)
	}
}

// rank orders the backends for a caller by rendezvous hashing.
func (b *backend) rank(caller service.Addr) []byte {
	sum := sha256.Sum256([]byte(string(caller.Peer) + b.address))
	return sum[:]
}

// recordDenial counts and reports a caller if no backend allows it.
func (e *exposure) recordDenial(caller service.Addr) {
	e.f.mu.Lock()
	defer e.f.mu.Unlock()
	if len(e.backends) == 0 || slices.ContainsFunc(e.backends, func(b *backend) bool { return b.allows(caller) }) {
		return
	}
	b := e.backends[0]
	b.tunnels.meter.denied.Inc()
	select {
	case b.denied <- caller.Peer:
	default:
	}
}

// connect dials the backend for a caller, after its first check.
func (b *backend) connect(ctx context.Context, caller net.Conn) (net.Conn, error) {
	select {
	case <-b.checked:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	b.f.mu.Lock()
	isUp := b.health == up
	// A local listener that does not respond only has a full queue, so it is worth the wait.
	wait := b.listening && len(b.exposure.backends) == 1
	b.f.mu.Unlock()
	if !isUp {
		return nil, errNoBackend
	}
	if !wait {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, dialTimeout)
		defer cancel()
	}
	c, err := b.f.dialBackend(ctx, b.address)
	if err != nil {
		b.dialFailed(err)
		return nil, err
	}
	if b.config.Load().ProxyProtocol {
		source, _ := service.SourceAddr(caller)
		return sendHeader(c, proxyHeader(source, addrPortOf(c.RemoteAddr()), remoteOf(caller).Peer))
	}
	return c, nil
}
