package join_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// A private overlay admits only the peers that WithAllow accepts, and does not dial other peers. A
// peer that is allowed later can then join.
func TestPrivateOverlayAdmitsOnlyAllowedPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := network.Hosts(4, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		outsider := hosts[3].ID()
		var welcome atomic.Bool
		allowed := tapestry.WithAllow(func(p peer.ID) bool { return p != outsider || welcome.Load() })
		var nodes []*tapestry.Node
		for i, h := range hosts {
			opts := []tapestry.Option{allowed}
			if i == 3 {
				opts = nil // the outsider itself allows all peers
			}
			n, err := tapestry.New(h, opts...)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { n.Close() })
			nodes = append(nodes, n)
		}
		seed := *host.InfoFromHost(hosts[0])
		join := func(i int, seeds ...peer.AddrInfo) error {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			return nodetest.JoinAndWait(ctx, nodes[i], seeds...)
		}
		if err := errors.Join(join(0), join(1, seed), join(2, seed)); err != nil {
			t.Fatal(err)
		}
		if err := join(3, seed); err == nil {
			t.Error("a disallowed peer joined")
		}
		if s := nodes[0].Status(); s.Faults["peer is not allowed"] == 0 || s.Links != 2 {
			t.Errorf("faults %v, %d links", s.Faults, s.Links)
		}
		dials := nodes[1].Status().Dials
		if _, err := nodes[1].Routing().FindPeer(t.Context(), outsider); err == nil {
			t.Error("FindPeer found a disallowed peer")
		}
		if now := nodes[1].Status().Dials; now != dials {
			t.Errorf("%d connections were dialed", now-dials)
		}
		welcome.Store(true)
		time.Sleep(time.Minute)
		if err := join(3, seed); err != nil {
			t.Errorf("join after the peer was allowed: %v", err)
		}
	})
}

func TestPrivateOverlayRejectsNilFilter(t *testing.T) {
	t.Parallel()
	if _, err := tapestry.New(p2ptest.Loopback(t, 1, 1)[0], tapestry.WithAllow(nil)); !errors.Is(err, tapestry.ErrOption) {
		t.Errorf("error %v", err)
	}
}
