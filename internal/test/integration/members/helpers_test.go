package members_test

import (
	"context"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

const app = nodetest.App

// within returns a context that ends after d.
func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// join joins n through the seeds, and waits up to 20 s until it is ready.
func join(t *testing.T, n *tapestry.Node, seeds ...host.Host) error {
	return nodetest.JoinAndWait(within(t, 20*time.Second), n, nodetest.Seeds(seeds...)...)
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func sleep(d time.Duration) {
	time.Sleep(d) // bubble: the caller's
}
