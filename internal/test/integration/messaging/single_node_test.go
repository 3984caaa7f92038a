package messaging_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// Every cluster service works in an overlay of one node, and fails if its context is canceled.
func TestServicesOnSingleNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Greeters(t, net.Hosts(1), tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())))
		n, g := nodes[0], nodetest.GUIDs(1)[0]
		new(pollCounter).handlePolls(nodes, 0)
		n.HandleMerge("stats", aggregate.Merger[aggregate.Tally]{})
		publishNews(t, nodes, g, 1)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		for name, call := range map[string]func(context.Context) error{
			"gather": func(ctx context.Context) error {
				all, err := n.Gather(ctx, tapestry.Everybody, "poll", nil)
				if err == nil && all.Nodes != 1 {
					t.Errorf("%+v", all)
				}
				return err
			},
			"gather again": func(ctx context.Context) error {
				return nodetest.ErrorOf(n.Gather(ctx, tapestry.Everybody, "poll", nil, tapestry.MaxAge(1)))
			},
			"nodes": func(ctx context.Context) error { return nodetest.ErrorOf(n.Nodes(ctx, tapestry.Everybody)) },
			"route to all": func(ctx context.Context) error {
				r, err := n.RouteToAll(ctx, g, "news", nil)
				if err == nil && r.Handled != 1 {
					t.Errorf("%+v", r)
				}
				return err
			},
			"merge value": func(ctx context.Context) error {
				return nodetest.ErrorOf(n.MergeValue(ctx, "x", "stats", []byte(`{"a":1}`)))
			},
			"register": func(ctx context.Context) error {
				r, err := n.Register(ctx, "x", n.ID())
				if err != nil {
					return err
				}
				_, _, err = r.Update(ctx, func([]byte) ([]byte, error) { return []byte("x"), nil })
				return err
			},
		} {
			if err := call(t.Context()); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if err := call(canceled); !errors.Is(err, context.Canceled) {
				t.Errorf("%s, canceled: %v", name, err)
			}
		}
	})
}
