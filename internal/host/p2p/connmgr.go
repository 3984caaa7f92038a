package p2p

import (
	logging "github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/connmgr"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

var logger = logging.Logger("tapestry/net")

const (
	// connTag marks the overlay's connections in the host's connection manager.
	connTag = "tapestry"
	// minHighWater is the lowest high-water mark with which the connection manager trims no
	// links of the overlay. A node has 160 links by default, and others use the host as well.
	minHighWater = 300
)

// weights is what a link is worth to the connection manager, by its use.
var weights = [...]int{wire.Use_USE_NONE: 0, wire.Use_USE_SPARE: 5, wire.Use_USE_SOLE: 20, wire.Use_USE_STARVED: 20, wire.Use_USE_LEAF: 40}

// linkUse is what the connection manager has been told about a peer.
type linkUse struct {
	peer    peer.ID
	weight  int
	protect bool
}

// setUse tells the connection manager what a link is used for: its weight, and whether it must
// not be trimmed.
func (l *loop) setUse(ev *env.LinkUsed) {
	old, known := l.uses[ev.Peer]
	next := linkUse{old.peer, weights[max(ev.Mine, ev.Theirs)], ev.Protect}
	if !known {
		p, ok := l.peer(ev.Peer)
		if !ok {
			return
		}
		next.peer = p
	}
	cm := l.host.ConnManager()
	if next.weight == 0 && !next.protect {
		if known {
			cm.Unprotect(next.peer, connTag)
			cm.UntagPeer(next.peer, connTag)
			delete(l.uses, ev.Peer)
		}
		if len(l.uses) == 0 {
			l.seeds.checkAlone()
		}
		return
	}
	if next.protect && !old.protect {
		cm.Protect(next.peer, connTag)
	} else if old.protect && !next.protect {
		cm.Unprotect(next.peer, connTag)
	}
	if next.weight != old.weight {
		cm.TagPeer(next.peer, connTag, next.weight)
	}
	l.uses[ev.Peer] = next
}

// peer returns the peer ID of a node that has a link or is in the address book.
func (l *loop) peer(id idspace.ID) (peer.ID, bool) {
	if k, ok := l.links[id]; ok {
		return k.peer, true
	}
	return l.book.peer(id)
}

// warnLowHighWater logs once if the connection manager would trim links of the overlay.
func (n *Node) warnLowHighWater() {
	cm, ok := n.host.ConnManager().(interface{ GetInfo() connmgr.CMInfo })
	if !ok {
		return
	}
	if high := cm.GetInfo().HighWater; high < minHighWater {
		n.counts.lowHighWater.Store(int64(high))
		logger.Warnw("the connection manager's high mark is low: it will trim links of the overlay",
			"high", high, "want", minHighWater)
	}
}
