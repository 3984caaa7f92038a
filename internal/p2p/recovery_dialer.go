package p2p

import (
	"context"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// recoveryDialer implements rejoin.Dialer.
type recoveryDialer struct{ *parts }

func (d recoveryDialer) Open(ctx context.Context, p peer.ID) error {
	wasConnected := d.conns.isConnected(p)
	err := d.conns.dialPeer(ctx, p, env.Awaited)
	if err == nil && !wasConnected {
		d.mailbox.Put(dialedTask{records.IDOf(p)})
	}
	return err
}

func (d recoveryDialer) Ping(p peer.ID) bool {
	return d.conns.mayDial(p) && slices.ContainsFunc(d.host.ConnsToPeer(p), func(c network.Conn) bool {
		return !c.Stat().Limited && d.conns.probeConn(c, 2*probeTimeout) == probeInconclusive && !c.IsClosed()
	})
}

// CloseDead spares connections with other streams than links, which may yet recover from an outage.
func (d recoveryDialer) CloseDead(p peer.ID) {
	for _, c := range d.host.ConnsToPeer(p) {
		if !c.Stat().Limited && d.conns.carriesOnlyLinks(c) {
			d.conns.closeIfDead(c, probeTimeout)
		}
	}
}

func (d recoveryDialer) Search(s dial.Search, search func(context.Context) (int, bool)) {
	d.conns.dials.search(s, search)
}

func (d recoveryDialer) PeerAt(ctx context.Context, want peer.ID, a multiaddr.Multiaddr) (peer.ID, error) {
	if want != "" && !d.conns.mayDial(want) { // The host might connect to it.
		want = ""
	}
	return d.host.Probe(ctx, want, a)
}

func (d recoveryDialer) CanDial(a multiaddr.Multiaddr) bool { return d.host.HasTransport(a) }

func (d recoveryDialer) ShortTimeout() (timeout time.Duration) {
	d.conns.dials.update(func(s *dial.Scheduler, _ mono.Time) { timeout = s.ShortTimeout() })
	return timeout
}

func (d recoveryDialer) ClearBackoff(p peer.ID) { d.conns.clearDialBackoff(p) }

func (d recoveryDialer) SetLosses(l dial.Losses) {
	d.conns.dials.update(func(s *dial.Scheduler, now mono.Time) { s.SetLosses(now, l) })
}
