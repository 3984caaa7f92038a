package p2p

import (
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	// expiryInterval is how often unused records are deleted. It is far longer than any call.
	expiryInterval = 6 * time.Hour
	// minBookLen is the number of records up to which none expires, so that a small overlay keeps
	// every address through an outage of any length.
	minBookLen = 512
)

// expireRecords drops cached records that are no longer used. The caches are sized for large
// overlays, and would otherwise grow for months in a small one.
func (l *loop) expireRecords() {
	l.verifier.Purge()
	l.jobs.Go(l.host.FreeExpiredAddrs)
	if l.core != nil && len(l.uses) > 0 { // An isolated node may need any address to rejoin.
		l.book.Expire(minBookLen, l.needsRecord)
	}
}

// needsRecord reports whether a node is connected, or the core may dial it.
func (l *loop) needsRecord(id idspace.ID, p peer.ID) bool {
	return l.core.Known(id) != (wire.Stamp{}) || l.core.HasServer(id) ||
		len(l.host.ConnsToPeer(p)) > 0
}
