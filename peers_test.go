package tapestry_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func TestGetClosestPeers(t *testing.T) {
	for _, size := range []int{2, 8} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
				all := routingOverlay(t, net, size)
				r, last := all[0], all[size-1].Host().ID()
				if got, err := r.GetClosestPeers(t.Context(), string(last)); err != nil || got[0] != last {
					t.Errorf("for the ID of %v: %v, %v", last, got, err)
				}
				for i := range 50 {
					got, err := r.GetClosestPeers(t.Context(), fmt.Sprint("key ", i))
					if err != nil || len(got) == 0 || slices.Contains(got, r.Host().ID()) {
						t.Errorf("key %d: %v, %v", i, got, err)
					}
				}
				if _, err := r.GetClosestPeers(t.Context(), ""); !errors.Is(err, tapestry.ErrOption) {
					t.Errorf("empty key: %v", err)
				}
				if table := r.RoutingTable(); table.Size() != size-1 || !slices.Contains(table.ListPeers(), last) {
					t.Errorf("table: %v", table.ListPeers())
				}
			})
		})
	}
}

// The ID of an ECDSA key, like that of an RSA key, is only a hash of it.
func TestGetPublicKey(t *testing.T) {
	inPluginNet(t, func(t *testing.T, net *p2ptest.Net) {
		all := routingOverlay(t, net, 3)
		seeds := tapestry.WithSeeds(nodetest.Seeds(all[0].Host()))
		asker := newRouting(t, net.Host(), seeds, tapestry.WithMode(tapestry.ModeClient))
		for _, owner := range []string{"client", "value", "joining", "none"} {
			private, public, err := crypto.GenerateECDSAKeyPair(rand.Reader)
			if err != nil {
				t.Fatal(err)
			}
			id := must(peer.IDFromPublicKey(public))
			withKey := func(cfg *libp2p.Config) error {
				cfg.PeerKey = private
				return nil
			}
			if owner == "value" || owner == "joining" {
				if err := all[1].PutValue(t.Context(), routing.KeyForPublicKey(id), must(crypto.MarshalPublicKey(public))); err != nil {
					t.Fatal(err)
				}
			}
			switch owner {
			case "client":
				newRouting(t, net.Host(withKey), seeds, tapestry.WithMode(tapestry.ModeClient))
				pass(5 * time.Second)
			case "joining":
				member := newRouting(t, net.Host(withKey), seeds)
				pass(nodetest.SettleTime)
				tapestry.SeemJoining(member.Node())
				asker.Host().Peerstore().RemovePeer(id) // It may be the asker's router.
			}
			if asker.Host().Peerstore().PubKey(id) != nil {
				t.Fatalf("%s: the key is already known", owner)
			}
			ctx, cancel := context.WithTimeout(t.Context(), quickly)
			got, err := routing.GetPublicKey(asker, ctx, id)
			cancel()
			if owner == "none" && err != routing.ErrNotFound {
				t.Errorf("unknown key: %v", err)
			} else if owner != "none" && (err != nil || !got.Equals(public)) {
				t.Errorf("%s: %v, %v", owner, got, err)
			}
		}
	})
}
