package p2p

import (
	"errors"
	"testing"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/host/mailbox"
)

// relayed is a stream on a relayed connection.
type relayed struct{ network.Stream }

func (relayed) Conn() network.Conn { return relayedConn{} }

type relayedConn struct{ network.Conn }

func (relayedConn) Stat() network.ConnStats {
	return network.ConnStats{Stats: network.Stats{Limited: true}}
}

func TestARelayedConnectionCarriesNoFrames(t *testing.T) {
	cfg := Config{}.withDefaults()
	var f *fault
	if _, err := newSenders(&cfg, mailbox.NewFairQueue(1)).admit(relayed{}); !errors.As(err, &f) || f.why != faultRelayed {
		t.Errorf("admitted: %v", err)
	}
	n := &Node{}
	if err := n.serveBody(relayed{}); !errors.As(err, &f) || f.why != faultRelayed {
		t.Errorf("served: %v", err)
	}
}
