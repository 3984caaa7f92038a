package p2p

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	logging "github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/p2p/msgstream"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rejoin"
	"github.com/tapestry-dolr/tapestry/internal/p2p/stall"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

var logger = logging.Logger("tapestry/net")

// ErrClosed is returned by calls on a closed node, and by calls that were pending when it closed.
var ErrClosed = rejoin.ErrClosed

// Node runs one overlay node on a libp2p host. Its exported methods, and those of its parts, are
// safe for concurrent use, but must not be called from the event loop.
type Node struct {
	parts

	Apps           *Apps
	MessageStreams *MessageStreams
	SavedNeighbors *rejoin.SavedNeighbors
	StreamDialer   *StreamDialer
	StreamServer   *StreamServer
	Subscribers    *Subscribers

	key          crypto.PrivKey
	self         idspace.ID
	linkProtocol protocol.ID
	core         node.View // nil if a test runs a fake state machine
	clock        clock
	keys         atomic.Pointer[Keys]

	// Records.
	saved  *records.Store
	sealer *records.Sealer
	lease  *lease.Chain // the lease of the node's initial record
	rival  rival

	// Connections.
	streams   *linkStreams
	relays    *relayFinder
	stalls    *stall.Monitor
	trimmedBy atomic.Pointer[trimmer] // a client's last router, until it has one again

	// The fields of loop belong to the loop's goroutine. Other goroutines must use loop.inspect.
	loop        *loop
	afterLoop   sync.Mutex // guards loop after its goroutine has exited
	events      event.Subscription
	detach      func()             // see nodehost.Host.Attach
	flushEvents chan chan struct{} // asks watchHost to handle the queued events; see Settle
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
				n.record.announce(chain)
			}
			n.gate.Certificates.WarnIfExpiring()
		case ev := <-n.events.Out():
			n.onHostEvent(ev)
		case handled := <-n.flushEvents:
			for range len(n.events.Out()) {
				n.onHostEvent(<-n.events.Out())
			}
			close(handled)
		case <-n.jobs.Done():
			return
		}
	}
}

func (n *Node) onHostEvent(ev any) {
	switch ev := ev.(type) {
	case event.EvtLocalAddressesUpdated:
		n.traversal.HostAddrsChanged()
		n.record.updateAddrs()
	case event.EvtLocalReachabilityChanged:
		n.traversal.HostReachabilityChanged(ev.Reachability)
	case event.EvtPeerIdentificationCompleted:
		n.conflicts.identified(ev.Peer, ev.Protocols)
		n.traversal.Identified(ev)
		n.greetRelay(ev.Peer)
		if ev.Conn != nil {
			n.Recovery.Identified(ev.Conn)
		}
	case event.EvtPeerConnectednessChanged:
		if ev.Connectedness == network.Connected {
			n.conns.dials.connected(records.IDOf(ev.Peer), n.conns.hasInboundConn(ev.Peer))
		} else {
			n.mailbox.Put(disconnectedTask{ev.Peer})
			n.Recovery.Disconnected(ev.Peer)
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

// ObservedNetwork returns the IP network in which this client's routers see it, or the zero Prefix.
func (n *Node) ObservedNetwork() netip.Prefix { return n.traversal.ObservedNetwork() }

// neighborhood returns the neighbors to save. Those of an outage would displace the routers.
func (n *Node) neighborhood() (neighbors []*wire.SignedRecord) {
	if n.core == nil || n.CutOff() {
		return nil
	}
	n.Inspect(func(core node.View) { neighbors = core.Neighborhood(records.MaxSavedNeighbors) })
	return slices.DeleteFunc(neighbors, func(signed *wire.SignedRecord) bool {
		r, _ := signed.Node()
		return r.GetInterim()
	})
}

// PeerInfo returns a node's peer ID and latest record from the address book. Each is zero if
// unknown.
func (n *Node) PeerInfo(id idspace.ID) (peer.ID, *wire.NodeRecord) {
	p, _ := n.book.Peer(id)
	return p, n.book.Record(id)
}

// Inspect runs f on the event loop and waits for it to return. It must not be called from the loop.
func (n *Node) Inspect(f func(node.View)) {
	n.loop.inspect(func(*loop) { f(n.core) })
}

// publishes reports whether this node publishes an object.
func (n *Node) publishes(k pointers.Key) (yes bool) {
	n.Inspect(func(core node.View) { yes = core.Publishes(k) })
	return yes
}

// acceptPublished accepts the messages to objects that this node publishes. Asking the core costs
// one visit to the loop per batch, and ensures that no message is accepted after a withdrawal.
func (n *Node) acceptPublished(batch []msgstream.Message, accepted []bool) {
	n.Inspect(func(core node.View) {
		for i, m := range batch {
			accepted[i] = core.Publishes(pointers.Key{GUID: m.GUID, App: m.App})
		}
	})
}

// Close detaches the node from its host and waits for its goroutines. Pending calls return
// ErrClosed, and the contexts of handlers are canceled. Queued messages are still written, for at
// most half a second. Close is idempotent, but must not be called from a handler or from
// Config.Observe.
func (n *Node) Close() error {
	first := n.jobs.Cancel()
	if first {
		n.host.RemoveStreamHandler(n.linkProtocol)
		n.StreamServer.Refuse()
		n.events.Close()
	}
	n.jobs.Stop()
	if first {
		n.detach()
		n.SavedNeighbors.Save()
	}
	n.Subscribers.close()
	return nil
}

// flushInterval is how often Flush checks for unacknowledged envelopes.
const flushInterval = 10 * time.Millisecond

// Flush waits until the next hops have acknowledged all envelopes and the inbound message streams
// have drained, or until ctx is done.
func (n *Node) Flush(ctx context.Context) {
	for {
		pending := n.MessageStreams.inboundCount()
		n.Inspect(func(core node.View) { pending += core.Pending() })
		if pending == 0 || !job.Sleep(ctx, flushInterval) {
			return
		}
	}
}
