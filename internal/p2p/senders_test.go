package p2p

import (
	"errors"
	"testing"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/p2p/mailbox"
)

// relayedStream is a fake stream on a relayed connection.
type relayedStream struct{ network.Stream }

func (relayedStream) Conn() network.Conn { return relayedConn{} }

type relayedConn struct{ network.Conn }

func (relayedConn) Stat() network.ConnStats {
	return network.ConnStats{Limited: true}
}

func TestRelayedLinksAreRejected(t *testing.T) {
	cfg := Config{}.withDefaults()
	var f *fault
	if _, err := newSenders(&cfg, mailbox.NewFairQueue(1)).admit(relayedStream{}); !errors.As(err, &f) || f.reason != faultRelayed {
		t.Errorf("admitted: %v", err)
	}
}
