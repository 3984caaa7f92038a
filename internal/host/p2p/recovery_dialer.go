package p2p

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// recoveryDialer implements rejoin.Dialer.
type recoveryDialer struct {
	conns   *connector
	mailbox *mailbox.Mailbox[task]
}

func (d recoveryDialer) Open(ctx context.Context, p peer.ID) error {
	wasConnected := d.conns.isConnected(p)
	err := d.conns.dialPeer(ctx, p, env.Awaited)
	if err == nil && !wasConnected {
		d.mailbox.Put(dialedTask{records.IDOf(p)})
	}
	return err
}

func (d recoveryDialer) Ping(p peer.ID) bool {
	return d.conns.mayDial(p) && slices.ContainsFunc(d.conns.host.Network().ConnsToPeer(p), func(c network.Conn) bool {
		return !c.Stat().Limited && d.conns.probeConn(c, 2*probeTimeout) == probeInconclusive && !c.IsClosed()
	})
}

// CloseDead spares connections with other streams than links, which may yet recover from an outage.
func (d recoveryDialer) CloseDead(p peer.ID) {
	for _, c := range d.conns.host.Network().ConnsToPeer(p) {
		if !c.Stat().Limited && d.conns.carriesOnlyLinks(c) {
			d.conns.closeIfDead(c, probeTimeout)
		}
	}
}

func (d recoveryDialer) Search(s dial.Search, search func(context.Context) (int, bool)) {
	d.conns.dials.search(s, search)
}

func (d recoveryDialer) PeerAt(ctx context.Context, a multiaddr.Multiaddr) (peer.ID, error) {
	return d.conns.peerAt(ctx, a)
}

func (d recoveryDialer) ShortTimeout() (timeout time.Duration) {
	d.conns.dials.update(func(s *dial.Scheduler, _ mono.Time) { timeout = s.ShortTimeout() })
	return timeout
}

func (d recoveryDialer) CanDial(a multiaddr.Multiaddr) bool { return d.conns.transportFor(a) != nil }

func (d recoveryDialer) ClearBackoff(p peer.ID) { d.conns.clearDialBackoff(p) }

func (d recoveryDialer) SetLosses(l dial.Losses) {
	d.conns.dials.update(func(s *dial.Scheduler, now mono.Time) { s.SetLosses(now, l) })
}

// nobody is a well-formed peer ID that no host has.
const nobody peer.ID = "\x00\x06nobody"

// peerAt returns the peer ID of the host at an IP address. libp2p cannot dial without a peer ID,
// but a handshake that expects the wrong one fails with an error that names the right one. The dial
// that follows then authenticates it.
func (cn *connector) peerAt(ctx context.Context, a multiaddr.Multiaddr) (peer.ID, error) {
	t := cn.transportFor(a)
	if t == nil {
		return "", fmt.Errorf("the host has no transport for %v", a)
	}
	c, err := t.Dial(ctx, a, nobody)
	if err == nil {
		c.Close()
		return "", errors.New("the transport does not authenticate its peers")
	}
	if mismatch, ok := errors.AsType[sec.ErrPeerIDMismatch](err); ok {
		return mismatch.Actual, nil
	}
	return "", err
}

// transportFor returns the host's transport that can dial a, or nil.
func (cn *connector) transportFor(a multiaddr.Multiaddr) transport.Transport {
	if s, ok := cn.host.Network().(*swarm.Swarm); ok {
		return s.TransportForDialing(a)
	}
	return nil
}
