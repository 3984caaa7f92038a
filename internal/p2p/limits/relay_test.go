package limits

import (
	"errors"
	"fmt"
	"testing"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	rcmgr "github.com/libp2p/go-libp2p/p2p/host/resource-manager"
	circuit "github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/proto"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/relay"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
)

// The test reserves what libp2p's relay does for a circuit, with buffers of 32 KiB.
func TestSmallHostRelaysForEveryClient(t *testing.T) {
	const maxLinks = 160
	smallest := func(c *rcmgr.ScalingLimitConfig) rcmgr.ConcreteLimitConfig { return c.Scale(0, 0) }
	rm, err := rcmgr.NewResourceManager(rcmgr.NewFixedLimiter(limitConfig(maxLinks, smallest)), rcmgr.WithMetricsDisabled())
	if err != nil {
		t.Fatal(err)
	}
	defer rm.Close()
	for i := range links.ClientsPerLink * maxLinks {
		err := rm.ViewService(relay.ServiceName, func(s network.ServiceScope) error { return s.ReserveMemory(64<<10, network.ReservationPriorityHigh) })
		for dir, id := range map[network.Direction]protocol.ID{network.DirInbound: circuit.ProtoIDv2Hop, network.DirOutbound: circuit.ProtoIDv2Stop} {
			s, openErr := rm.OpenStream(peer.ID(fmt.Sprint(i)), dir)
			if openErr != nil {
				t.Fatalf("circuit %d: %v", i, openErr)
			}
			err = errors.Join(err, s.SetProtocol(id), s.SetService(relay.ServiceName))
		}
		if err != nil {
			t.Fatalf("circuit %d: %v", i, err)
		}
	}
}
