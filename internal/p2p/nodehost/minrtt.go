package nodehost

import (
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
)

// minRTTKey is the key of MinRTT in a peer's metadata. The value is an int64 in nanoseconds.
const minRTTKey = "tapestry/min-rtt"

// MinRTT returns the lowest round-trip time that a node has measured to p, or 0 if there is none.
// Unlike an average, it does not grow with load.
func MinRTT(store peerstore.Peerstore, p peer.ID) time.Duration {
	value, _ := store.Get(p, minRTTKey) // An error means that it is unknown.
	nanoseconds, _ := value.(int64)
	return time.Duration(nanoseconds)
}

func (h *common) RecordRTT(p peer.ID, rtt time.Duration) {
	store := h.host.Peerstore()
	store.RecordLatency(p, rtt)
	if least := MinRTT(store, p); least == 0 || rtt < least {
		_ = store.Put(p, minRTTKey, int64(max(rtt, 1))) // It is only a hint.
	}
}
