package cache

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	"github.com/tapestry-dolr/tapestry"
)

func TestRootChecksClaims(t *testing.T) {
	const id = peer.ID("\x00\x01a") // an identity multihash
	addr := multiaddr.StringCast("/ip4/192.0.2.1/tcp/1")
	for _, test := range []struct {
		from        peer.ID
		addrs, zone int
		ok          bool
	}{
		{id, 0, 0, true}, {id, 1, maxZoneSize, true}, {id, 1000, 1, true},
		{id, 1, maxZoneSize + 1, false}, {id, 10_000, 0, false}, {"\x00\x01b", 1, 0, false},
	} {
		by := peer.AddrInfo{ID: id, Addrs: slices.Repeat([]multiaddr.Multiaddr{addr}, test.addrs)}
		text, err := json.Marshal(claimRequest{By: by, Zone: strings.Repeat("z", test.zone)})
		if err != nil {
			t.Fatal(err)
		}
		reply, err := new(Claims).Deliver(t.Context(), tapestry.Message{From: tapestry.NodeIDFromPeer(test.from), Payload: text})
		if (err == nil) != test.ok || len(reply) > 2*maxAddrsSize {
			t.Errorf("%+v: %d bytes, %v", test, len(reply), err)
		}
	}
}

func TestRootLimitsEachMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Claims
		greedy, other := peer.AddrInfo{ID: "greedy"}, peer.AddrInfo{ID: "other"}
		for range 2 {
			for i := range claimQuota + 1 {
				key := queueKey{guid: tapestry.GUID{byte(i), byte(i >> 8)}}
				c.take(key.guid, claimRequest{By: greedy})
				if holder := c.take(key.guid, claimRequest{By: other}); (holder.ID == greedy.ID) != (i < claimQuota) {
					t.Fatalf("claim %d is held by %s", i, string(holder.ID))
				}
				at, again := c.queues.join(key, greedy), c.queues.join(key, greedy)
				if (at.Position == 1) != (i < queueQuota) || again != at {
					t.Fatalf("queue %d: got %v, and then %v", i, at, again)
				}
			}
			time.Sleep(claimTTL)
		}
	})
}
