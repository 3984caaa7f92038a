package integration_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	record "github.com/libp2p/go-libp2p-record"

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
		c := nodetest.NewCluster(t, append(opts, tapestry.WithValidator(record.NamespacedValidator{"test": nodetest.Greatest{}}))...)
		c.BeforeJoin(func(m *nodetest.Member) { m.HandleMerge(setApp, aggregate.Merger[aggregate.Entries]{}) })
		for range size {
			c.Add()
		}
		sleep(nodetest.SettleTime)
		test(t, c)
	})
}

// within returns a context that ends after d.
func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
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
