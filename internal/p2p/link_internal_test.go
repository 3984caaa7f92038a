package p2p

import (
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
)

type datedConn struct {
	network.Conn
	stats network.Stats
}

func (c datedConn) Stat() network.ConnStats { return network.ConnStats{Stats: c.stats} }

func TestLinkBackoffEndsWhenPeerRedials(t *testing.T) {
	conn := func(opened int64, direction network.Direction, relayed bool) network.Conn {
		return datedConn{stats: network.Stats{Opened: time.Unix(opened, 0), Direction: direction, Limited: relayed}}
	}
	old, redialed := conn(1, network.DirInbound, false), conn(2, network.DirInbound, false)
	failure := linkFailure{connOpened: old.Stat().Opened}
	if !failure.isSuperseded([]network.Conn{redialed}) {
		t.Error("the backoff outlasts a redial by the peer")
	}
	for name, conns := range map[string][]network.Conn{
		"no connection":          nil,
		"the old one still open": {redialed, old},
		"a dial by this node":    {conn(2, network.DirOutbound, false)},
		"a relayed connection":   {conn(2, network.DirInbound, true)},
	} {
		if failure.isSuperseded(conns) {
			t.Errorf("the backoff ends with %s", name)
		}
	}
}
