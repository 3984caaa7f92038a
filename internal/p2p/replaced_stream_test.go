package p2p_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// The failure detector repeats no beacon that the link holds, although the response may be lost.
func TestLinkHoldsNothingAfterPeerReplacesItsStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{})
		send := func(from, to *testNode) (c env.Conn) {
			from.Act(func(w env.World) { w.SendDial(to.ID(), beacon(1), env.Required) })
			time.Sleep(100 * time.Millisecond)
			s[0].Act(func(w env.World) { c = w.Conn(s[1].ID()) })
			return c
		}
		sent := send(s[0], s[1])
		if !send(s[1], s[0]).Holds(sent) {
			t.Fatal("the peer's first stream has ended the link's guarantee")
		}
		for _, stream := range s[1].host.Network().Conns()[0].GetStreams() {
			if stream.Stat().Direction == network.DirOutbound {
				stream.Reset()
			}
		}
		send(s[1], s[0]) // This one shows that the stream is broken.
		if c := send(s[1], s[0]); c.State != env.Open || c.Holds(sent) {
			t.Errorf("the link is %+v, and was %+v", c, sent)
		}
	})
}
