package publish_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/ipfs/go-datastore"
	dsync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// A drained node withdraws all its objects but remains a member. After a restart it serves the
// objects again.
func TestDrainWithdrawsObjectsAndKeepsMembership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		disk := dsync.MutexWrap(datastore.NewMapDatastore())
		var nodes []*tapestry.Node
		var seeds []peer.AddrInfo
		start := func(h host.Host, opts ...tapestry.Option) *tapestry.Node {
			t.Helper()
			n, err := tapestry.New(h, opts...)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { n.Close() })
			if err := nodetest.JoinAndWait(t.Context(), n, seeds...); err != nil {
				t.Fatal(err)
			}
			return n
		}
		for i := range 5 {
			h := network.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks))
			if i == 1 {
				nodes = append(nodes, start(h, tapestry.WithDatastore(disk)))
			} else {
				nodes = append(nodes, start(h))
			}
			if i == 0 {
				seeds = []peer.AddrInfo{*host.InfoFromHost(h)}
			}
		}
		time.Sleep(nodetest.SettleTime)
		requester, drained := nodes[4], nodes[1]
		many := nodetest.NamedGUIDs("many", 100)
		if _, err := drained.PublishObjects(t.Context(), app, slices.Values(many)); err != nil {
			t.Fatal(err)
		}
		one := tapestry.GUIDFromBytes([]byte("one"))
		if err := drained.PublishObject(t.Context(), one, "other"); err != nil {
			t.Fatal(err)
		}
		others := nodetest.NamedGUIDs("others", 1)[0]
		if err := nodes[2].PublishObject(t.Context(), others, app); err != nil {
			t.Fatal(err)
		}
		links := drained.Status().Links
		report, err := drained.Drain(t.Context())
		if err != nil || report.Withdrawn != 101 || len(report.Failed) != 0 || report.Messages == 0 {
			t.Fatalf("%+v, %v", report, err)
		}
		for _, g := range many {
			if ids, err := nodetest.Replicas(t, requester, g); !errors.Is(err, tapestry.ErrNotFound) {
				t.Fatalf("%v is found at %v: %v", g, ids, err)
			}
		}
		if err := drained.PublishObject(t.Context(), one, app); !errors.Is(err, tapestry.ErrDraining) {
			t.Errorf("publishing: %v", err)
		}
		if _, err := drained.PublishObjects(t.Context(), app, slices.Values(many)); !errors.Is(err, tapestry.ErrDraining) {
			t.Errorf("publishing many: %v", err)
		}
		if ids, err := nodetest.Replicas(t, drained, others); err != nil || len(ids) != 1 {
			t.Errorf("lookup from the drained node: %v, %v", ids, err)
		}
		if s := drained.Status(); !s.Ready || s.Links != links {
			t.Errorf("ready %v, %d links, had %d", s.Ready, s.Links, links)
		}
		if err := drained.Close(); err != nil {
			t.Fatal(err)
		}
		start(network.Again(1, tapestry.HostOptions(tapestry.DefaultMaxLinks)), tapestry.WithDatastore(disk))
		time.Sleep(nodetest.SettleTime)
		for _, g := range many {
			if ids, err := nodetest.Replicas(t, requester, g); err != nil || len(ids) != 1 {
				t.Fatalf("%v is found at %v after the restart: %v", g, ids, err)
			}
		}
	})
}

// slowDisk takes a second for each write of the journal.
type slowDisk struct{ *nodetest.Disk }

func (d slowDisk) Sync(ctx context.Context, k datastore.Key) error {
	if strings.Contains(k.String(), "/published") {
		time.Sleep(time.Second) // bubble: virtual time of the calling test
	}
	return d.Disk.Sync(ctx, k)
}

func TestDrainCoversPublishThatWaitsForDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.Start(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host(), tapestry.WithDatastore(slowDisk{nodetest.NewDisk()}))
		g, published := tapestry.GUIDFromBytes([]byte("object")), make(chan error)
		go func() { published <- n.PublishObject(t.Context(), g, app) }()
		time.Sleep(500 * time.Millisecond)
		if _, err := n.Drain(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := <-published; !errors.Is(err, tapestry.ErrDraining) {
			t.Errorf("the publish in progress: %v", err)
		}
		if ids, err := nodetest.Replicas(t, n, g); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("the object is found at %v: %v", ids, err)
		}
	})
}
