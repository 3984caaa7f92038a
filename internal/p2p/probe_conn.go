package p2p

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/multiformats/go-multistream"
	"github.com/quic-go/quic-go"

	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
)

// probeTimeout is the maximum time to wait for the response to a connection probe.
const probeTimeout = time.Second

// probeResult is the result of opening a link stream in order to probe a connection.
type probeResult uint8

const (
	probeInconclusive probeResult = iota // the node responded, or the probe failed locally
	probeTimedOut                        // no response in time
	probeNoNode                          // the host responded, but runs no node of this network
)

// probeConn tests whether a connection still leads to the node. Local failures, such as this node
// closing or a resource limit, are inconclusive.
func (cn *connector) probeConn(c network.Conn, within time.Duration) probeResult {
	ctx, cancel := context.WithTimeout(cn.jobs.Context(), within)
	defer cancel()
	s, err := c.NewStream(ctx)
	if err == nil {
		defer s.ResetWithError(network.StreamNoError)
		s.SetDeadline(time.Now().Add(within))
		err = multistream.SelectProtoOrFail(cn.linkProtocol, s)
	}
	var netErr net.Error
	switch {
	case cn.jobs.Context().Err() != nil:
		return probeInconclusive
	case errors.As(err, &netErr) && netErr.Timeout():
		return probeTimedOut
	case isProtocolRefused(err):
		return probeNoNode
	}
	return probeInconclusive
}

// responds reports whether c is open and passes a probe in time.
func (cn *connector) responds(c network.Conn, within time.Duration) bool {
	return cn.probeConn(c, within) != probeTimedOut && !c.IsClosed()
}

// closeIfDead is the one rule for dead connections: it closes c if a probe times out and no packet
// arrives meanwhile. A congested connection responds late, but is not silent.
func (cn *connector) closeIfDead(c network.Conn, within time.Duration) probeResult {
	if !cn.host.MayClose(nodehost.Dead) {
		return probeInconclusive
	}
	before := packetsReceived(c)
	result := cn.probeConn(c, within)
	if result == probeTimedOut && packetsReceived(c) == before {
		cn.host.CloseConn(c, nodehost.Dead)
	}
	return result
}

// packetsReceived returns 0 unless c is a QUIC connection.
func packetsReceived(c network.Conn) uint64 {
	var q *quic.Conn
	if !c.As(&q) {
		return 0
	}
	return q.ConnectionStats().PacketsReceived
}
