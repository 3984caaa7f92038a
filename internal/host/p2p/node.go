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
	"time"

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
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// ErrClosed is returned by calls on a closed node, and by calls that were under way when it
// closed.
var ErrClosed = errors.New("node is closed")

// Node runs one overlay node on a libp2p host. Its exported methods may be called from any
// goroutine but the loop.
type Node struct {
	cfg          Config
	host         host.Host
	key          crypto.PrivKey
	self         idspace.ID
	linkProtocol protocol.ID // protocol ID of links
	bodyProtocol protocol.ID // protocol ID of direct streams
	core         *node.Node  // nil if a test runs another machine

	clock        clock
	lifetime     *lifetime
	mailbox      *mailbox
	book         *addressBook
	certificates *certificates
	verifier     *verifier
	selfRecord   *selfRecord
	lease        *lease.Chain // tokens of the record that the node starts with
	senders      *senders
	seeds        *seeds
	saved        *savedState
	apps         *apps
	calls        *calls
	counts       *counts
	subscribers  *subscribers
	dialSlots    chan struct{} // holds a token per dial under way
	modeSwitch   *modeSwitch

	conflicts *conflicts

	// loop
	// Only the loop's goroutine uses the fields of loop. Others call its method inspect.
	loop      *loop
	afterLoop sync.Mutex // guards loop after its goroutine has ended
	events    event.Subscription
}

// BodyProtocol is the ID of the protocol of direct streams.
func BodyProtocol(network string) protocol.ID {
	return protocol.ID("/tapestry/" + network + "/stream/1.0.0")
}

// New attaches a node to h and starts it. It joins no overlay yet. Everything that it starts
// ends with Close. The caller closes the host, after the node.
func New(h host.Host, cfg Config) (*Node, error) {
	return build(h, cfg, func(n *Node) (machine, error) {
		c := n.cfg.Node
		c.Self, c.Network, c.Generation = n.self, n.cfg.Network, n.cfg.Generation
		c.Record, c.Lease, c.Forward, c.Group = n.selfRecord.current(), n.lease, n.apps.forward, n.group
		c.Messages.Stops = n.apps.stops
		if c.Messages.Inbound == 0 {
			c.Messages.Inbound = n.cfg.Handlers // the machine shares them among neighbors
		}
		core, err := node.New(c)
		// The core has these objects now. There may be millions, so keep no second list.
		n.core, n.cfg.Node.Publish.FromLastRun = core, nil
		if cfg.Tamper != nil && err == nil {
			return &tampered{core, cfg.Tamper, n.self}, nil
		}
		return core, err
	})
}

// build makes a node that runs the machine that newMachine returns.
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
	n.lifetime.start(n.loop.run)
	n.lifetime.start(n.watchHost)
	n.lifetime.start(n.watchOverlay)
	n.lifetime.start(n.followReachability)
	h.SetStreamHandler(n.linkProtocol, n.accept)
	h.SetStreamHandler(n.bodyProtocol, n.acceptBody)
	n.warnLowHighWater()
	return n, nil
}

// prepare makes everything but the machine and the goroutines.
func prepare(h host.Host, cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	if slices.Contains(h.Mux().Protocols(), Protocol(cfg.Network)) {
		return nil, fmt.Errorf("the host carries a node of network %q already", cfg.Network)
	}
	key := h.Peerstore().PrivKey(h.ID())
	if key == nil {
		return nil, errors.New("the host has no private key")
	}
	if err := checkKey(key.GetPublic()); err != nil {
		return nil, err
	}
	b, err := newAddressBook(idOf(h.ID()), cfg.Book)
	if err != nil {
		return nil, err
	}
	certificates, own, err := newCertificates(cfg, h.ID())
	if err != nil {
		return nil, err
	}
	v, err := newVerifier(cfg.Network, cfg.Verified, b)
	if err != nil {
		return nil, err
	}
	v.certificates = certificates
	n := &Node{
		cfg: cfg, host: h, key: key, self: idOf(h.ID()),
		linkProtocol: Protocol(cfg.Network), bodyProtocol: BodyProtocol(cfg.Network),
		clock: newClock(), lifetime: newLifetime(), book: b, verifier: v, certificates: certificates,
		seeds: newSeeds(cfg.Seeds), saved: newSavedState(cfg.Store, cfg.Network, idOf(h.ID())),
		apps: newApps(cfg), calls: newCalls(), counts: newCounts(), subscribers: newSubscribers(),
		dialSlots: make(chan struct{}, cfg.Dials), conflicts: newConflicts(),
	}
	n.modeSwitch = newModeSwitch(n.lifetime)
	n.mailbox = newMailbox(cfg.Mailbox, n.lifetime.done())
	n.senders = newSenders(&n.cfg, n.mailbox.frames)
	return n, n.restore(own)
}

