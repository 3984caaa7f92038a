package stack_test

import (
	"testing"
	"testing/synctest"
	"time"

	record "github.com/libp2p/go-libp2p-record"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/feature/values"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// A reader that has just joined the small side of a partition has no doubt of its own.
func TestValueRootTellsReadersItsDoubt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		n := stack.Of(nodetest.Greeters(t, net.Hosts(5))[0]).Overlay
		root, err := values.OpenService(t.Context(), n, record.NamespacedValidator{"kv": nodetest.Greatest{}})
		if err != nil {
			t.Fatal(err)
		}
		expect := func(want absence.Doubt) {
			t.Helper()
			time.Sleep(2 * time.Minute)
			reply, err := root.Answer(t.Context(), n.Self, n.Self, &wire.ValueRequest{Key: []byte("/kv/none")})
			if err != nil || reply.Unsure != (want != absence.None) || absence.Doubt(reply.Doubt) != want {
				t.Errorf("got %v, %v, want the doubt %d", reply, err, want)
			}
		}
		expect(absence.None)
		for _, host := range []int{2, 3, 4} {
			net.Crash(host)
		}
		expect(absence.Minority)
	})
}

// A read that has queued during a pause is answered before the node's next step.
func TestValueRootIsUnsureAfterResuming(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		n := stack.Of(nodetest.Greeters(t, net.Hosts(2))[0]).Overlay
		root, err := values.OpenService(t.Context(), n, record.NamespacedValidator{"kv": nodetest.Greatest{}})
		if err != nil {
			t.Fatal(err)
		}
		for _, pause := range []time.Duration{0, 3 * time.Second} {
			time.Sleep(time.Minute)
			go n.P2P.Inspect(func(node.View) { time.Sleep(pause) })
			synctest.Wait()
			reply, err := root.Answer(t.Context(), n.Self, n.Self, &wire.ValueRequest{Key: []byte("/kv/none")})
			if err != nil || reply.Unsure != (pause > 0) {
				t.Fatalf("after a pause of %v: %v, %v", pause, reply, err)
			}
		}
	})
}
