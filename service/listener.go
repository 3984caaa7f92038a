package service

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
)

const (
	defaultMaxConns        = 10_000
	defaultMaxConnsPerPeer = defaultMaxConns / 2
	defaultAdmitTimeout    = 5 * time.Second
)

// A ListenOption configures [Listen].
type ListenOption func(*Listener)

// MaxConns limits the open connections of a listener. Clients take further connections to other
// replicas. The default is 10,000.
func MaxConns(n int) ListenOption { return func(l *Listener) { l.quota.maxConns = n } }

// MaxConnsPerPeer limits the open connections from one client node, so that it cannot lock the
// others out. It should be well below [MaxConns]. The default is 5,000.
func MaxConnsPerPeer(n int) ListenOption { return func(l *Listener) { l.quota.maxPerPeer = n } }

// MaxGrace limits how long a listener keeps the connections of an unresponsive client. Within the
// limit, the client's [Grace] applies. 0 selects the default of 24 hours.
func MaxGrace(d time.Duration) ListenOption { return func(l *Listener) { l.SetMaxGrace(d) } }

// SetMaxGrace changes the limit of [MaxGrace] for new connections.
func (l *Listener) SetMaxGrace(d time.Duration) { l.maxGrace.Store(int64(d)) }

// SourceAddr returns the network address from which the peer of an accepted connection has reached
// this node. It reports false if the peer is this node or comes through a relay.
func SourceAddr(c net.Conn) (netip.AddrPort, bool) {
	if c, ok := c.(*mux.Conn); ok {
		source := c.Source()
		return source, source.IsValid()
	}
	return netip.AddrPort{}, false
}

// Admit makes a listener call admit for each new connection, before the client's dial returns. If
// admit fails, the connection is refused and the client tries another replica. Otherwise Accept
// returns the connection, unless the listener has been closed.
//
// admit runs in its own goroutine, and must return when ctx is done, which is after [AdmitTimeout].
// It cannot read from the connection yet. The connection's RemoteAddr is an [Addr].
func Admit(admit func(ctx context.Context, c net.Conn) error) ListenOption {
	return func(l *Listener) { l.admit = admit }
}

// AdmitTimeout limits the time for the function of [Admit]. 0 selects the default of five seconds.
// A client waits for 10 seconds if it has another replica, and otherwise for 35.
func AdmitTimeout(d time.Duration) ListenOption { return func(l *Listener) { l.admitTimeout = d } }

// A Listener is one replica of a service. It implements [net.Listener].
type Listener struct {
	addr         Addr
	quota        quota
	maxGrace     atomic.Int64
	admit        func(context.Context, net.Conn) error
	admitTimeout time.Duration
	registration registration
	ctx          context.Context // canceled by Close
	cancel       context.CancelFunc

	mu      sync.Mutex
	changed sync.Cond
	backlog []*mux.Conn
	closed  bool
}

// registration is an *endpoint.Registration. It hides that type from importers; see stack.Slot.
type registration interface {
	Withdraw() <-chan struct{}
}

// Listen publishes node as a replica of the named service, until the listener or the node is
// closed. ctx bounds only the call itself. Unlike other objects, a service is not republished after
// a restart.
//
// A name has up to 253 letters, digits, '.', '_' and '-'. Case is ignored, as in host names. A node
// can have one listener per name.
func Listen(ctx context.Context, node *tapestry.Node, name string, opts ...ListenOption) (*Listener, error) {
	e := stack.Of(node).Endpoint
	l := &Listener{
		quota: quota{maxConns: defaultMaxConns, maxPerPeer: defaultMaxConnsPerPeer, perPeer: map[peer.ID]int{}},
	}
	l.changed.L = &l.mu
	for _, o := range opts {
		o(l)
	}
	name, err := endpoint.CanonicalName(name)
	if err == nil && l.quota.maxConns < 1 {
		err = fmt.Errorf("MaxConns(%d): want at least 1", l.quota.maxConns)
	}
	if err == nil && l.quota.maxPerPeer < 1 {
		err = fmt.Errorf("MaxConnsPerPeer(%d): want at least 1", l.quota.maxPerPeer)
	}
	if err == nil && l.admitTimeout < 0 {
		err = fmt.Errorf("AdmitTimeout(%v): must not be negative", l.admitTimeout)
	}
	if err != nil {
		return nil, opError("listen", nil, fmt.Errorf("%w: %w", tapestry.ErrOption, err))
	}
	l.addr = Addr{e.Self, name}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	if l.registration, err = e.Register(ctx, name, l.serve); err != nil {
		l.stop()
		return nil, opError("listen", Addr{Service: name}, stack.PublicError(node, err))
	}
	unlink := context.AfterFunc(e.Jobs.Context(), func() { l.Close() }) // It closes with its node.
	context.AfterFunc(l.ctx, func() { unlink() })
	return l, nil
}

