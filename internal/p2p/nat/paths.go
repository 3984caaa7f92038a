package nat

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"
	"github.com/libp2p/go-libp2p/p2p/protocol/holepunch"
	"github.com/libp2p/go-libp2p/p2p/protocol/identify"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
)

const (
	// directDialTimeout bounds each step of hole punching: a plain dial, and then up to three
	// simultaneous ones.
	directDialTimeout = 2 * time.Second
	// punchTimeout is how long a stream waits for a direct connection after the relayed one has
	// opened. A stream cannot move later. It allows for the plain dial and the first simultaneous one.
	punchTimeout = 2*directDialTimeout + 500*time.Millisecond
	// relayedIdle is how long an unused relayed connection stays open. The next stream after that
	// waits for hole punching again.
	relayedIdle = 5 * time.Minute
	// flushTime is how long written data may take to leave a connection.
	flushTime = time.Minute
)

// A Path is the way in which this host is connected to a peer.
type Path string

// The paths.
const (
	Direct  Path = "direct"
	Punched Path = "punched" // direct, through holes in both NATs
	Relayed Path = "relayed"
)

func isRelayed(c network.Conn) bool { return addrs.IsRelayed(c.RemoteMultiaddr()) }

// paths tracks the connections that NAT traversal has brought about.
type paths struct {
	changed job.Broadcast // a connection has opened or closed

	mu         sync.Mutex
	afterRelay map[network.Conn]bool   // direct connections that opened beside a relayed one
	used       map[network.Conn]*usage // the relayed connections on which this node has opened streams
}

// usage is what this node's streams have carried over a relayed connection.
type usage struct {
	read, written atomic.Int64
	lastWrite     atomic.Int64 // in Unix nanoseconds
	lastBusy      time.Time    // guarded by paths.mu
}

func newPaths() *paths {
	return &paths{afterRelay: map[network.Conn]bool{}, used: map[network.Conn]*usage{}}
}

func (ps *paths) connected(n network.Network, c network.Conn) {
	if !isRelayed(c) && slices.ContainsFunc(n.ConnsToPeer(c.RemotePeer()), isRelayed) {
		ps.mu.Lock()
		ps.afterRelay[c] = true
		ps.mu.Unlock()
	}
	ps.changed.Notify()
}

func (ps *paths) disconnected(_ network.Network, c network.Conn) {
	ps.mu.Lock()
	delete(ps.afterRelay, c)
	ps.mu.Unlock()
	ps.changed.Notify()
}

// followsRelay reports whether c may be the result of hole punching.
func (ps *paths) followsRelay(c network.Conn) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.afterRelay[c]
}

// PathTo returns the best path to p, and the remote address of that connection. The path is empty
// if there is no connection.
func (t *Traversal) PathTo(p peer.ID) (path Path, addr multiaddr.Multiaddr) {
	for _, c := range t.host.ConnsToPeer(p) {
		switch remote := addrs.Remote(c); {
		case isRelayed(c) && path == "":
			path, addr = Relayed, remote
		case isRelayed(c):
			continue
		case t.paths.followsRelay(c) && manet.IsPublicAddr(remote) && t.overlay.IsClient(t.host.ID()) && t.overlay.IsClient(p):
			path, addr = Punched, remote
		default:
			return Direct, remote
		}
	}
	return path, addr
}

// AwaitConn waits until there is any connection to p. It returns false if ctx is done first.
func (t *Traversal) AwaitConn(ctx context.Context, p peer.ID) bool {
	return t.paths.changed.Await(ctx, func() bool { return len(t.host.ConnsToPeer(p)) > 0 })
}

// AwaitPunch gives hole punching time to replace a new relayed connection to p with a direct one.
// It takes at most half of the time until ctx's deadline.
func (t *Traversal) AwaitPunch(ctx context.Context, p peer.ID) {
	var end time.Time
	for _, c := range t.host.ConnsToPeer(p) {
		if until := c.Stat().Opened.Add(punchTimeout); until.After(end) {
			end = until
		}
	}
	wait := time.Until(end)
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	if t.full == nil || wait <= 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	t.paths.changed.Await(ctx, func() bool { return t.host.Connectedness(p) != network.Limited })
}

// limitsOf returns the limits that the relay of c has announced.
func limitsOf(c network.Conn) (l RelayLimits) {
	bytes, _ := c.Stat().Extra[client.StatLimitData].(uint64)
	if bytes < unlimitedBytes {
		l.Bytes = int64(bytes)
	}
	if d, _ := c.Stat().Extra[client.StatLimitDuration].(time.Duration); d < unlimitedTime {
		l.Time = d
	}
	return l
}

// exceeds reports whether c has used the given share of its relay's limits.
func (u *usage) exceeds(c network.Conn, share float64) bool {
	l := limitsOf(c)
	bytesUsed := l.Bytes > 0 && float64(max(u.read.Load(), u.written.Load())) >= share*float64(l.Bytes)
	timeUsed := l.Time > 0 && time.Since(c.Stat().Opened).Seconds() >= share*l.Time.Seconds()
	return bytesUsed || timeUsed
}

