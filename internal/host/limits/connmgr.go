package limits

import (
	coreconnmgr "github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/connmgr"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// connTag is the tag of the overlay's connections in the host's connection manager.
	connTag = "tapestry"
	// minHighWater is the lowest high-water mark at which the connection manager does not trim
	// overlay links. A node has up to 160 links by default, and other protocols share the host.
	minHighWater = 300
)

// weights maps the use of a link to its weight in the connection manager.
var weights = [...]int{wire.Use_USE_NONE: 0, wire.Use_USE_SPARE: 5, wire.Use_USE_SOLE: 20, wire.Use_USE_STARVED: 20, wire.Use_USE_LEAF: 40}

// Priority tells the host's connection manager how important the connection to a peer is. The zero
// value means that the overlay does not need the connection.
type Priority struct {
	Weight  int  // connections with lower weights are trimmed first
	Protect bool // the connection must not be trimmed
}

// PriorityOf returns the priority of a link with the given use.
func PriorityOf(use wire.Use, protect bool) Priority { return Priority{weights[use], protect} }

// SetPriority changes the priority of peer p in cm from old to next.
func SetPriority(cm coreconnmgr.ConnManager, p peer.ID, old, next Priority) {
	if next == old {
		return
	}
	if next == (Priority{}) {
		cm.Unprotect(p, connTag)
		cm.UntagPeer(p, connTag)
		return
	}
	if next.Protect && !old.Protect {
		cm.Protect(p, connTag)
	} else if old.Protect && !next.Protect {
		cm.Unprotect(p, connTag)
	}
	if next.Weight != old.Weight {
		cm.TagPeer(p, connTag, next.Weight)
	}
}

// CheckHighWater logs a warning and returns the high-water mark of cm if the mark is so low that cm
// would trim overlay links. Otherwise it returns 0.
func CheckHighWater(cm coreconnmgr.ConnManager) int {
	basic, ok := cm.(interface{ GetInfo() connmgr.CMInfo })
	if !ok {
		return 0
	}
	high := basic.GetInfo().HighWater
	if high >= minHighWater {
		return 0
	}
	logger.Warnw("the connection manager's high-water mark is too low: it will trim overlay links", "high", high, "want", minHighWater)
	return high
}
