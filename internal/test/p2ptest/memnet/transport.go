package memnet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
	"github.com/quic-go/quic-go"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// Transport is the libp2p transport of one host.
type Transport struct {
	net       *Network
	index     int
	addr      multiaddr.Multiaddr
	id        peer.ID
	key       crypto.PubKey
	gater     connmgr.ConnectionGater // may be nil
	resources network.ResourceManager
}

var _ transport.Transport = (*Transport)(nil)

// Constructor is what libp2p.Transport takes.
type Constructor func(crypto.PrivKey, connmgr.ConnectionGater, network.ResourceManager) (*Transport, error)

// Transport returns the constructor for the transport of a host. The host dials from addr.
func (n *Network) Transport(index int, addr multiaddr.Multiaddr) Constructor {
	return func(key crypto.PrivKey, gater connmgr.ConnectionGater, resources network.ResourceManager) (*Transport, error) {
		id, err := peer.IDFromPrivateKey(key)
		return &Transport{net: n, index: index, addr: addr, id: id, key: key.GetPublic(), gater: gater, resources: resources}, err
	}
}

func (t *Transport) Protocols() []int { return []int{t.addr[len(t.addr)-1].Code()} }
func (t *Transport) Proxy() bool      { return false }

func (t *Transport) CanDial(addr multiaddr.Multiaddr) bool {
	return len(addr) == len(t.addr) && addr[len(addr)-1].Code() == t.Protocols()[0] && manet.IsThinWaist(addr)
}

// Dial connects to p after one round trip. The listener accepts half a round trip later.
func (t *Transport) Dial(ctx context.Context, addr multiaddr.Multiaddr, p peer.ID) (transport.CapableConn, error) {
	scope, err := t.openScope(network.DirOutbound, addr, p)
	if err != nil {
		return nil, err
	}
	l, err := t.handshake(ctx, addr)
	if err == nil && l.host.id != p {
		err = sec.ErrPeerIDMismatch{Expected: p, Actual: l.host.id}
	}
	if err != nil {
		scope.Done()
		return nil, err
	}
	c := t.net.connect(t, l)
	c.scope = scope
	if t.gater != nil && !t.gater.InterceptSecured(network.DirOutbound, p, c) {
		c.CloseWithError(network.ConnGated)
		return nil, errors.New("secured connection gated")
	}
	return c, nil
}

func (t *Transport) openScope(dir network.Direction, addr multiaddr.Multiaddr, p peer.ID) (network.ConnManagementScope, error) {
	scope, err := t.resources.OpenConnection(dir, false, addr)
	if err != nil {
		return nil, err
	}
	if err := scope.SetPeer(p); err != nil {
		scope.Done()
		return nil, err
	}
	return scope, nil
}

// handshake retries until the listener at addr has responded, and returns it.
func (t *Transport) handshake(ctx context.Context, addr multiaddr.Multiaddr) (*listener, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, handshakeTimeout, &quic.IdleTimeoutError{})
	defer cancel()
	retry := job.Backoff{Min: 200 * time.Millisecond, Max: handshakeTimeout}
	for {
		t.net.mu.Lock()
		l := t.net.listeners[addr.String()]
		to, refuses := t.net.owners[addr[0].Value()]
		t.net.mu.Unlock()
		if refuses = refuses && addr[1].Code() == multiaddr.P_TCP; l != nil {
			to = l.host.index
		}
		responds := (l != nil || refuses) && t.net.Send(t.index, to) && t.net.Send(to, t.index)
		if responds && job.Sleep(ctx, t.net.latency(t.index, to)+t.net.latency(to, t.index)) { // realtime: simulates a delay, also outside bubbles
			if l == nil {
				return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
			}
			return l, nil
		}
		if !job.Sleep(ctx, retry.Next()) { // realtime: simulates a delay, also outside bubbles
			return nil, context.Cause(ctx)
		}
	}
}

// Listen listens on addr.
func (t *Transport) Listen(addr multiaddr.Multiaddr) (transport.Listener, error) {
	t.net.mu.Lock()
	defer t.net.mu.Unlock()
	if t.net.listeners[addr.String()] != nil {
		return nil, fmt.Errorf("address %s is in use", addr)
	}
	l := &listener{host: t, addr: addr, changed: sync.NewCond(&t.net.mu)}
	t.net.listeners[addr.String()], t.net.owners[addr[0].Value()] = l, t.index
	return l, nil
}

type listener struct {
	host    *Transport
	addr    multiaddr.Multiaddr
	changed *sync.Cond
	backlog []*conn
	closed  bool
}

// Accept returns the next connection that the resource manager and the gater allow.
func (l *listener) Accept() (transport.CapableConn, error) {
	for {
		c := l.next()
		if c == nil {
			return nil, transport.ErrListenerClosed
		}
		scope, err := l.host.openScope(network.DirInbound, c.RemoteMultiaddr(), c.RemotePeer())
		if err != nil {
			c.CloseWithError(network.ConnResourceLimitExceeded)
			continue
		}
		c.scope = scope
		g := l.host.gater
		if g == nil || (g.InterceptAccept(c) && g.InterceptSecured(network.DirInbound, c.RemotePeer(), c)) {
			return c, nil
		}
		c.CloseWithError(network.ConnGated)
	}
}

// next waits for an inbound connection. It returns nil once the listener is closed.
func (l *listener) next() *conn {
	l.changed.L.Lock()
	defer l.changed.L.Unlock()
	for len(l.backlog) == 0 && !l.closed {
		l.changed.Wait()
	}
	if l.closed {
		return nil
	}
	c := l.backlog[0]
	l.backlog = l.backlog[1:]
	return c
}

// enqueue hands c to Accept. The caller holds the lock.
func (l *listener) enqueue(c *conn) {
	if l.closed {
		c.close(network.ConnShutdown)
		return
	}
	l.backlog = append(l.backlog, c)
	l.changed.Broadcast()
}

func (l *listener) Close() error {
	l.changed.L.Lock()
	defer l.changed.L.Unlock()
	if l.closed {
		return nil
	}
	l.closed = true
	delete(l.host.net.listeners, l.addr.String())
	for _, c := range l.backlog {
		c.close(network.ConnShutdown)
	}
	l.changed.Broadcast()
	return nil
}

func (l *listener) Multiaddr() multiaddr.Multiaddr { return l.addr }

func (l *listener) Addr() net.Addr {
	addr, _ := manet.ToNetAddr(l.addr[:2]) // an IP address and a port always convert
	return addr
}
