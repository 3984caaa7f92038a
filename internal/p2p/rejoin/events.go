package rejoin

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// Ready reports that the core has joined.
func (d *Driver) Ready() { d.report((*recovery.Machine).OnReady) }

// LinkUsed reports that the link to a node has come into use, or has gone out of use.
func (d *Driver) LinkUsed(id idspace.ID, used bool) {
	d.report(func(m *recovery.Machine, _ mono.Time) {
		d.peers.neighbors = slices.DeleteFunc(d.peers.neighbors, func(o idspace.ID) bool { return o == id })
		if used {
			d.peers.neighbors = append(d.peers.neighbors, id)
		}
		m.OnNeighbors(d.peers.count())
	})
}

// NeighborJoined reports a new neighbor, or a new record of one.
func (d *Driver) NeighborJoined(id idspace.ID) {
	d.cfg.Saved.changed.Notify()
	d.report(func(m *recovery.Machine, _ mono.Time) {
		d.peers.met, d.peers.lastLost = true, false
		m.OnNeighbors(d.peers.count())
		m.OnNeighborJoined(id, func() []recovery.Address { return addressesOf(d.cfg.Book.Addrs(id)) })
	})
}

// NeighborGone reports that a neighbor has failed, or has stopped on purpose.
func (d *Driver) NeighborGone(id idspace.ID, failed bool) {
	if d.cfg.Book.Record(id).NeedsRouters() { // A client cannot be dialed, and comes back by itself.
		return
	}
	d.cfg.Surroundings.stale.Notify()
	loss := recovery.Loss{ID: id, Failed: failed, Address: d.lastAddress(id)}
	lru.DeleteFunc(d.lastAddrs, func(id idspace.ID, _ multiaddr.Multiaddr) bool { return !d.cfg.Book.Contains(id) })
	d.report(func(m *recovery.Machine, now mono.Time) {
		d.peers.lastLost = failed
		m.OnNeighborLost(now, loss)
	})
}

// lastAddress returns the address of a node's last connection. If the node has dialed from another
// port, it returns the address at which the node listens there.
func (d *Driver) lastAddress(id idspace.ID) string {
	last, _ := d.lastAddrs.Get(id)
	known := d.cfg.Book.Addrs(id)
	i := slices.IndexFunc(known, func(a multiaddr.Multiaddr) bool { return addrs.IP(a) == addrs.IP(last) })
	if last == nil || i < 0 || multiaddr.Contains(known, last) {
		return nameOf(last)
	}
	return nameOf(known[i])
}

// Admitted reports that this node has accepted a hello on c.
func (d *Driver) Admitted(c network.Conn) {
	id := records.IDOf(c.RemotePeer())
	d.lastAddrs.Add(id, addrs.Remote(c))
	d.cfg.Surroundings.notePeer(d.cfg.Jobs)
	d.cfg.Surroundings.stale.Notify()
	d.report(func(m *recovery.Machine, now mono.Time) {
		m.OnNeighbors(d.peers.count())
		m.OnHello(now, id)
	})
}

// Received reports a message from an admitted node.
func (d *Driver) Received(from idspace.ID, m wire.Message) {
	if (!d.joined.Load() || d.unsettled.Load()) && recovery.AsksToJoin(m) {
		d.report(func(m *recovery.Machine, now mono.Time) { m.OnAsked(now, from) })
	}
	if ack, ok := m.(*wire.BeaconAck); ok && ack.Full && d.client.Load() {
		d.report(func(m *recovery.Machine, now mono.Time) {
			d.full = fullMember{from, now}
			m.OnRefused(from, "it has reached its limit on clients")
		})
	}
}

// WatchPeers makes the connected hosts that speak the overlay's protocol contacts, from now on.
func (d *Driver) WatchPeers() {
	d.mu.Lock()
	d.watchPeers = true
	d.mu.Unlock()
	for _, c := range d.cfg.Host.Conns() {
		d.Identified(c)
	}
}

