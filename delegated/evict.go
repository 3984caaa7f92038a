package delegated

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// A client can hold a connection without using a request slot: by sending nothing, by sending its
// headers slowly, or by never sending the body of a request that has been answered. If such
// connections could fill the listener, health probes would go unanswered.

const (
	// minIdle is how long a connection must have been without a request before it may be evicted.
	minIdle = time.Second
	// evictInterval is how often a full listener looks for such a connection.
	evictInterval = 100 * time.Millisecond
)

// limitListener is a listener that limits its open connections. When it is full, a new connection
// evicts the one that has been idle longest.
type limitListener struct {
	net.Listener
	limit     int
	freed     job.Signal
	closed    chan struct{}
	closeOnce sync.Once

	mu   sync.Mutex
	open map[*limitedConn]time.Time // when each became idle; zero if it is in use or not tracked
}

func newLimitListener(l net.Listener, limit int) *limitListener {
	return &limitListener{Listener: l, limit: limit, freed: job.NewSignal(), closed: make(chan struct{}), open: map[*limitedConn]time.Time{}}
}

// Accept returns the next connection as soon as there is room for it.
func (l *limitListener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &limitedConn{Conn: raw, listener: l}
	for {
		added, idle := l.add(c)
		if added {
			return c, nil
		}
		if idle != nil {
			idle.answered.Store(false) // The end of the response may still be in a buffer.
			idle.Close()
			continue
		}
		select {
		case <-l.freed:
		case <-time.After(evictInterval):
		case <-l.closed:
			raw.Close()
			return nil, net.ErrClosed
		}
	}
}

// add adds c if there is room. Otherwise it returns the connection to evict, if there is one.
func (l *limitListener) add(c *limitedConn) (added bool, idle *limitedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.open) < l.limit {
		l.open[c] = time.Time{}
		return true, nil
	}
	oldest := time.Now().Add(-minIdle)
	for other, since := range l.open {
		if !since.IsZero() && !since.After(oldest) {
			idle, oldest = other, since
		}
	}
	return false, idle
}

func (l *limitListener) Close() error {
	l.closeOnce.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// limitedConn is a connection of a limitListener.
type limitedConn struct {
	net.Conn
	listener *limitListener
	answered atomic.Bool // a handler has completed an HTTP/1.0 response, so Close must not reset
}

// ReadFrom exposes the ReadFrom of the underlying connection, which net/http needs for sendfile.
func (c *limitedConn) ReadFrom(r io.Reader) (int64, error) { return io.Copy(c.Conn, r) }

// tcp returns the underlying connection, if that is one of TCP.
func (c *limitedConn) tcp() (*net.TCPConn, bool) {
	conn := c.Conn
	if counted, ok := conn.(*countedConn); ok {
		conn = counted.Conn
	}
	tcp, ok := conn.(*net.TCPConn)
	return tcp, ok
}

// CloseWrite exposes that of the underlying connection, which a tunnel needs.
func (c *limitedConn) CloseWrite() error {
	if tcp, ok := c.tcp(); ok {
		return tcp.CloseWrite()
	}
	return errors.ErrUnsupported
}

// SetLinger exposes that of the underlying connection, which selects whether Close resets it.
func (c *limitedConn) SetLinger(seconds int) error {
	if tcp, ok := c.tcp(); ok {
		return tcp.SetLinger(seconds)
	}
	return errors.ErrUnsupported
}

// endResponse keeps a later Close from discarding what the kernel has of a complete response.
func (c *limitedConn) endResponse() {
	if c.answered.Swap(false) {
		_ = c.SetLinger(-1) // It fails only if the connection has ended.
	}
}

func (c *limitedConn) Close() error {
	c.endResponse()
	err := c.Conn.Close()
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	delete(c.listener.open, c)
	c.listener.freed.Notify()
	return err
}

func (c *limitedConn) setIdleSince(t time.Time) {
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	if _, open := c.listener.open[c]; open {
		c.listener.open[c] = t
	}
}

type connKey struct{}

// trackConn is the ConnContext of a server. A connection is idle until its first request.
func trackConn(ctx context.Context, c net.Conn) context.Context {
	limited, ok := c.(*limitedConn)
	if !ok {
		return ctx
	}
	limited.setIdleSince(time.Now())
	return context.WithValue(ctx, connKey{}, limited)
}

// trackRequests marks a connection as in use while h handles one of its requests. In HTTP/1.0,
// the end of the connection may be that of the body. Until h has returned, the connection therefore
// ends with a reset, also if the process is killed.
func trackRequests(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, ok := r.Context().Value(connKey{}).(*limitedConn)
		if !ok {
			h.ServeHTTP(w, r)
			return
		}
		c.setIdleSince(time.Time{})
		unframed := !r.ProtoAtLeast(1, 1) && r.Method != http.MethodConnect && c.SetLinger(0) == nil
		h.ServeHTTP(w, r)
		c.answered.Store(unframed)
		// Without a write timeout, a tunnel or the end of a slow download may take any time.
		if r.ContentLength != 0 || r.Context().Value(http.ServerContextKey).(*http.Server).WriteTimeout > 0 {
			c.setIdleSince(time.Now())
		}
	})
}

// trackState is the ConnState of a server.
func trackState(c net.Conn, state http.ConnState) {
	if limited, ok := c.(*limitedConn); ok && state == http.StateIdle {
		limited.endResponse()
		limited.setIdleSince(time.Now())
	}
}
