package p2p_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Both ends give up a trimmed backup link for a while, and no other link.
func TestTrimmedBackupIsNotRedialed(t *testing.T) {
	for _, use := range []wire.Use{wire.Use_USE_SPARE, wire.Use_USE_SOLE} {
		for _, code := range []network.ConnErrorCode{network.ConnGarbageCollected, network.ConnNoError} {
			synctest.Test(t, func(t *testing.T) {
				_, s := startNodes(t, 2, p2p.Config{})
				ends := map[*testNode]*testNode{s[0]: s[1], s[1]: s[0]}
				for n, other := range ends {
					n.Act(func(w env.World) { w.SendDial(other.ID(), beacon(1), env.Required) })
					useLink(n, other, use)
					time.Sleep(time.Second)
				}
				s[0].host.Network().Conns()[0].CloseWithError(code)
				rests := use == wire.Use_USE_SPARE && code == network.ConnGarbageCollected
				for _, wait := range []time.Duration{4 * time.Minute, 12 * time.Minute} {
					time.Sleep(wait)
					for n, other := range ends {
						var state env.ConnState
						n.Act(func(w env.World) { state = w.Conn(other.ID()).State })
						trimmed := count(n.fakeMachine, func(c *env.LinkClosed) bool { return c.Trimmed }) > 0
						if trimmed != rests || (state == env.Unaffordable) != (rests && wait < 5*time.Minute) {
							t.Errorf("%v, code %d, after %v: trimmed: %v, state %v", use, code, wait, trimmed, state)
						}
					}
				}
			})
		}
	}
}
