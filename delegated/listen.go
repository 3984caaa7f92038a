package delegated

import (
	"cmp"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"
)

// Limits limits how many connections a listener keeps open.
type Limits struct {
	// Connections is the maximum number of open connections. Further connections wait to be accepted.
	// With a server from NewServer, they take the place of connections that have had no request in
	// progress for a second. Zero means 1024.
	Connections int
	// PerClient is the maximum number of open connections per client (an IPv4 address or an IPv6 /64).
	// Further connections are closed immediately. Zero means a quarter of Connections, beyond which
	// twice as many wait up to 5 s, and no limit on loopback. A negative value disables the limit; use
	// that behind a proxy, where all clients share one address.
	PerClient int
}

// Listen listens on a TCP address, with the default Limits.
func Listen(addr string) (net.Listener, error) { return Limits{}.Listen(addr) }

// Listen listens on a TCP address, with these limits.
func (m Limits) Listen(addr string) (net.Listener, error) {
	if m.Connections <= 0 {
		m.Connections = maxConns
	}
	lenient := m.PerClient == 0
	if lenient {
		m.PerClient = max(1, m.Connections/4)
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	if m.PerClient > 0 {
		l = &perClientListener{Listener: l, limit: m.PerClient, lenient: lenient, clients: map[netip.Prefix]*clientConns{}}
	}
	return newLimitListener(l, m.Connections), nil
}

// waitingShare is how many times its limit a client may have in waiting connections.
const waitingShare = 2

// perClientListener is a listener that limits the connections of each client.
type perClientListener struct {
	net.Listener
	limit   int  // maximum connections per client that are served
	lenient bool // further ones wait, and loopback has no limit

	mu      sync.Mutex
	clients map[netip.Prefix]*clientConns
}

type clientConns struct {
	open   int
	served chan struct{} // a semaphore
}

// Accept returns the next connection from a client that is below its limit.
func (s *perClientListener) Accept() (net.Conn, error) {
	for {
		c, err := s.Listener.Accept()
		if err != nil {
			return nil, err
		}
		client := networkOf(c.RemoteAddr().String())
		if s.lenient && client.Addr().IsLoopback() {
			return c, nil
		}
		if served := s.acquire(client); served != nil {
			return &countedConn{Conn: c, served: served, closed: make(chan struct{}), onClose: func() { s.release(client) }}, nil
		}
		c.Close()
	}
}

// acquire counts a connection, and returns its client's semaphore, or nil if it has too many.
func (s *perClientListener) acquire(client netip.Prefix) chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	limit := s.limit
	if s.lenient {
		limit += waitingShare * s.limit
	}
	conns := cmp.Or(s.clients[client], &clientConns{served: make(chan struct{}, s.limit)})
	if conns.open >= limit {
		return nil
	}
	conns.open++
	s.clients[client] = conns
	return conns.served
}

func (s *perClientListener) release(client netip.Prefix) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clients[client].open--; s.clients[client].open == 0 {
		delete(s.clients, client)
	}
}

// countedConn is a connection whose first Read waits for a turn among those of its client.
type countedConn struct {
	net.Conn
	served  chan struct{}
	closed  chan struct{}
	onClose func()

	waiting, closing sync.Once
	hasTurn          bool
}

func (c *countedConn) Read(p []byte) (int, error) {
	c.waiting.Do(func() {
		select {
		case c.served <- struct{}{}:
			c.hasTurn = true
		case <-c.closed:
		case <-time.After(headerTimeout):
		}
	})
	if !c.hasTurn {
		return 0, os.ErrDeadlineExceeded
	}
	return c.Conn.Read(p)
}

// ReadFrom exposes the ReadFrom of the underlying connection, which net/http needs for sendfile.
func (c *countedConn) ReadFrom(r io.Reader) (int64, error) { return io.Copy(c.Conn, r) }

func (c *countedConn) Close() error {
	err := c.Conn.Close()
	c.closing.Do(func() {
		close(c.closed)
		if c.waiting.Do(func() {}); c.hasTurn {
			<-c.served
		}
		c.onClose()
	})
	return err
}
