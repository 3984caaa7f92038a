package p2p

import (
	"context"
	crand "crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	logging "github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/host/bulk"
	"github.com/tapestry-dolr/tapestry/internal/host/limits"
	"github.com/tapestry-dolr/tapestry/internal/host/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/host/nat"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/host/stall"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/lru"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

var logger = logging.Logger("tapestry/net")

// ErrClosed is returned by calls on a closed node, and by calls that were pending when it closed.
var ErrClosed = errors.New("node is closed")

// Node runs one overlay node on a libp2p host. Its exported methods are safe for concurrent use,
// but must not be called from the event loop.
type Node struct {
	cfg             Config
	host            host.Host
	key             crypto.PrivKey
	self            idspace.ID
	linkProtocol    protocol.ID // protocol ID of links
	bodyProtocol    protocol.ID // protocol ID of direct streams
	objectProtocol  protocol.ID // protocol ID of direct streams that the server confirms
	sessionProtocol protocol.ID // protocol ID of the sessions of services
	core            *node.Node  // nil if a test runs a fake state machine

	clock            clock
	jobs             *job.Group
	mailbox          *mailbox.Mailbox[task]
	book             *records.Book
	gate             *admissionControl
	faults           *faultReporter
	cutOff           *cutOffDetector
	credentialsMu    sync.Mutex // serializes changes of this node's credentials
	verifier         *records.Verifier
	selfRecord       *records.Self
	lease            *lease.Chain // the lease of the node's initial record
	senders          *senders
	bootstrap        *bootstrap.Bootstrapper
	joinMu           sync.Mutex                // makes choosing the mode and starting a join atomic
	joinSeeds        atomic.Pointer[env.Seeds] // the latest seeds of the join in progress
	saved            *records.Store
	neighbors        savedNeighbors
	surroundings     surroundings
	outages          outages
	refuseStreams    sync.Once
	apps             *apps
	calls            *calls
	messageStreams   *messageStreams
	counts           *counts
	subscribers      *subscribers
	conns            *connector
	nat              *nat.Switch
	traversal        *nat.Traversal
	bulk             *bulk.Dialer
	bulkStreams      streamCounts
	dedicatedStreams streamCounts
	addrsMu          sync.Mutex // serializes updateAddrs
	reverser         *reverser
	warnings         warnings
	rival            rival
	stalls           *stall.Monitor

	conflicts   *conflicts
	closedPeers lru.Cache[idspace.ID, struct{}] // see HasClosed

	// The fields of loop belong to the loop's goroutine. Other goroutines must use loop.inspect.
	loop      *loop
	afterLoop sync.Mutex // guards loop after its goroutine has exited
	events    event.Subscription
}

// BodyProtocol returns the protocol ID of direct streams in a network.
func BodyProtocol(network string) protocol.ID {
	return protocol.ID("/tapestry/" + network + "/stream/1.0.0")
}

// objectProtocol returns the protocol ID of direct streams that the server confirms.
func objectProtocol(network string) protocol.ID {
	return protocol.ID("/tapestry/" + network + "/stream/1.1.0")
}

// New attaches a node to h and starts it, without joining an overlay. The caller must close the
// node, and then the host.
func New(h host.Host, cfg Config) (*Node, error) {
	return build(h, cfg, func(n *Node) (machine, error) {
		c := n.cfg.Node
		c.Self, c.Network, c.Generation = n.self, n.cfg.Network, n.cfg.Generation
		c.Record, c.Lease, c.Forward, c.Group = n.selfRecord.Signed(), n.lease, n.apps.forward, n.conns.group
		c.Messages.Stops = n.apps.hasForward
		if c.Messages.Inbound == 0 {
			c.Messages.Inbound = n.cfg.Handlers // The core divides this capacity among the neighbors.
		}
		core, err := node.New(c)
		// The core has taken over the objects of the previous run. There may be millions, so release this
		// copy of the list.
		n.core, n.cfg.Node.Publish.FromLastRun = core, nil
		if cfg.Tamper != nil && err == nil {
			return &tamperedMachine{core, cfg.Tamper, n.self}, nil
		}
		return core, err
	})
}

// build creates and starts a node that runs the state machine returned by newMachine.
func build(h host.Host, cfg Config, newMachine func(*Node) (machine, error)) (*Node, error) {
	n, err := prepare(h, cfg)
	if err != nil {
		return nil, fmt.Errorf("p2p: %w", err)
	}
	m, err := newMachine(n)
	if err != nil {
		return nil, fmt.Errorf("p2p: %w", err)
	}
	n.loop = newLoop(n, m, rand.New(randomSource(n.cfg.Seed)))
	n.events, err = h.EventBus().Subscribe(
		[]any{
			new(event.EvtLocalAddressesUpdated), new(event.EvtPeerConnectednessChanged), new(event.EvtLocalReachabilityChanged),
			new(event.EvtPeerIdentificationCompleted),
		}, eventbus.BufSize(256))
	if err != nil {
		return nil, fmt.Errorf("p2p: %w", err)
	}
	n.Handle(reverseApp, Handler{Deliver: n.reverser.serve})
	n.Handle(messageStreamApp, Handler{Session: n.serveMessageStream})
	n.traversal.Start()
	n.serveDialBacks()
	n.jobs.Go(n.loop.run)
	n.jobs.Go(n.watchHost)
	n.jobs.Go(n.conns.dials.run)
	n.jobs.Go(n.bootstrap.Run)
	n.jobs.Go(n.nat.Run)
	n.jobs.Go(func() { n.rival.run(n.jobs.Context(), func() { n.nat.Exclusive(n.raiseGeneration) }) })
	n.stalls.Start()
	n.jobs.Go(n.watchRouters)
	n.jobs.Go(n.keepNeighborsSaved)
	h.SetStreamHandler(n.linkProtocol, n.accept)
	h.SetStreamHandler(n.bodyProtocol, n.acceptBody)
	h.SetStreamHandler(n.objectProtocol, n.acceptBody)
	h.SetStreamHandler(n.sessionProtocol, n.acceptBody)
	if !n.gate.allow.isSet() { // Bulk connections come from temporary identities, which are on no list.
		h.SetStreamHandler(bulkProtocol(n.cfg.Network), n.acceptBulk)
		h.SetStreamHandler(dedicatedProtocol(n.cfg.Network), n.acceptBulk)
	}
	n.counts.lowHighWater.Store(int64(limits.CheckHighWater(h.ConnManager())))
	return n, nil
}

// prepare creates a node's components, except for the state machine. It starts no goroutines.
func prepare(h host.Host, cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	if slices.Contains(h.Mux().Protocols(), Protocol(cfg.Network)) {
		return nil, fmt.Errorf("the host already runs a node of network %q", cfg.Network)
	}
	key := h.Peerstore().PrivKey(h.ID())
	if key == nil {
		return nil, errors.New("the host has no private key")
	}
	if err := records.CheckKey(key.GetPublic()); err != nil {
		return nil, err
	}
	b, err := records.NewBook(records.IDOf(h.ID()), cfg.Book)
	if err != nil {
		return nil, err
	}
	certificates, own, err := records.NewCertificates(cfg.Admission, cfg.Network, h.ID(), verifiedCacheSize)
	if err != nil {
		return nil, err
	}
	secrets, err := records.NewSecrets(cfg.Secret, cfg.Network)
	if err != nil {
		return nil, err
	}
	gate := records.Gate{Certificates: certificates, Secrets: secrets}
	v, err := records.NewVerifier(cfg.Network, verifiedCacheSize, b, gate)
	if err != nil {
		return nil, err
	}
	counts := newCounts()
	n := &Node{
		cfg: cfg, host: h, key: key, self: records.IDOf(h.ID()),
		linkProtocol: Protocol(cfg.Network), bodyProtocol: BodyProtocol(cfg.Network), objectProtocol: objectProtocol(cfg.Network),
		sessionProtocol: sessionProtocol(cfg.Network),
		clock:           newClock(), jobs: job.NewGroup(), book: b, verifier: v,
		saved: records.NewStore(cfg.Store, cfg.Network, records.IDOf(h.ID())),
		apps:  newApps(cfg, counts), counts: counts, subscribers: newSubscribers(),
		closedPeers:    newLRU[idspace.ID, struct{}](maxClosedPeers),
		messageStreams: newMessageStreams(cfg), neighbors: savedNeighbors{changed: job.NewSignal()},
	}
	n.gate = newAdmissionControl(&cfg, gate, b, n.jobs)
	n.cfg.Allow = n.gate.allow.allows
	n.outages.wake = job.NewSignal()
	n.nat = nat.NewSwitch(n.jobs.Context(), natNode{n}, cfg.Network, cfg.Mode)
	cfg.NAT.Enabled = limits.FromHostOptions(h)
	n.traversal = nat.NewTraversal(h, natOverlay{n}, n.jobs, cfg.NAT)
	n.mailbox = mailbox.New[task](cfg.Mailbox, n.jobs.Done())
	n.calls = newCalls(n.mailbox, n.jobs, n.clock, cfg.Timeout)
	n.bulk = bulk.NewDialer(key, bulkProtocol(cfg.Network), n.jobs)
	n.stalls = stall.NewMonitor(h.Network(), stallOverlay{natOverlay{n}}, n.jobs)
	n.bulk.OnStart = n.stalls.Watch
	n.rival = rival{network: cfg.Network, self: n.self, wake: job.NewSignal()}
	v.OnOwn = func(r *wire.NodeRecord) {
		if n.selfRecord.HiddenBy(r) {
			n.rival.proved(r.Generation)
		}
	}
	n.senders = newSenders(&n.cfg, n.mailbox.Frames)
	n.conns = &connector{
		cfg: &n.cfg, host: h, jobs: n.jobs, book: b, senders: n.senders, counts: n.counts,
		linkProtocol: n.linkProtocol, dials: newDialQueue(&cfg, h.Peerstore(), n.clock, n.jobs),
	}
	if err := n.restore(own); err != nil {
		return nil, err
	}
	n.assemble()
	return n, nil
}

// assemble creates the parts that depend on this node's record or on the bootstrapper.
func (n *Node) assemble() {
	n.conflicts = newConflicts(n.cfg.Network, n.counts, n.bootstrap)
	n.faults = &faultReporter{bans: n.senders.bans, banTime: n.cfg.Backoff, counts: n.counts, conflicts: n.conflicts, mailbox: n.mailbox}
	n.cutOff = &cutOffDetector{book: n.book, isInterim: n.selfRecord.IsInterim, isRemote: n.traversal.IsRemote}
	n.reverser = &reverser{
		jobs: n.jobs, book: n.book, verifier: n.verifier, selfRecord: n.selfRecord, timeout: n.cfg.DialTimeout,
		isMember: n.gate.isMember, dial: n.conns.dialAnyPath, awaitConn: n.traversal.AwaitConn, do: n.Do,
		serving: make(chan struct{}, maxReverseDials),
	}
}

// restore loads the state saved by the previous run, creates the bootstrapper, and signs the first
// record of this run.
func (n *Node) restore(certificate *wire.SignedRecord) (err error) {
	if n.cfg.Generation == 0 {
		if n.cfg.Generation, err = n.saved.NextGeneration(n.jobs.Context(), time.Now(), 0); err != nil {
			return err
		}
	}
	neighbors, err := n.saved.LoadNeighbors(n.jobs.Context(), n.verifier)
	if err != nil {
		logger.Warnw("cannot load the saved neighbors", "error", err)
	}
	n.neighbors.ofLastRun = neighbors
	former := n.loadSurroundings()
	n.bootstrap = bootstrap.New(bootstrapNode{n}, n.jobs, bootstrap.Config{
		Self: n.host.ID(), Source: n.cfg.Seeds, Saved: neighbors, HasSecret: n.gate.Secrets.Required(),
		Resume:      n.cfg.Resume,
		FormerAddrs: former.Addrs, Private: n.gate.isPrivate(),
	})
	n.conns.dials.search, n.gate.seeds = n.bootstrap.Find, n.bootstrap
	var anchor []byte
	n.lease, anchor = records.NewLease()
	n.selfRecord = records.NewSelf(n.key, &wire.NodeRecord{
		Network: n.cfg.Network, Peer: []byte(n.host.ID()), Generation: n.cfg.Generation, Zone: n.cfg.Zone, Lease: anchor,
		Client: n.cfg.Mode == nat.Client, Guests: n.cfg.Guests, Admission: certificate,
		Proofs: n.gate.Secrets.Proofs(n.host.ID()), Interim: n.cfg.Mode == nat.Auto && former.Client && len(former.Peers) > 0,
	})
	_, err = n.selfRecord.SetAddrs(n.traversal.Addrs())
	return err
}

// randomSource returns the state machine's source of random numbers. It is deterministic unless
// fixed is 0.
func randomSource(fixed uint64) rand.Source {
	var s [32]byte
	if fixed != 0 {
		binary.BigEndian.PutUint64(s[:], fixed)
	} else {
		crand.Read(s[:]) // never fails
	}
	return rand.NewChaCha8(s)
}

// watchHost handles events of the libp2p host. Every 17 hours, when half of the lease's tokens are
// used, it also renews the lease and checks whether the certificate is about to expire.
func (n *Node) watchHost() {
	renew := time.NewTicker(lease.Length * lease.Period / 2)
	defer renew.Stop()
	n.gate.Certificates.WarnIfExpiring()
	for {
		select {
		case <-renew.C:
			if chain, err := n.selfRecord.RenewLease(); signed(err) {
				n.announce(chain)
			}
			n.gate.Certificates.WarnIfExpiring()
		case ev := <-n.events.Out():
			switch ev := ev.(type) {
			case event.EvtLocalAddressesUpdated:
				n.traversal.HostAddrsChanged()
				n.updateAddrs()
			case event.EvtLocalReachabilityChanged:
				n.traversal.HostReachabilityChanged(ev.Reachability)
			case event.EvtPeerIdentificationCompleted:
				n.conflicts.identified(ev.Peer, ev.Protocols)
				n.traversal.Identified(ev)
				n.greetRelay(ev.Peer)
			case event.EvtPeerConnectednessChanged:
				if ev.Connectedness == network.Connected {
					n.conns.dials.connected(records.IDOf(ev.Peer), n.conns.hasInboundConn(ev.Peer))
				} else {
					n.mailbox.Put(disconnectedTask{ev.Peer})
				}
			}
		case <-n.jobs.Done():
			return
		}
	}
}

// SetAttributes sets the attributes that this node advertises to its neighbors. pairs holds
// alternating names and values.
func (n *Node) SetAttributes(pairs []string) { n.post(&env.Attributes{Pairs: pairs}) }

// ID returns the node's identifier.
func (n *Node) ID() idspace.ID { return n.self }

// Peer returns the host's peer ID.
func (n *Node) Peer() peer.ID { return n.host.ID() }

// Addrs returns the addresses in this node's record, the most useful first.
func (n *Node) Addrs() []multiaddr.Multiaddr { return n.traversal.Addrs() }

// Record returns this node's current signed record.
func (n *Node) Record() *wire.SignedRecord { return n.selfRecord.Signed() }

// Inspect runs f on the event loop and waits for it to return. It must not be called from the loop.
func (n *Node) Inspect(f func(*node.Node)) {
	n.loop.inspect(func(*loop) { f(n.core) })
}

// Close detaches the node from its host and waits for its goroutines. Pending calls return
// ErrClosed, and the contexts of handlers are canceled. Queued messages are still written, for at
// most half a second. Close is idempotent, but must not be called from a handler or from
// Config.Observe.
func (n *Node) Close() error {
	first := n.jobs.Cancel()
	if first {
		n.host.RemoveStreamHandler(n.linkProtocol)
		n.RefuseStreams()
		n.events.Close()
	}
	n.jobs.Stop()
	if first {
		n.SaveNeighbors()
	}
	n.subscribers.close()
	return nil
}

// flushInterval is how often Flush checks for unacknowledged envelopes.
const flushInterval = 10 * time.Millisecond

// Flush waits until the next hops have acknowledged all envelopes and the inbound message streams
// have drained, or until ctx is done.
func (n *Node) Flush(ctx context.Context) {
	for {
		pending := n.messageStreams.inboundCount()
		n.Inspect(func(core *node.Node) { pending += core.Pending() })
		if pending == 0 || !job.Sleep(ctx, flushInterval) {
			return
		}
	}
}
