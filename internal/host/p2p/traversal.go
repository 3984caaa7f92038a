package p2p

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/multiformats/go-multiaddr"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// natOverlay adapts a Node to nat.Overlay.
type natOverlay struct{ *Node }

func (n natOverlay) IsMember(p peer.ID) bool { return n.isMember(p) }

func (n natOverlay) IsClient(p peer.ID) bool {
	if p == n.host.ID() {
		return n.Node.IsClient() || n.selfRecord.IsInterim()
	}
	return n.book.Record(records.IDOf(p)).NeedsRouters()
}

func (n natOverlay) AddrsOf(p peer.ID) []multiaddr.Multiaddr { return n.book.Addrs(records.IDOf(p)) }

func (n natOverlay) Responds(c network.Conn, within time.Duration) bool {
	return n.conns.probeConn(c, within) != probeTimedOut && !c.IsClosed()
}

func (n natOverlay) CloseIfDead(c network.Conn, within time.Duration) { n.conns.closeIfDead(c, within) }

func (n natOverlay) AddrsChanged() { n.updateAddrs() }

// SendRecord renews the links, because only a hello carries the record. QUIC keeps a link open when
// this host moves, so the peer would not learn where to dial it.
func (n natOverlay) SendRecord() { n.loop.inspect((*loop).renewLinks) }

func (n natOverlay) ReachabilityChanged(r network.Reachability) { n.nat.ReachabilityChanged(r) }

// updateAddrs puts the current addresses into this node's record.
func (n *Node) updateAddrs() {
	n.addrsMu.Lock()
	defer n.addrsMu.Unlock()
	former, _ := n.Record().Node() // This node has encoded it.
	current := n.traversal.Addrs()
	if changed, err := n.selfRecord.SetAddrs(current); signed(err) && changed {
		n.announce(nil)
		n.watchFormerAddrs(records.AddrsOf(former), current)
		n.neighbors.changed.Notify()
	}
}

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

// reverseApp is the reserved application with which a node asks another to dial it
// (docs/protocol/extensions.md §8.3).
const reverseApp = "/tapestry/reverse"

const (
	// reverseDelay is how long a node dials before it also asks the peer to dial it.
	reverseDelay = time.Second
	// maxReverseDials is the number of such requests that a node serves at a time.
	maxReverseDials = 16
)

// connectForStream opens a connection on which a direct stream can run. It may be relayed, but only
// if hole punching has had its time.
func (n *Node) connectForStream(ctx context.Context, p peer.ID) error {
	if n.host.Network().Connectedness(p) == network.Limited {
		n.traversal.CloseWornConns(p)
	}
	if len(n.host.Network().ConnsToPeer(p)) == 0 {
		n.counts.bodyDials.Add(1)
		if err := n.dialOrReverse(ctx, p); err != nil {
			return err
		}
	}
	if n.host.Network().Connectedness(p) == network.Limited {
		if n.conns.dials.affords(records.IDOf(p)) { // It may be dialable too.
			n.jobs.Go(func() { _ = n.conns.dialPeer(n.jobs.Context(), p, env.Optional) })
		}
		n.traversal.AwaitPunch(ctx, p)
	}
	return nil
}

// dialOrReverse dials p. If either node is a client, it soon also asks p through the overlay to
// dial this node. That works if p has no relay, or has no IP version in common with this host.
func (n *Node) dialOrReverse(ctx context.Context, p peer.ID) error {
	id := records.IDOf(p)
	if !n.IsClient() && !n.book.Record(id).GetClient() {
		return n.conns.dialAnyPath(ctx, p)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	dialFailed, reversed := make(chan struct{}), make(chan bool, 1)
	if !n.jobs.Go(func() {
		select {
		case <-dialFailed:
		case <-time.After(reverseDelay):
		case <-ctx.Done():
		}
		ok := n.requestDial(ctx, p)
		if reversed <- ok; ok {
			cancel()
		}
	}) {
		return ErrClosed
	}
	err := n.conns.dialAnyPath(ctx, p)
	close(dialFailed)
	if err == nil || <-reversed {
		return nil
	}
	if client := n.book.Record(id); client.GetClient() && !slices.ContainsFunc(n.book.Addrs(id), addrs.IsRelayed) {
		return fmt.Errorf("it is behind a NAT and has no relay; it or its routers may run an older version: %w", err)
	}
	return err
}

// requestDial asks p to dial this node, and reports whether a connection has resulted.
func (n *Node) requestDial(ctx context.Context, p peer.ID) bool {
	record, err := proto.Marshal(n.Record())
	if err != nil || ctx.Err() != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, n.cfg.DialTimeout)
	defer cancel()
	id := records.IDOf(p)
	out, err := n.Do(ctx, func(call env.Call, deadline mono.Time) env.Local {
		return &env.SendRequest{Call: call, Deadline: deadline, Key: id, Exact: true, Routers: n.RoutersOf(id), App: reverseApp, Payload: record}
	})
	return err == nil && out.Status == env.OK && out.Error == "" && n.traversal.AwaitConn(ctx, p)
}

// handleReverse dials the member whose signed record is the payload.
func (n *Node) handleReverse(ctx context.Context, in Inbound) ([]byte, error) {
	select {
	case n.reverseDials <- struct{}{}:
		defer func() { <-n.reverseDials }()
	default:
		return nil, errors.New("too many dials")
	}
	signed := new(wire.SignedRecord)
	if err := proto.Unmarshal(in.Payload, signed); err != nil || signed.Size() > wire.MaxRecord {
		return nil, errors.New("malformed record")
	}
	record, err := signed.Node()
	if err == nil {
		err = n.verifier.Verify(ctx, signed, nil)
	}
	if err != nil || record.ID() != in.From || !n.isMember(peer.ID(record.Peer)) {
		return nil, errors.New("the record is not that of the sending member")
	}
	if n.conns.dialAnyPath(ctx, peer.ID(record.Peer)) != nil {
		return nil, errors.New("the dial has failed") // The cause would let the sender scan ports.
	}
	return nil, nil
}

// dialAnyPath opens a connection to p, directly or through one of its relays.
func (cn *connector) dialAnyPath(ctx context.Context, p peer.ID) error {
	id, store := records.IDOf(p), cn.host.Peerstore()
	if !cn.cfg.allows(p) {
		return fmt.Errorf("dialing %s: %w", id.Short(), errNotAllowed)
	}
	store.AddAddrs(p, cn.book.Addrs(id), peerstore.TempAddrTTL)
	relayed := slices.DeleteFunc(store.Addrs(p), func(a multiaddr.Multiaddr) bool { return !addrs.IsRelayed(a) })
	for _, a := range relayed {
		// libp2p would try a relay's addresses one after the other, with a timeout for each.
		through, _ := multiaddr.SplitFunc(a, func(c multiaddr.Component) bool { return c.Code() == multiaddr.P_CIRCUIT })
		if transport, relay := peer.SplitAddr(through); relay != "" && len(transport) > 0 {
			store.AddAddr(relay, transport, peerstore.TempAddrTTL)
		}
	}
	if len(relayed) > 0 {
		cn.clearDialBackoff(p) // A relay that lacked the reservation a moment ago may have it now.
	}
	err := cn.dials.do(ctx, id, env.Awaited, func(ctx context.Context) (network.Conn, error) {
		cn.clearHostBackoff(p)
		return cn.host.Network().DialPeer(network.WithDialPeerTimeout(ctx, cn.cfg.DialTimeout), p)
	})
	if err != nil {
		return fmt.Errorf("dialing %s: %w", id.Short(), err)
	}
	return nil
}