// Addr returns the listener's [Addr].
func (l *Listener) Addr() net.Addr { return l.addr }

// Accept waits for the next connection. It fails with [net.ErrClosed] once the listener is closed
// or its node has stopped.
func (l *Listener) Accept() (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.backlog) == 0 && !l.closed {
		l.changed.Wait()
	}
	if l.closed {
		return nil, opError("accept", l.addr, net.ErrClosed)
	}
	c := l.backlog[0]
	l.backlog[0], l.backlog = nil, l.backlog[1:]
	return c, nil
}

// Shutdown moves the clients to other replicas without failing a request. It withdraws the service,
// asks the clients to close their connections as these become idle, waits until all are closed,
// and closes the listener. Call it before stopping the server that accepts from the listener.
// [tapestry.Node.Shutdown] drains all listeners of a node in the same way.
//
// If ctx is done first, Shutdown closes the listener and returns the context's error. The remaining
// connections stay open.
func (l *Listener) Shutdown(ctx context.Context) error {
	defer l.Close()
	select {
	case <-l.registration.Withdraw():
	case <-ctx.Done():
	}
	if !l.quota.awaitEmpty(ctx) {
		return opError("shutdown", l.addr, ctx.Err())
	}
	return nil
}

// Close withdraws the service and makes Accept fail. It does not block, and leaves accepted
// connections open. It always returns nil.
//
// [net/http.Server.Shutdown] calls Close, and drops the requests that it reads from then on, as it
// does with TCP. Call [Listener.Shutdown] first, so that there are none.
func (l *Listener) Close() error {
	l.registration.Withdraw()
	l.stop()
	return nil
}

func (l *Listener) stop() {
	l.cancel()
	var backlog []*mux.Conn
	l.update(func() { l.closed, backlog, l.backlog = true, l.backlog, nil })
	for _, c := range backlog {
		c.Refuse(mux.Draining) // Unlike a reset, this tells the client that nothing has been read.
	}
}

// update calls change with the lock held, and wakes all waiters.
func (l *Listener) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
	l.changed.Broadcast()
}

// serve implements endpoint.Handler.
func (l *Listener) serve(client peer.ID) mux.Service {
	return mux.Service{
		Local: l.addr, Remote: Addr{client, l.addr.Service}, OnOpen: l.onOpen,
		MaxGrace: cmp.Or(time.Duration(l.maxGrace.Load()), defaultMaxGrace),
		Reserve:  func() bool { return l.quota.reserve(client) },
		Release:  func() { l.quota.release(client) },
	}
}

func (l *Listener) onOpen(c *mux.Conn) {
	if l.admit == nil {
		l.enqueue(c)
	} else {
		go l.check(c)
	}
}

func (l *Listener) check(c *mux.Conn) {
	ctx, cancel := context.WithTimeout(l.ctx, cmp.Or(l.admitTimeout, defaultAdmitTimeout))
	defer cancel()
	switch err := l.admit(ctx, c).(type) {
	case nil:
		l.enqueue(c)
	case mux.Code: // A wrapped code would be about another connection.
		c.Refuse(err)
	default:
		c.Refuse(mux.Refused)
	}
}

func (l *Listener) enqueue(c *mux.Conn) {
	accepted := false
	l.update(func() {
		if accepted = !l.closed; accepted {
			c.Accept()
			l.backlog = append(l.backlog, c)
		}
	})
	if !accepted {
		c.Refuse(mux.Draining)
	}
}

func opError(op string, addr net.Addr, err error) error {
	return &net.OpError{Op: op, Net: Addr{}.Network(), Addr: addr, Err: err}
}
