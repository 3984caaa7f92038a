package memnet

import (
	"context"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/multiformats/go-multiaddr"
	"github.com/quic-go/quic-go"
)

// A conn is one end of a connection. Its unexported methods require Network.mu.
type conn struct {
	host    *Transport
	addr    multiaddr.Multiaddr
	remote  *conn
	scope   network.ConnManagementScope
	changed *sync.Cond // signals err, backlog and opened

	inbound []event     // sent by the remote end and not yet delivered, in order
	deliver *time.Timer // fires when inbound[0] is due; nil if not scheduled
	idle    *time.Timer // runs while nothing can arrive from the remote end

	streams map[*stream]struct{} // not yet finished
	opened  int                  // how many of streams this end opened
	backlog []*stream            // waiting for AcceptStream
	err     error                // why the connection is closed; nil while it is open
}

// An event is a change to one end of a connection, caused by the other end.
type event struct {
	due   time.Time
	apply func()
}

// connect creates both ends of a connection, and returns the dialer's.
func (n *Network) connect(dialer *Transport, l *listener) *conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	client, server := n.newConn(dialer, dialer.addr), n.newConn(l.host, l.addr)
	client.remote, server.remote = server, client
	client.send(func() { l.enqueue(server) })
	client.updateIdleTimer()
	server.updateIdleTimer()
	return client
}

func (n *Network) newConn(host *Transport, addr multiaddr.Multiaddr) *conn {
	c := &conn{host: host, addr: addr, scope: &network.NullScope{}, changed: sync.NewCond(&n.mu), streams: map[*stream]struct{}{}}
	n.conns[c] = struct{}{}
	return c
}

// send runs apply at the remote end, after the latency and after all earlier events.
func (c *conn) send(apply func()) {
	if c.err != nil || c.remote.err != nil {
		return
	}
	due := time.Now().Add(c.host.net.latency(c.host.index, c.remote.host.index))
	c.remote.inbound = append(c.remote.inbound, event{due, apply})
	c.remote.schedule()
}

// reachable reports whether the path from the remote end to this one works.
func (c *conn) reachable() bool { return c.host.net.Send(c.remote.host.index, c.host.index) }

func (c *conn) schedule() {
	if c.deliver == nil && len(c.inbound) > 0 && c.reachable() {
		c.deliver = time.AfterFunc(time.Until(c.inbound[0].due), c.deliverDue)
	}
}

// deliverDue applies the events that are due. It runs on a timer, and takes the lock itself.
func (c *conn) deliverDue() {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	c.deliver = nil
	if !c.reachable() {
		return
	}
	for now := time.Now(); len(c.inbound) > 0 && !c.inbound[0].due.After(now); {
		apply := c.inbound[0].apply
		c.inbound = c.inbound[1:]
		apply()
	}
	c.schedule()
}

// updateIdleTimer starts the idle timeout if keepalives could no longer arrive, and stops it if
// they could again.
func (c *conn) updateIdleTimer() {
	starved := c.err == nil && (c.remote.err != nil || !c.reachable())
	switch {
	case starved && c.idle == nil:
		c.idle = time.AfterFunc(idleTimeout, func() {
			c.changed.L.Lock()
			defer c.changed.L.Unlock()
			c.fail(&quic.IdleTimeoutError{})
		})
	case !starved && c.idle != nil:
		c.idle.Stop()
		c.idle = nil
	}
}

// fail closes this end without notifying the remote end.
func (c *conn) fail(err error) {
	if c.err != nil {
		return
	}
	c.err, c.inbound = err, nil
	delete(c.host.net.conns, c)
	c.updateIdleTimer()
	c.remote.updateIdleTimer()
	c.changed.Broadcast()
	for s := range c.streams {
		s.changed.Broadcast()
	}
}

func (c *conn) close(code network.ConnErrorCode) {
	c.send(func() { c.remote.fail(&network.ConnError{Remote: true, ErrorCode: code}) })
	c.fail(&network.ConnError{ErrorCode: code})
}

func (c *conn) Close() error { return c.CloseWithError(network.ConnNoError) }

func (c *conn) CloseWithError(code network.ConnErrorCode) error {
	c.changed.L.Lock()
	c.close(code)
	c.changed.L.Unlock()
	c.scope.Done()
	return nil
}

func (c *conn) IsClosed() bool {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	return c.err != nil
}

// OpenStream blocks while this end has maxStreams streams open.
func (c *conn) OpenStream(ctx context.Context) (network.MuxedStream, error) {
	defer context.AfterFunc(ctx, func() { broadcast(c.changed) })()
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	for c.opened >= maxStreams && c.err == nil && ctx.Err() == nil {
		c.changed.Wait()
	}
	if c.err != nil {
		return nil, c.err
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	local, remote := newStream(c), newStream(c.remote)
	local.remote, remote.remote, local.outbound = remote, local, true
	c.streams[local] = struct{}{}
	c.opened++
	c.send(func() {
		c.remote.streams[remote] = struct{}{}
		c.remote.backlog = append(c.remote.backlog, remote)
		c.remote.changed.Broadcast()
	})
	return local, nil
}

func (c *conn) AcceptStream() (network.MuxedStream, error) {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	for len(c.backlog) == 0 && c.err == nil {
		c.changed.Wait()
	}
	if c.err != nil {
		return nil, c.err
	}
	s := c.backlog[0]
	c.backlog = c.backlog[1:]
	return s, nil
}

// broadcast wakes the waiters of cond from a goroutine that does not hold its lock.
func broadcast(cond *sync.Cond) {
	cond.L.Lock()
	defer cond.L.Unlock()
	cond.Broadcast()
}

func (c *conn) As(any) bool                          { return false }
func (c *conn) LocalPeer() peer.ID                   { return c.host.id }
func (c *conn) RemotePeer() peer.ID                  { return c.remote.host.id }
func (c *conn) RemotePublicKey() crypto.PubKey       { return c.remote.host.key }
func (c *conn) LocalMultiaddr() multiaddr.Multiaddr  { return c.addr }
func (c *conn) RemoteMultiaddr() multiaddr.Multiaddr { return c.remote.addr }
func (c *conn) Scope() network.ConnScope             { return c.scope }
func (c *conn) Transport() transport.Transport       { return c.host }

func (c *conn) ConnState() network.ConnectionState {
	return network.ConnectionState{Transport: "quic-v1"}
}