// CloseWornConns closes the idle relayed connections to p that have used a tenth of their limits,
// so that the next stream is not cut off because of earlier ones.
func (t *Traversal) CloseWornConns(p peer.ID) {
	t.closeIdle(func(c network.Conn, u *usage) bool { return c.RemotePeer() == p && u.exceeds(c, 0.1) })
}

// Sweep closes the relayed connections that this node no longer needs. It must be called
// periodically.
func (t *Traversal) Sweep() {
	t.closeIdle(func(c network.Conn, u *usage) bool {
		idle := time.Since(u.lastBusy)
		return (idle > relayedIdle && t.host.MayClose(nodehost.Unused)) || (idle > punchTimeout && t.host.Connectedness(c.RemotePeer()) == network.Connected)
	})
}

// closeIdle closes the tracked connections without streams for which unwanted returns true.
func (t *Traversal) closeIdle(unwanted func(network.Conn, *usage) bool) {
	closing := map[network.Conn]*usage{}
	t.paths.mu.Lock()
	for c, u := range t.paths.used {
		if slices.ContainsFunc(c.GetStreams(), carriesData) {
			u.lastBusy = time.Now()
		} else if c.IsClosed() || (t.host.MayClose(nodehost.Replaced) && unwanted(c, u)) {
			closing[c] = u
			delete(t.paths.used, c)
		}
	}
	t.paths.mu.Unlock()
	for c, u := range closing {
		// A closed stream's last bytes may still be queued. The response to a probe comes after them.
		flushed := c.IsClosed() || time.Since(time.Unix(0, u.lastWrite.Load())) > flushTime || t.overlay.Responds(c, responseTimeout)
		if flushed && !slices.ContainsFunc(c.GetStreams(), carriesData) {
			t.host.CloseConn(c, nodehost.Replaced)
			continue
		}
		t.paths.mu.Lock()
		t.paths.used[c] = u
		t.paths.mu.Unlock()
	}
}

// carriesData reports whether s is more than libp2p's housekeeping on a new relayed connection.
func carriesData(s network.Stream) bool {
	return !slices.Contains([]protocol.ID{holepunch.Protocol, identify.ID, identify.IDPush}, s.Protocol())
}

// Track returns s, wrapped so that its errors name the relay's limits if it is relayed. It also
// makes this node responsible for closing the relayed connections to the peer.
func (t *Traversal) Track(s network.Stream) network.Stream {
	conns, ps := t.host.ConnsToPeer(s.Conn().RemotePeer()), t.paths
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, c := range conns {
		if c.Stat().Limited && ps.used[c] == nil {
			ps.used[c] = &usage{lastBusy: time.Now()}
		}
	}
	u := ps.used[s.Conn()]
	if u == nil {
		return s
	}
	u.lastBusy = time.Now()
	return &relayedStream{s, u}
}

// A RelayLimitError reports that a relay has closed a connection at one of its limits.
type RelayLimitError struct {
	Relay peer.ID
	Bytes int64         // the relay's limit in each direction, or 0
	Time  time.Duration // the relay's limit, or 0
}

// Error names the limits, and the settings that change them.
func (e *RelayLimitError) Error() string {
	var limits []string
	if e.Bytes > 0 {
		limits = append(limits, fmt.Sprintf("%.6g MiB", float64(e.Bytes)/(1<<20)))
	}
	if e.Time > 0 {
		limits = append(limits, e.Time.String())
	}
	return fmt.Sprintf("there is no direct path, and the relay %v limits a connection to %s: its operator can raise "+
		"--relay-max-bytes and --relay-max-time%s, or make the overlay private", e.Relay, strings.Join(limits, " and "), health.GoAdvice(" (WithRelayLimits)"))
}

// A relayedStream counts its bytes toward the limits of its connection.
type relayedStream struct {
	network.Stream
	usage *usage
}

func (s *relayedStream) Read(b []byte) (int, error) {
	n, err := s.Stream.Read(b)
	s.usage.read.Add(int64(n))
	return n, s.explain(err)
}

func (s *relayedStream) Write(b []byte) (int, error) {
	n, err := s.Stream.Write(b)
	s.usage.written.Add(int64(n))
	s.usage.lastWrite.Store(time.Now().UnixNano())
	return n, s.explain(err)
}

// explain adds the relay's limits to err if they are its likely cause. A relay just closes the
// connection. It also counts framing and data that has not been read yet, so the counts here are
// lower.
func (s *relayedStream) explain(err error) error {
	c := s.Conn()
	if err == nil || err == io.EOF || !c.IsClosed() {
		return err
	}
	l := limitsOf(c)
	if !s.usage.exceeds(c, 0.5) && (l.Bytes == 0 || l.Bytes > 2*maxUnread) {
		return err
	}
	through, _ := multiaddr.SplitFunc(c.RemoteMultiaddr(), func(c multiaddr.Component) bool { return c.Code() == multiaddr.P_CIRCUIT })
	_, relay := peer.SplitAddr(through)
	return fmt.Errorf("%w (%w)", &RelayLimitError{relay, l.Bytes, l.Time}, err)
}

// maxUnread is the receive window of a stream, in bytes.
const maxUnread = 16 << 20