// Identified reports that libp2p has learned the protocols of the host at the other end of c.
func (d *Driver) Identified(c network.Conn) {
	p := c.RemotePeer()
	speaks := d.cfg.Host.Serves(p, d.cfg.Protocol)
	if d.cfg.Host.IsIdentified(p) {
		d.report(func(m *recovery.Machine, _ mono.Time) { m.OnProtocol(records.IDOf(p), speaks) })
	}
	if !speaks || c.Stat().Limited {
		return
	}
	d.cfg.Surroundings.stale.Notify()
	conn := recovery.Connection{Outbound: c.Stat().Direction == network.DirOutbound, Replies: d.cfg.Host.Serves(p, d.cfg.Hello)}
	conn.ByProgram = conn.Outbound && d.cfg.Host.DialedByProgram(p)
	d.report(func(m *recovery.Machine, now mono.Time) {
		if d.watchPeers && conn.ByProgram && m.OnDialed(records.IDOf(p)) {
			d.cfg.Book.AddSeed(peer.AddrInfo{ID: p, Addrs: d.dialedAddrs(c)})
		}
		if !d.watchPeers {
			return
		}
		// A peer can list its protocols at will. That must not keep the node in doubt, or probing.
		meetings, hasMet := d.met.Get(c.ID())
		if !hasMet {
			meetings = rate.NewLimiter(rate.Every(10*time.Second), 8)
			d.met.Add(c.ID(), meetings)
		}
		conn.ByProgram = conn.ByProgram && !hasMet
		if !meetings.Allow() || !m.OnPeer(now, records.IDOf(p), conn) {
			return
		}
		if _, known := d.cfg.Book.Peer(records.IDOf(p)); !known {
			d.cfg.Book.AddSeed(peer.AddrInfo{ID: p})
		}
	})
}

// Disconnected reports that the host has lost its connections to p. If the program has dialed p,
// and the connection has ended before p could list its protocols, p may have had no room for it.
func (d *Driver) Disconnected(p peer.ID) {
	if !d.cfg.Host.DialedByProgram(p) || d.cfg.Host.IsIdentified(p) {
		return
	}
	d.report(func(m *recovery.Machine, now mono.Time) {
		if d.watchPeers && m.OnDialRefused(now, records.IDOf(p)) {
			d.cfg.Book.AddSeed(peer.AddrInfo{ID: p, Addrs: d.cfg.Host.AddrsOf(p)})
		}
	})
}

// dialedAddrs returns the address of c, and the names that may have led to it. The peer's record
// need not have them.
func (d *Driver) dialedAddrs(c network.Conn) []multiaddr.Multiaddr {
	names := multiaddr.FilterAddrs(d.cfg.Host.AddrsOf(c.RemotePeer()), addrs.IsName)
	return append(names[:min(len(names), maxDialedNames)], c.RemoteMultiaddr())
}

// maxDialedNames bounds those names, some of which come from the peer.
const maxDialedNames = 4

// Rest is recovery.Machine.Rest.
func (d *Driver) Rest(id idspace.ID, until mono.Time) {
	d.report(func(m *recovery.Machine, _ mono.Time) { m.Rest(id, until) })
}

// RosterChanged reports that nodes may have been removed, and whether this one has yet to be
// admitted.
func (d *Driver) RosterChanged(unlisted bool) {
	d.report(func(m *recovery.Machine, _ mono.Time) { m.SetUnlisted(unlisted) })
}

// ReachabilityChanged reports whether other hosts can dial this one.
func (d *Driver) ReachabilityChanged(r network.Reachability) {
	reach := map[network.Reachability]recovery.Reach{
		network.ReachabilityPublic: recovery.Reachable, network.ReachabilityPrivate: recovery.Unreachable,
	}[r]
	d.report(func(m *recovery.Machine, _ mono.Time) { m.OnReach(reach) })
}

// AddrsChanged reports new addresses in this node's record.
func (d *Driver) AddrsChanged(former, current []multiaddr.Multiaddr) {
	d.cfg.Saved.changed.Notify()
	gone := slices.DeleteFunc(former, func(a multiaddr.Multiaddr) bool { return multiaddr.Contains(current, a) })
	d.report(func(m *recovery.Machine, _ mono.Time) { m.OnOwnAddressesGone(addressesOf(gone)) })
}

// Standing is recovery.Machine.Standing. It does not block.
func (d *Driver) Standing() absence.Standing { return *d.standing.Load() }

// CutOff reports whether this node is part of an overlay of interim members.
func (d *Driver) CutOff() bool { return d.Standing().Interim }

// Contacts returns a few seeds and saved neighbors. The choice is not random.
func (d *Driver) Contacts() []idspace.ID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.machine.Contacts()
}

// IsGuess is recovery.Machine.IsGuess.
func (d *Driver) IsGuess(p peer.ID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.machine.IsGuess(records.IDOf(p))
}
