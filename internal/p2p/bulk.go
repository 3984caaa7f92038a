package p2p

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/tapestry-dolr/tapestry/internal/p2p/bulk"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// bulkProtocol returns the protocol ID of direct streams on connections of their own.
func bulkProtocol(network string) protocol.ID {
	return protocol.ID("/tapestry/" + network + "/bulk/1.0.0")
}

// openBulkStream opens a direct stream on a connection of its own. It returns nil if that is
// disabled or fails.
func (d *StreamDialer) openBulkStream(ctx context.Context, server peer.AddrInfo, app string, guid idspace.ID) network.Stream {
	if !d.cfg.BulkConns || server.ID == d.host.ID() || !d.cfg.allows(server.ID) || !d.jobs.Enter() {
		return nil
	}
	defer d.jobs.Leave()
	if d.cfg.Roster.Check(ctx, records.IDOf(server.ID)) != nil {
		return nil
	}
	s, err := d.bulk.Open(ctx, d.withKnownAddrs(server))
	if err != nil {
		logger.Debugw("using the host's connection for a stream", "peer", server.ID, "error", err)
		return nil
	}
	if d.credentials.writeHello(s, records.IDOf(server.ID), app, guid) != nil {
		s.Reset()
		return nil
	}
	return s
}

func (d *StreamDialer) withKnownAddrs(server peer.AddrInfo) peer.AddrInfo {
	server.Addrs = slices.Concat(server.Addrs, d.book.Addrs(records.IDOf(server.ID)))
	for _, c := range d.host.ConnsToPeer(server.ID) {
		if c.Stat().Direction == network.DirOutbound {
			server.Addrs = append(server.Addrs, c.RemoteMultiaddr())
		}
	}
	return server
}

// maxDedicated is the number of dedicated session streams that all nodes together may have open.
// Each takes a connection, and the host must have some left for links.
const maxDedicated = 256

// maxBulkStreams is the number of bulk streams that one node may have open. The resource manager
// cannot limit them, because a node can have any number of second identities.
const maxBulkStreams = 32

// allPeers is the key of a total in streamCounts.
const allPeers peer.ID = ""

// streamCounts counts streams by peer.
type streamCounts struct {
	mu     sync.Mutex
	counts map[peer.ID]int
}

// add changes the count of p, and returns the result.
func (c *streamCounts) add(p peer.ID, delta int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = map[peer.ID]int{}
	}
	if c.counts[p] += delta; c.counts[p] == 0 {
		delete(c.counts, p)
	}
	return c.counts[p]
}

// acceptBulk serves a direct stream that a peer has opened through its second host.
func (srv *StreamServer) acceptBulk(s network.Stream) {
	s.SetReadDeadline(time.Now().Add(helloTimeout))
	delegated, err := bulk.Accept(s)
	if err != nil {
		srv.reject(s, violation(faultBodyHello, err))
		return
	}
	p := delegated.Conn().RemotePeer()
	srv.delegated(s.Conn(), p)
	counts := &srv.bulkStreams
	if isSession(s) {
		counts = &srv.dedicatedStreams
	}
	defer counts.add(p, -1)
	if counts.add(p, 1) > maxBulkStreams {
		srv.reject(delegated, &fault{reason: faultBodyBusy, code: BodyBusy})
		return
	}
	defer srv.host.Hold(s)()
	srv.acceptBody(delegated)
}
