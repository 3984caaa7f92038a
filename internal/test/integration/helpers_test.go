package integration_test

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

const (
	app                   = nodetest.App
	setApp tapestry.AppID = "set"
)

// withCluster runs test in parallel with other tests, in a bubble with a settled cluster.
func withCluster(t *testing.T, size int, test func(*testing.T, *nodetest.Cluster), opts ...tapestry.Option) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, append(opts, tapestry.WithValidator(record.NamespacedValidator{"test": greatest{}}))...)
		c.BeforeJoin(func(m *nodetest.Member) { m.HandleMerge(setApp, aggregate.Merger[aggregate.Entries]{}) })
		for range size {
			c.Add()
		}
		sleep(nodetest.SettleTime)
		test(t, c)
	})
}

// greatest is a validator that accepts any value, and prefers the greatest.
type greatest struct{}

func (greatest) Validate(string, []byte) error { return nil }

func (greatest) Select(_ string, values [][]byte) (int, error) {
	best := slices.MaxFunc(values, bytes.Compare)
	return slices.IndexFunc(values, func(v []byte) bool { return bytes.Equal(v, best) }), nil
}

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
