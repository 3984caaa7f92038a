// Package rejoin runs a recovery.Machine on a libp2p host. The machine decides how the node gets
// into its overlay and back. This package does the dialing, the DNS lookups and the probes, and
// persists what the next run needs.
//
//   - driver.go: passing events to the machine, and performing its actions.
//   - requests.go: Join and the other calls that wait for the machine.
//   - standalone.go: those of a node that never waits for an overlay.
//   - events.go: what the node reports.
//   - operations.go: joining, leaving and the test for a NAT.
//   - lookup.go, search.go: finding seeds, and finding out which node runs at an address.
//   - faults.go, explain.go: telling the user why a join has failed, or a seed is unusable.
//   - saved_neighbors.go, surroundings.go: the way back after a restart.
//
// It has no retry loop or backoff of its own.
//
// At its start, a daemon tries its seeds and its former neighbors together. If none admits it, it
// starts a new overlay if it has no seeds, or if another daemon that reaches no member is waiting
// to join through it. It also does so if it is one of its own seeds, and the hosts of all others
// refuse a TCP connection. An unresponsive host or name server is not a refusal.
package rejoin

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	logging "github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nat"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

var logger = logging.Logger("tapestry/net")

// Core is the node's event loop. Each method queues a message for it, in order.
type Core interface {
	// Post passes a message to the protocol core.
	Post(env.Local)
	// Submit passes a request to the protocol core. Canceling ctx cancels the request. When wait has
	// returned, the core has dealt with the request and with any cancellation.
	Submit(ctx context.Context, request func(env.Call) env.Local) (wait func() (*env.Outcome, error))
	// Restart starts a new generation in the given role.
	Restart(recovery.Role)
	// EndInterim removes the mark of an interim member from the node's record.
	EndInterim()
	// Greet, Probe and Release perform the actions of those names.
	Greet(peer.ID)
	Probe(idspace.ID)
	Release([]idspace.ID)
}

// Dialer opens the node's connections. All its dials take their turn in the dial scheduler.
type Dialer interface {
	// Open opens a connection unless there is one, and closes it once no link needs it.
	Open(ctx context.Context, p peer.ID) error
	// Ping reports whether a node responds on an existing connection.
	Ping(p peer.ID) bool
	// Hello performs the action of that name, and reports whether p admits this node.
	Hello(p peer.ID) (admits bool, err error)
	// CloseDead closes the connections to p that are dead and carry only links.
	CloseDead(p peer.ID)
	// Search waits for a turn and calls search, which returns the number of its handshakes, and
	// whether one has succeeded.
	Search(s dial.Search, search func(context.Context) (handshakes int, reached bool))
	// PeerAt is nodehost.Host.Probe. Only a search may call it.
	PeerAt(ctx context.Context, want peer.ID, a multiaddr.Multiaddr) (peer.ID, error)
	// ShortTimeout is the timeout of a handshake that will probably fail.
	ShortTimeout() time.Duration
	// CanDial reports whether the host has a transport for a.
	CanDial(a multiaddr.Multiaddr) bool
	ClearBackoff(peer.ID)
	SetLosses(dial.Losses)
}

// Config connects a Driver to its node.
type Config struct {
	Machine recovery.Config
	Source  bootstrap.Source // may be nil

	Host         nodehost.Host
	Protocol     protocol.ID // of links
	Hello        protocol.ID
	Core         Core
	Dialer       Dialer
	Traversal    *nat.Traversal
	Book         *records.Book
	IsMember     func(peer.ID) bool    // reports whether the book has a record that admits a peer
	IsRemoved    func(idspace.ID) bool // whether the roster has removed a node
	Saved        *SavedNeighbors
	Surroundings *Surroundings

	Jobs   *job.Group
	Now    func() mono.Time
	Random *rand.Rand
}

// A Driver is safe for concurrent use. The methods that report events never block, so the event
// loop may call them.
type Driver struct {
	cfg       Config
	wake      job.Signal
	joined    atomic.Bool // see publish
	client    atomic.Bool
	unsettled atomic.Bool
	standing  atomic.Pointer[absence.Standing]
	lastAddrs lru.Cache[idspace.ID, multiaddr.Multiaddr] // of the connections of recent hellos
	met       lru.Cache[string, *rate.Limiter]           // of the meetings, by connection
	resolver  *madns.Resolver                            // nil if the host resolves names

	// These belong to the goroutine of Run.
	abort      context.CancelFunc // cancels the operation in flight
	stopLookup context.CancelFunc

	mu        sync.Mutex
	machine   *recovery.Machine
	peers     peers
	polled    chan struct{} // closed when the actions of the next Poll have begun
	away      bool          // the latest result of IsAway
	source    bootstrap.Source
	given     []peer.AddrInfo // the seeds of the latest request
	lookupErr error           // of the latest lookup
	full      fullMember
	requests
}

// maxLastAddrs bounds Driver.lastAddrs.
const maxLastAddrs = 1024

