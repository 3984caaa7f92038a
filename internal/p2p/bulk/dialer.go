package bulk

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/muxer/yamux"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	libp2ptls "github.com/libp2p/go-libp2p/p2p/security/tls"
	"github.com/libp2p/go-libp2p/p2p/transport/tcp"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/p2p/stall"
)

const (
	// openWait is how long a stream waits for a connection. The dial continues for dialTimeout, so
	// that later streams to a distant server can use it.
	openWait    = 750 * time.Millisecond
	dialTimeout = 10 * time.Second
	// retryAfter is how long a server is not dialed after a failure.
	retryAfter = 5 * time.Minute
	// restartTime is how long a server is dialed despite failures after its connection has ended.
	// Otherwise a transfer would use the host's connection after the server's restart.
	restartTime = 2 * time.Minute
	// idleTimeout is about how long a connection without streams stays open.
	idleTimeout = 30 * time.Second
	// maxServers is the number of servers whose latest dial is remembered.
	maxServers = 1024
)

// ErrUnavailable means that a server is not, or not yet, reachable on a connection of its own.
var ErrUnavailable = errors.New("no dedicated connection")

// A Dialer opens streams on connections of their own. It is safe for concurrent use.
type Dialer struct {
	// OnStart, if set, is called with the network of the second host, before its first dial.
	OnStart func(network.Network)

	key      crypto.PrivKey
	protocol protocol.ID
	jobs     *job.Group
	start    func() (host.Host, error) // creates the second host on first use

	mu    sync.Mutex
	dials lru.Cache[peer.ID, *dial]
	used  map[peer.ID]time.Time // when a stream was last open or wanted; only connected servers
}

// A dial is an attempt to connect to a server.
type dial struct {
	began time.Time
	lost  time.Time // when the last good connection was found to have ended; zero if there was none
	done  chan struct{}
	err   error // set before done is closed
}

// NewDialer returns a dialer for the node with the given key. Its connections close when jobs ends.
func NewDialer(key crypto.PrivKey, p protocol.ID, jobs *job.Group) *Dialer {
	dials := lru.MustNew[peer.ID, *dial](maxServers)
	d := &Dialer{key: key, protocol: p, jobs: jobs, dials: dials, used: map[peer.ID]time.Time{}}
	d.start = sync.OnceValues(d.newHost)
	return d
}

func (d *Dialer) newHost() (host.Host, error) {
	h, err := libp2p.New(
		libp2p.NoListenAddrs, libp2p.Transport(stall.NewTCP, tcp.DisableReuseport()),
		libp2p.Security(libp2ptls.ID, libp2ptls.New),
		libp2p.Muxer(MuxerID, yamux.DefaultTransport), libp2p.Muxer(yamux.ID, yamux.DefaultTransport),
		libp2p.DisableRelay(), libp2p.DisableMetrics(), libp2p.Ping(false), libp2p.ConnectionManager(connmgr.NullConnMgr{}),
		libp2p.IPv6BlackHoleSuccessCounter(nil),
	)
	if err != nil {
		return nil, err
	}
	if !d.jobs.Go(func() {
		defer h.Close()
		for job.Sleep(d.jobs.Context(), idleTimeout/2) {
			d.closeIdle(h)
		}
	}) {
		return nil, errors.Join(context.Canceled, h.Close())
	}
	if d.OnStart != nil {
		d.OnStart(h.Network())
	}
	return h, nil
}

func (d *Dialer) closeIdle(h host.Host) {
	var idle []network.Conn
	d.mu.Lock()
	used := map[peer.ID]time.Time{}
	for _, c := range h.Network().Conns() {
		switch p := c.RemotePeer(); {
		case slices.ContainsFunc(c.GetStreams(), func(s network.Stream) bool { return s.Protocol() == d.protocol }):
			used[p] = time.Now()
		case time.Since(d.used[p]) < idleTimeout:
			used[p] = d.used[p]
		default:
			idle = append(idle, c)
		}
	}
	d.used = used
	d.mu.Unlock()
	for _, c := range idle {
		c.Close()
	}
}

// Retain closes the connections of Open, except those to the servers for which keep returns true.
func (d *Dialer) Retain(keep func(peer.ID) bool) {
	d.mu.Lock()
	servers := slices.Collect(maps.Keys(d.used))
	d.mu.Unlock()
	for _, p := range slices.DeleteFunc(servers, keep) {
		if h, err := d.start(); err == nil {
			_ = h.Network().ClosePeer(p) // The connection may be closed already.
		}
	}
}

// Open opens a stream to server, on which the caller can proceed as on any direct stream. If it
// fails, the caller should use the host's own connections.
func (d *Dialer) Open(ctx context.Context, server peer.AddrInfo) (network.Stream, error) {
	server.Addrs = tcpAddrs(server.Addrs)
	if len(server.Addrs) == 0 {
		return nil, ErrUnavailable
	}
	h, err := d.start()
	if err != nil {
		return nil, err
	}
	attempt := d.connect(h, server)
	select {
	case <-attempt.done:
	default:
		wait, cancel := context.WithDeadline(ctx, attempt.began.Add(openWait))
		defer cancel()
		select {
		case <-attempt.done:
		case <-wait.Done():
			return nil, ErrUnavailable
		}
	}
	if attempt.err != nil {
		return nil, attempt.err
	}
	start, err := delegation(d.key, h.ID(), server.ID)
	if err != nil {
		return nil, err
	}
	s, err := h.NewStream(network.WithNoDial(ctx, "just dialed"), server.ID, d.protocol)
	if err != nil {
		return nil, err
	}
	if _, err := s.Write(start); err != nil {
		s.Reset()
		return nil, err
	}
	return s, nil
}

// connect returns the dial that decides whether server can be used. It starts one if necessary.
func (d *Dialer) connect(h host.Host, server peer.AddrInfo) *dial {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.used[server.ID] = time.Now()
	next := &dial{began: time.Now(), done: make(chan struct{})}
	if last, ok := d.dials.Get(server.ID); ok {
		select {
		case <-last.done:
		default:
			return last
		}
		switch {
		case last.err == nil && h.Network().Connectedness(server.ID) == network.Connected:
			return last
		case last.err == nil:
			next.lost = next.began
		case time.Since(last.lost) < restartTime:
			next.lost = last.lost
		case time.Since(last.began) < retryAfter:
			return last
		}
	}
	d.dials.Add(server.ID, next)
	if !d.jobs.Go(func() {
		defer close(next.done)
		next.err = d.dial(h, server)
	}) {
		next.err = context.Canceled
		close(next.done)
	}
	return next
}

func (d *Dialer) dial(h host.Host, server peer.AddrInfo) error {
	ctx, cancel := context.WithTimeout(d.jobs.Context(), dialTimeout)
	defer cancel()
	if s, ok := h.Network().(*swarm.Swarm); ok {
		s.Backoff().Clear(server.ID)
	}
	if err := h.Connect(ctx, server); err != nil { // It also waits for the server's list of protocols.
		return err
	}
	if supported, err := h.Peerstore().SupportsProtocols(server.ID, d.protocol); err != nil || len(supported) == 0 {
		return errors.Join(ErrUnavailable, h.Network().ClosePeer(server.ID))
	}
	return nil
}
