package p2p

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// helloProtocol returns the protocol ID with which nodes meet (docs/protocol/membership.md §5.10).
// A link would not do, because its hello makes the sender a candidate for the receiver's tables.
func helloProtocol(network string) protocol.ID {
	return protocol.ID("/tapestry/" + network + "/hello/1.0.0")
}

// Hello implements rejoin.Dialer.
func (d recoveryDialer) Hello(p peer.ID) (admits bool, err error) {
	id := helloProtocol(d.cfg.Network)
	if !d.host.Serves(p, id) {
		return false, errors.ErrUnsupported
	}
	ctx, cancel := context.WithTimeout(d.jobs.Context(), recovery.HelloTimeout)
	defer cancel()
	s, err := d.conns.openStream(ctx, p, id)
	if err != nil {
		return false, err
	}
	context.AfterFunc(ctx, func() { s.Reset() })
	if err := d.Credentials.writeHello(s, records.IDOf(p), "", idspace.ID{}); err != nil {
		return false, err
	}
	var reply [1]byte
	_, err = io.ReadFull(s, reply[:])
	return reply[0] == 1, err
}

func (n *Node) serveHello(ctx context.Context, s network.Stream, admitted bool) {
	defer s.Close()
	ctx, cancel := context.WithTimeout(ctx, recovery.HelloTimeout)
	defer cancel()
	s.SetWriteDeadline(time.Now().Add(2 * recovery.HelloTimeout))
	if !admitted {
		n.Recovery.HelloRefused(s.Conn())
		s.Write([]byte{0})
	} else if n.Recovery.AwaitOverlay(ctx) == nil {
		s.Write([]byte{1})
	}
}
