package p2p

import (
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/quic-go/quic-go"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// minMigrationTimeout is how long a QUIC connection may be silent after the loss of its address, on
// a path without delay. It must end well before the peer's failure detector gives up.
const minMigrationTimeout = 200 * time.Millisecond

// Reconnect suspends the failure detector for the peer while it replaces c.
func (n *natOverlay) Reconnect(c network.Conn, mayMigrate bool) {
	ctx, p := n.jobs.Context(), c.RemotePeer()
	n.mailbox.Put(reconnectingTask{records.IDOf(p), +1})
	defer n.mailbox.Put(reconnectingTask{records.IDOf(p), -1})
	if mayMigrate {
		n.conns.closeIfDead(c, migrationTimeout(c))
	} else {
		n.host.CloseConn(c, nodehost.Dead)
	}
	if !c.IsClosed() || n.IsClient(p) {
		return
	}
	logger.Debugw("redialing, because a connection has lost its local address", "peer", p, "address", c.RemoteMultiaddr())
	stallOverlay{n}.Redial(ctx, p)
	if n.conns.isConnected(p) {
		job.Sleep(ctx, probeTimeout) // The peer responds on the old connection until it has probed it.
	}
}

func migrationTimeout(c network.Conn) time.Duration {
	var q *quic.Conn
	if !c.As(&q) {
		return probeTimeout
	}
	return minMigrationTimeout + 3*q.ConnectionStats().SmoothedRTT
}

// reconnectingTask reports the start (+1) or the end (-1) of a call of Reconnect.
type reconnectingTask struct {
	id    idspace.ID
	delta int
}

func (t reconnectingTask) run(l *loop) {
	l.reconnecting[t.id] += t.delta
	if l.reconnecting[t.id] == 0 {
		delete(l.reconnecting, t.id)
	}
}
