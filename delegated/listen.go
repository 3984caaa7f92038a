package delegated

import (
	"io"
	"net"
	"net/netip"
	"sync"
)

// Limits limits how many connections a listener keeps open.
type Limits struct {
	// Connections is the maximum number of open connections. Further connections wait to be accepted.
	// With a server from NewServer, they take the place of connections that have had no request in
	// progress for a second. Zero means 1024.
	Connections int
	// PerClient is the maximum number of open connections per client (an IPv4 address or an IPv6 /64).
	// Further connections are closed immediately. Zero means a quarter of Connections, more while
	// another quarter is free, and no limit on loopback. A negative value disables the limit; use that
	// behind a proxy, where all clients share one address.
	PerClient int
}

// Listen listens on a TCP address, with the default Limits.
func Listen(addr string) (net.Listener, error) { return Limits{}.Listen(addr) }

// Listen listens on a TCP address, with these limits.
func (m Limits) Listen(addr string) (net.Listener, error) {
	if m.Connections <= 0 {
		m.Connections = maxConns
	}
	var spare int
	if m.PerClient == 0 {
		m.PerClient = max(1, m.Connections/4)
		spare = m.Connections - m.PerClient
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	if m.PerClient > 0 {
		l = &perClientListener{Listener: l, limit: m.PerClient, spare: spare, open: map[netip.Prefix]int{}}
	}
	return newLimitListener(l, m.Connections), nil
}

// perClientListener is a listener that limits the connections of each client.
type perClientListener struct {
	net.Listener
	limit int // maximum open connections per client
	// If spare is not 0, limit applies only from that total on, and never to loopback.
	spare int

	mu    sync.Mutex
	open  map[netip.Prefix]int // number of open connections per client
	total int
}

// Accept returns the next connection from a client that is below its limit.
func (s *perClientListener) Accept() (net.Conn, error) {
	for {
		c, err := s.Listener.Accept()
		if err != nil {
			return nil, err
		}
		client := networkOf(c.RemoteAddr().String())
		if s.acquire(client) {
			return &countedConn{Conn: c, onClose: func() { s.release(client) }}, nil
		}
		c.Close()
	}
}

func (s *perClientListener) acquire(client netip.Prefix) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	exempt := s.spare > 0 && (s.total < s.spare || client.Addr().IsLoopback())
	if s.open[client] >= s.limit && !exempt {
		return false
	}
	s.open[client]++
	s.total++
	return true
}

func (s *perClientListener) release(client netip.Prefix) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[client]--
	s.total--
	if s.open[client] == 0 {
		delete(s.open, client)
	}
}

// countedConn is a connection that calls onClose the first time it is closed.
type countedConn struct {
	net.Conn
	once    sync.Once
	onClose func()
}

// ReadFrom exposes the ReadFrom of the underlying connection, which net/http needs for sendfile.
func (c *countedConn) ReadFrom(r io.Reader) (int64, error) { return io.Copy(c.Conn, r) }

func (c *countedConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(c.onClose)
	return err
}
