package stack_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	record "github.com/libp2p/go-libp2p-record"

	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/feature/values"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// The first update of a counter needs replies from a quorum of the roots, even if they are unsure.
func TestValueCatchUpLeavesTimeForReply(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const timeout = 300 * time.Millisecond
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		n := stack.Of(nodetest.Greeters(t, net.Hosts(2))[0]).Overlay
		root, err := values.OpenService(t.Context(), n, record.NamespacedValidator{"kv": nodetest.Greatest{}})
		if err != nil {
			t.Fatal(err)
		}
		net.Crash(1)
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		began := time.Now()
		reply, err := root.Answer(ctx, n.Self, n.Self, &wire.ValueRequest{Key: []byte("/kv/none")})
		if err != nil || !reply.Unsure {
			t.Fatalf("got %v, %v; want an unsure reply", reply, err)
		}
		if left := timeout - time.Since(began); left < timeout/10 {
			t.Errorf("%v of %v are left for the reply, want a tenth", left, timeout)
		}
	})
}
