package bulk

import (
	"time"

	"github.com/libp2p/go-libp2p/p2p/muxer/yamux"
)

// MuxerID is the protocol ID of Muxer.
const MuxerID = "/tapestry/bulk-yamux/1.0.0"

// Muxer returns yamux for the side that sends bulk data. On a slow link, a full socket buffer
// blocks writes and delays pings for longer than yamux allows by default.
func Muxer() *yamux.Transport {
	muxer := *yamux.DefaultTransport
	muxer.ConnectionWriteTimeout = 10 * time.Minute
	return &muxer
}
