package p2p

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// natOverlay implements nat.Overlay.
type natOverlay struct{ *parts }

func (n *natOverlay) IsMember(p peer.ID) bool { return n.gate.isMember(p) }

func (n *natOverlay) IsClient(p peer.ID) bool {
	if p == n.host.ID() {
		return n.selfRecord.IsClient() || n.selfRecord.IsInterim()
	}
	return n.book.Record(records.IDOf(p)).NeedsRouters()
}

func (n *natOverlay) AddrsOf(p peer.ID) []multiaddr.Multiaddr { return n.book.Addrs(records.IDOf(p)) }

func (n *natOverlay) Responds(c network.Conn, within time.Duration) bool {
	return n.conns.responds(c, within)
}

func (n *natOverlay) CloseIfDead(c network.Conn, within time.Duration) {
	n.conns.closeIfDead(c, within)
}

func (n *natOverlay) AddrsChanged() { n.record.updateAddrs() }

// SendRecord renews the links, because only a hello carries the record. QUIC keeps a link open when
// this host moves, so the peer would not learn where to dial it.
func (n *natOverlay) SendRecord() { n.mailbox.Put(renewTask{}) }

func (n *natOverlay) ReachabilityChanged(r network.Reachability) { n.Recovery.ReachabilityChanged(r) }

// RoutersOf returns the packed IDs of the routers of a client, if its record is known.
func (n *Node) RoutersOf(id idspace.ID) []byte { return n.book.Record(id).GetRouters() }

// greetRelay sends a hello to a newly connected router of some client. The host may have dialed it
// as a relay, for this node or for another protocol, and a relay serves only the members it knows.
func (n *Node) greetRelay(p peer.ID) {
	if n.book.IsRouter(records.IDOf(p)) && n.cfg.allows(p) {
		n.mailbox.Put(greetTask{p})
	}
}

type greetTask struct{ peer peer.ID }

func (t greetTask) run(l *loop) { l.greet(t.peer) }

// dialAnyPath opens a connection to p, directly or through one of its relays.
func (cn *connector) dialAnyPath(ctx context.Context, p peer.ID) error {
	id := records.IDOf(p)
	if !cn.cfg.allows(p) {
		return fmt.Errorf("dialing %s: %w", id.Short(), errNotAllowed)
	}
	cn.host.AddAddrs(p, cn.book.Addrs(id), peerstore.TempAddrTTL)
	relayed := slices.DeleteFunc(cn.host.AddrsOf(p), func(a multiaddr.Multiaddr) bool { return !addrs.IsRelayed(a) })
	for _, a := range relayed {
		// libp2p would try a relay's addresses one after the other, with a timeout for each.
		through, _ := multiaddr.SplitFunc(a, func(c multiaddr.Component) bool { return c.Code() == multiaddr.P_CIRCUIT })
		if transport, relay := peer.SplitAddr(through); relay != "" && len(transport) > 0 {
			cn.host.AddAddrs(relay, []multiaddr.Multiaddr{transport}, peerstore.TempAddrTTL)
		}
	}
	if len(relayed) > 0 {
		cn.clearDialBackoff(p) // A relay that lacked the reservation a moment ago may have it now.
	}
	err := cn.dials.do(ctx, id, env.Awaited, func(ctx context.Context) (network.Conn, error) {
		return cn.host.Dial(network.WithDialPeerTimeout(ctx, cn.cfg.DialTimeout), p)
	})
	if err != nil {
		return fmt.Errorf("dialing %s: %w", id.Short(), err)
	}
	return nil
}