// restore loads what a former run has saved, and signs the first record of this run, with this
// node's certificate.
func (n *Node) restore(certificate *wire.SignedRecord) (err error) {
	if n.cfg.Generation == 0 {
		if n.cfg.Generation, err = n.saved.newGeneration(n.lifetime.ctx, time.Now(), 0); err != nil {
			return err
		}
	}
	if err := n.loadNeighbors(n.lifetime.ctx); err != nil {
		logger.Warnw("the saved neighbors cannot be read", "error", err)
	}
	n.lease = newLease()
	n.selfRecord = newSelfRecord(n.key, &wire.NodeRecord{
		Network: n.cfg.Network, Peer: []byte(n.host.ID()), Generation: n.cfg.Generation, Zone: n.cfg.Zone, Lease: anchorOf(n.lease),
		Client: n.cfg.Mode == Client, Guests: n.cfg.Guests, Admission: certificate,
	})
	_, err = n.selfRecord.setAddrs(n.host.Addrs())
	return err
}

// newLease makes a chain of lease tokens from a random secret.
func newLease() *lease.Chain {
	var secret [32]byte
	crand.Read(secret[:]) // never fails
	var words [4]uint64
	for i := range words {
		words[i] = binary.BigEndian.Uint64(secret[8*i:])
	}
	return lease.New(words)
}

// randomSource returns the source of the machines' random numbers. With a seed other than 0 they
// are the same in each run.
func randomSource(fixed uint64) rand.Source {
	var s [32]byte
	if fixed != 0 {
		binary.BigEndian.PutUint64(s[:], fixed)
	} else {
		crand.Read(s[:]) // never fails
	}
	return rand.NewChaCha8(s)
}

// watchHost passes events of the host on to the loop. In time, every 17 hours, it renews the lease,
// and warns if the certificate soon runs out.
func (n *Node) watchHost() {
	renew := time.NewTicker(lease.Length * lease.Period / 2)
	defer renew.Stop()
	n.warnCertificate()
	for {
		select {
		case <-renew.C:
			n.renewLease()
			n.warnCertificate()
		case ev := <-n.events.Out():
			switch ev := ev.(type) {
			case event.EvtLocalAddressesUpdated:
				n.addrsChanged()
			case event.EvtLocalReachabilityChanged:
				n.reachabilityChanged(ev.Reachability)
			case event.EvtPeerIdentificationCompleted:
				n.identified(ev.Peer, ev.Protocols)
			case event.EvtPeerConnectednessChanged:
				if ev.Connectedness != network.Connected {
					n.mailbox.put(disconnectedTask{ev.Peer})
				}
			}
		case <-n.lifetime.done():
			return
		}
	}
}

// addrsChanged signs this node's record anew if the host's addresses have changed.
func (n *Node) addrsChanged() {
	changed, err := n.selfRecord.setAddrs(n.host.Addrs())
	if err != nil {
		logger.Errorw("own record cannot be signed", "error", err)
	} else if changed {
		n.mailbox.post(&env.SelfChanged{Record: n.selfRecord.current()})
	}
}

// renewLease begins another lease, long before the present one has no tokens left.
func (n *Node) renewLease() {
	next := newLease()
	if n.changeRecord(func(r *wire.NodeRecord) { r.Lease = anchorOf(next) }) {
		n.mailbox.post(&env.SelfChanged{Record: n.selfRecord.current(), Lease: next})
	}
}

// SetAttributes changes what this node tells neighbors about itself: names and values by turns.
func (n *Node) SetAttributes(pairs []string) { n.mailbox.post(&env.Attributes{Pairs: pairs}) }

// changeRecord changes and signs this node's own record. It returns false if that fails, and
// logs why.
func (n *Node) changeRecord(alter func(r *wire.NodeRecord)) bool {
	err := n.selfRecord.change(alter)
	if err != nil {
		logger.Errorw("own record cannot be signed", "error", err)
	}
	return err == nil
}

// ID is the node's identifier.
func (n *Node) ID() idspace.ID { return n.self }

// Peer is the host's peer ID.
func (n *Node) Peer() peer.ID { return n.host.ID() }

// Addrs are the host's addresses at present.
func (n *Node) Addrs() []multiaddr.Multiaddr { return n.host.Addrs() }

// Record is this node's own record at present.
func (n *Node) Record() *wire.SignedRecord { return n.selfRecord.current() }

// Inspect runs look on the loop and waits for it. It must not be called from the loop.
func (n *Node) Inspect(look func(*node.Node)) {
	n.loop.inspect(func(*loop) { look(n.core) })
}

// Close takes the node off its host and waits for all its goroutines. Calls under way end with
// ErrClosed. The contexts of handlers are canceled. Messages that were sent before are still
// written, for half a second at most. Close may be called several times, but not from a handler
// or from Config.Observe.
func (n *Node) Close() error {
	first := n.lifetime.beginClose()
	if first {
		n.host.RemoveStreamHandler(n.linkProtocol)
		n.host.RemoveStreamHandler(n.bodyProtocol)
		n.events.Close()
	}
	n.lifetime.wg.Wait()
	if first {
		n.Remember()
	}
	n.subscribers.close()
	return nil
}

// withTimeout returns ctx with Config.Timeout as its deadline if it has none.
func (n *Node) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, n.cfg.Timeout)
}
