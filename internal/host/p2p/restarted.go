package p2p

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multiaddr"
	"github.com/multiformats/go-multistream"

	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A node that crashes and is started again at another address leaves connections behind. To its
// neighbors they look open until they have been silent for half a minute. libp2p would still use
// them: messages would be lost, and the node would not be dialed at its new address. A record of
// a higher generation shows that it was started again.

// generationFor returns the peer's generation to which a new link leads. If a connection is
// opened for the link, that is the latest known. Otherwise it is the generation of the peer's
// latest hello.
func (l *loop) generationFor(k *link) uint64 {
	if life := l.senders.generation(k.peer); life > 0 && !k.mayDial {
		return life
	}
	return l.book.Generation(k.id)
}

// outdated reports whether the peer has been started again since the link was made.
func (l *loop) outdated(k *link) bool {
	life := l.book.Generation(k.id)
	if k.generation == 0 {
		k.generation = life
	}
	return life > k.generation
}

// greetedSinceRestart reports whether the link is outdated and the peer has sent a hello since
// its restart. Then a new link can use the connection of that hello. There is no need to wait
// until the old connection is found dead.
func (l *loop) greetedSinceRestart(k *link) bool {
	return l.outdated(k) && l.senders.conn(k.peer, l.book.Generation(k.id)) != nil
}

// leadsToFormerHost reports whether a new link may get a connection to a host that the node has
// left and that still runs. That is so if the last link broke because the host does not speak
// this protocol, and the node's record names other addresses.
func (l *loop) leadsToFormerHost(k *link) bool {
	return k.opened == 0 && !k.mayDial && l.failures[k.id].refused &&
		l.senders.conn(k.peer, l.book.Generation(k.id)) == nil &&
		slices.ContainsFunc(l.host.Network().ConnsToPeer(k.peer), func(c network.Conn) bool {
			return l.conns.hasMovedFrom(k.peer, c.RemoteMultiaddr())
		})
}

// isProtocolRefused reports whether a stream broke because the other host does not speak its
// protocol.
func isProtocolRefused(err error) bool {
	var reset *network.StreamError
	var unknown multistream.ErrNotSupported[protocol.ID]
	return errors.As(err, &unknown) ||
		errors.As(err, &reset) && reset.Remote && reset.ErrorCode == network.StreamProtocolNegotiationFailed
}

// dropLinkOfOldHello ends the link to a peer whose hello has a lower generation than the latest
// known. The peer was started again with its clock set back, and the link may lead to its former
// place.
func (l *loop) dropLinkOfOldHello(from idspace.ID, h *wire.Hello) {
	k := l.links[from]
	if k == nil || h.Record == nil {
		return
	}
	if r, err := h.Record.Node(); err == nil && r.Generation < l.book.Generation(from) {
		l.remove(k)
	}
}

// closeDeadConns closes connections that do not lead to a peer, which may have been started
// again. Either nobody answers there, or the host answers and the node has left it for another
// address. If the peer has sent a hello since, its connection is used, and the others end by
// themselves.
func (cn *connector) closeDeadConns(p peer.ID, generation uint64) {
	if cn.senders.conn(p, generation) != nil {
		return
	}
	patience := probeTimeout
	if rtt := cn.host.Peerstore().LatencyEWMA(p); rtt > 0 {
		patience = min(patience, probeTimeout/10+3*rtt)
	}
	var all sync.WaitGroup
	for _, c := range cn.host.Network().ConnsToPeer(p) {
		all.Go(func() {
			switch cn.probeConn(c, patience) {
			case probeSilent:
				c.CloseWithError(network.ConnSupplanted)
			case probeNoNode:
				if cn.hasMovedFrom(p, c.RemoteMultiaddr()) {
					cn.host.Peerstore().ClearAddrs(p) // or that host is dialed again
					c.CloseWithError(network.ConnSupplanted)
				}
			}
		})
	}
	all.Wait()
}

// hasMovedFrom reports whether a peer's latest record names only other addresses than addr. If
// it names addr, the node there is closed, and others may use the connection to its host.
func (cn *connector) hasMovedFrom(p peer.ID, addr multiaddr.Multiaddr) bool {
	record := cn.book.Record(records.IDOf(p))
	return !record.GetClient() && len(record.GetAddrs()) > 0 &&
		!slices.ContainsFunc(record.GetAddrs(), func(raw []byte) bool { return bytes.Equal(raw, addr.Bytes()) })
}

// probeTimeout is the longest time that a connection has to answer.
const probeTimeout = time.Second

// probeResult is how the other end of a connection answers when a stream of this protocol is
// opened.
type probeResult uint8

const (
	probeUnclear probeResult = iota // the node answers, or could not be asked
	probeSilent                     // no answer in time
	probeNoNode                     // a host answers that has no node of this network
)

// probeConn finds out whether a connection still leads to the node. Failures for other reasons,
// such as the end of this node or a limit of its host, prove nothing.
func (cn *connector) probeConn(c network.Conn, within time.Duration) probeResult {
	ctx, cancel := context.WithTimeout(cn.jobs.Context(), within)
	defer cancel()
	s, err := c.NewStream(ctx)
	if err == nil {
		defer s.ResetWithError(network.StreamNoError)
		s.SetDeadline(time.Now().Add(within))
		err = multistream.SelectProtoOrFail(cn.linkProtocol, s)
	}
	var late net.Error
	switch {
	case cn.jobs.Context().Err() != nil:
		return probeUnclear
	case errors.As(err, &late) && late.Timeout():
		return probeSilent
	case isProtocolRefused(err):
		return probeNoNode
	}
	return probeUnclear
}
