package limits

import (
	coreconnmgr "github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/p2p/net/connmgr"
)

// minHighWater is the lowest high-water mark at which the connection manager does not trim overlay
// links. A node has up to 160 links by default, and other protocols share the host.
const minHighWater = 300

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
