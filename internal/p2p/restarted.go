package p2p

import (
	"bytes"
	"errors"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multistream"

	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A node that crashes and restarts at another address leaves stale connections behind. Its
// neighbors consider them open until an idle timeout of 30 s. Until then libp2p would keep using
// them, losing messages and never dialing the new address. The code in this file detects the
// restart from a record with a higher generation, and replaces the stale connections if it may.

// generationFor returns the peer generation that a new link leads to. On an existing connection
// that is the generation of the peer's latest hello, if there is one. A peer that left gracefully
// has none, so a connection from before its restart is assumed to lead to an earlier generation.
func (l *loop) generationFor(k *link) uint64 {
	latest := l.book.Generation(k.id)
	if k.turn != nil {
		return latest
	}
	if generation := l.senders.generation(k.peer); generation > 0 {
		return generation
	}
	restarted := l.book.RestartedAt(k.id)
	if slices.ContainsFunc(l.host.ConnsToPeer(k.peer), func(c network.Conn) bool { return c.Stat().Opened.Before(restarted) }) {
		return latest - 1
	}
	return latest
}

// outdated reports whether the peer has restarted since k was created.
func (l *loop) outdated(k *link) bool {
	generation := l.book.Generation(k.id)
	if k.generation == 0 {
		k.generation = generation
	}
	return generation > k.generation
}

// helloSinceRestart reports whether k is outdated and the restarted peer has already sent a hello.
// A new link can then use the hello's connection without waiting for the stale one to time out.
func (l *loop) helloSinceRestart(k *link) bool {
	return l.outdated(k) && l.senders.conn(k.peer, l.book.Generation(k.id)) != nil
}

// leadsToOldHost reports whether k may be using a connection to a host that is still running but no
// longer runs the node. The signs are that the host rejected the protocol on the previous link, and
// that the node's record lists other addresses.
func (l *loop) leadsToOldHost(k *link) bool {
	return k.opened == 0 && k.turn == nil && l.failures[k.id].refused && l.host.MayClose(nodehost.Moved) &&
		l.senders.conn(k.peer, l.book.Generation(k.id)) == nil &&
		slices.ContainsFunc(l.host.ConnsToPeer(k.peer), l.conns.hasMovedFrom)
}

// isProtocolRefused reports whether err means that the remote host does not support the stream's
// protocol.
func isProtocolRefused(err error) bool {
	var unknown multistream.ErrNotSupported[protocol.ID]
	resetInNegotiation := records.ResetCode(err) == network.StreamProtocolNegotiationFailed
	return resetInNegotiation || errors.As(err, &unknown)
}

// dropLinkOfOldHello removes the link to a peer whose hello has a lower generation than the latest
// known one. The peer has restarted with its clock set back, and the link may lead to its old
// address.
func (l *loop) dropLinkOfOldHello(from idspace.ID, h *wire.Hello) {
	k := l.links[from]
	if k == nil || h.Record == nil {
		return
	}
	if r, err := h.Record.Node(); err == nil && r.Generation < l.book.Generation(from) {
		l.remove(k)
	}
}

// closeDeadConns probes the connections to a peer that may have restarted. It closes a connection
// if the host does not respond, or if the node has moved from that host to another address. It does
// nothing if the peer has sent a hello in the given generation: links then use the hello's
// connection, and stale ones time out.
func (cn *connector) closeDeadConns(p peer.ID, generation uint64) {
	if cn.senders.conn(p, generation) != nil {
		return
	}
	timeout := probeTimeout
	if rtt := cn.host.RTT(p); rtt > 0 {
		timeout = min(timeout, probeTimeout/10+3*rtt)
	}
	var all sync.WaitGroup
	for _, c := range cn.host.ConnsToPeer(p) {
		all.Go(func() {
			if cn.closeIfDead(c, timeout) == probeNoNode && cn.hasMovedFrom(c) {
				cn.host.CloseConn(c, nodehost.Moved)
			}
		})
	}
	all.Wait()
}

// hasMovedFrom reports whether a member has restarted, and lists addresses, but not
// that of c. Otherwise the node has merely been closed, and other protocols may still use c.
func (cn *connector) hasMovedFrom(c network.Conn) bool {
	id, addr := records.IDOf(c.RemotePeer()), c.RemoteMultiaddr()
	record := cn.book.Record(id)
	return !record.GetClient() && len(record.GetAddrs()) > 0 && !cn.book.RestartedAt(id).IsZero() &&
		!slices.ContainsFunc(record.GetAddrs(), func(raw []byte) bool { return bytes.Equal(raw, addr.Bytes()) })
}