// New returns a Driver. It does nothing before Run.
func New(cfg Config) *Driver {
	d := &Driver{cfg: cfg, wake: job.NewSignal(), polled: make(chan struct{}), source: cfg.Source, stopLookup: func() {}}
	d.lastAddrs, _ = lru.New[idspace.ID, multiaddr.Multiaddr](maxLastAddrs) // fails only for a size below 1
	d.met, _ = lru.New[string, *rate.Limiter](maxLastAddrs)
	if !cfg.Host.ResolvesNames() {
		cache := newDNSCache(cfg.Jobs, madns.DefaultResolver)
		d.resolver, _ = madns.NewResolver(madns.WithDefaultResolver(cache)) // The option never fails.
	}
	d.peers = peers{cfg: &d.cfg}
	d.machine = recovery.New(cfg.Machine, &d.peers, cfg.Random)
	d.standing.Store(new(absence.Standing))
	d.setLocalPeers()
	return d
}

// report passes an event to the machine.
func (d *Driver) report(event func(m *recovery.Machine, now mono.Time)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	event(d.machine, d.cfg.Now())
	d.publish()
	d.wake.Notify()
}

// publish copies the results that are read without the lock.
func (d *Driver) publish() {
	d.joined.Store(d.machine.IsActive())
	d.client.Store(d.machine.Role() == recovery.Client)
	standing := d.machine.Standing()
	d.unsettled.Store(standing.Standalone && (len(d.peers.neighbors) == 0 || d.machine.IsSettling()))
	d.standing.Store(&standing)
}

// Run performs the machine's actions until the node closes.
func (d *Driver) Run() {
	d.cfg.Jobs.Go(func() { d.cfg.Saved.run(d.cfg.Jobs.Context()) })
	d.cfg.Jobs.Go(d.watchLocalPeers)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-d.wake:
		case <-timer.C:
		case <-d.cfg.Jobs.Done():
			return
		}
		d.poll(timer)
	}
}

func (d *Driver) poll(timer *time.Timer) {
	d.mu.Lock()
	now := d.cfg.Now()
	actions, next := d.machine.Poll(now)
	d.publish()
	results, request, polled := d.resultsOf(actions), d.request, d.polled
	d.polled, d.away = make(chan struct{}), d.machine.IsAway()
	d.mu.Unlock()

	if next != 0 {
		timer.Reset(next.Sub(now))
	}
	for _, a := range actions {
		d.perform(a)
	}
	request.deliver(results)
	close(polled)
}

func (d *Driver) perform(a recovery.Action) {
	switch a := a.(type) {
	case recovery.Operation:
		d.begin(a)
	case recovery.Abort:
		d.abort()
	case recovery.Restart:
		logger.Infow("the node changes its role", "client", a.Role == recovery.Client, "interim", a.Role == recovery.Interim)
		d.cfg.Core.Restart(a.Role)
	case recovery.EndInterim:
		d.cfg.Core.EndInterim()
		d.cfg.Saved.changed.Notify()
	case recovery.LookUp:
		d.lookUp(a)
	case recovery.Learn:
		d.learn(a)
	case recovery.Search:
		d.cfg.Jobs.Go(func() { d.search(a) })
	case recovery.Connect:
		d.cfg.Jobs.Go(func() { d.connect(a.ID) })
	case recovery.Greet:
		p, _ := d.cfg.Book.Peer(a.ID)
		d.cfg.Core.Greet(p)
	case recovery.Hello:
		d.cfg.Jobs.Go(func() { d.hello(a.ID) })
	case recovery.Probe:
		d.cfg.Core.Probe(a.ID)
	case recovery.Tell:
		d.cfg.Core.Post(a.Message)
	case recovery.Pace:
		d.cfg.Dialer.SetLosses(a.Losses)
	case recovery.Release:
		d.cfg.Core.Release(a.IDs)
	}
}

// await waits until done holds, and the actions that the machine has asked for until then have
// begun. done runs with d.mu held.
func (d *Driver) await(ctx context.Context, done func() bool) error {
	for {
		d.mu.Lock()
		polled, isDone := d.polled, done()
		d.mu.Unlock()
		if isDone {
			d.wake.Notify()
		}
		select {
		case <-polled:
		case <-ctx.Done():
			return ctx.Err()
		case <-d.cfg.Jobs.Done():
			return ErrClosed
		}
		if isDone {
			return nil
		}
	}
}

// peers implements recovery.Peers. It is guarded by Driver.mu.
type peers struct {
	cfg *Config

	neighbors []idspace.ID
	met       bool // there has been a neighbor
	lastLost  bool // the neighbor that disappeared last has failed
}

func (p *peers) Neighbors() []idspace.ID { return slices.Clone(p.neighbors) }

func (p *peers) Role(id idspace.ID) (recovery.Role, bool) {
	switch r := p.cfg.Book.Record(id); {
	case r.GetClient():
		return recovery.Client, true
	case r.GetInterim():
		return recovery.Interim, true
	default:
		return recovery.Member, r != nil
	}
}

func (p *peers) Admitted(id idspace.ID) bool {
	who, known := p.cfg.Book.Peer(id)
	return known && p.cfg.IsMember(who)
}

func (p *peers) IsRemote(id idspace.ID) bool {
	who, known := p.cfg.Book.Peer(id)
	return known && p.cfg.Traversal.IsRemote(who)
}

func (p *peers) IsRemoved(id idspace.ID) bool { return p.cfg.IsRemoved(id) }

func (p *peers) Members(limit int) []idspace.ID { return p.cfg.Book.Members(limit) }

func (p *peers) count() (links, members int) {
	for _, id := range p.neighbors {
		if !p.cfg.Book.Record(id).NeedsRouters() {
			members++
		}
	}
	return len(p.neighbors), members
}
