package nodehost

import (
	"context"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
)

// owned is a host that serves only its node: that of the daemon, or one that Open has made.
type owned struct{ common }

func newOwned(h host.Host, overlay string) *owned {
	return &owned{newCommon(h, newPriorities(h.ConnManager(), overlay, unlimited, unlimited))}
}

func (h *owned) Attach() (detach func())                 { return h.priorities.release }
func (h *owned) Consent() host.Host                      { return h.host }
func (h *owned) DialedByProgram(peer.ID) bool            { return false }
func (h *owned) FreeExpiredAddrs()                       { h.freeExpiredAddrs() }
func (h *owned) HasTransport(a multiaddr.Multiaddr) bool { return h.transportFor(a) != nil }
func (h *owned) MayClose(Reason) bool                    { return true }
func (h *owned) ProgramDials() []Arrival                 { return nil }
func (h *owned) ResolvesNames() bool                     { return false }

func (h *owned) Dial(ctx context.Context, p peer.ID) (network.Conn, error) {
	return h.dialAtOnce(ctx, p)
}

func (h *owned) Probe(ctx context.Context, _ peer.ID, a multiaddr.Multiaddr) (peer.ID, error) {
	return h.handshake(ctx, a)
}

func (h *owned) CloseConn(c network.Conn, why Reason) {
	switch p := c.RemotePeer(); {
	case why == Unused && h.host.ConnManager().IsProtected(p, ""):
		return
	case why == Moved:
		h.host.Peerstore().ClearAddrs(p) // Otherwise libp2p would dial the old host again.
	}
	c.CloseWithError(why.code())
}
