package bootstrap

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// admitsOne is a Node that admits only testPeer(1).
type admitsOne struct{ Node }

func (admitsOne) IsMember(p peer.ID) bool { return p == testPeer(1).ID }

func TestUnadmittedHostsDisplaceNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(admitsOne{}, nil, Config{Saved: testIDs(2, 3, 4, 5, 6, 7, 8)})
		for _, p := range testPeers(1, 11, 12, 13, 14, 15) {
			b.AddNeighborSeed(p.ID)
		}
		seeds := b.sampleSaved()
		for _, id := range testIDs(1, 2, 3, 4, 5, 6, 7, 8, 15) {
			if !slices.Contains(seeds, id) {
				t.Errorf("%v is no seed", id)
			}
		}
		time.Sleep(candidateTTL - 1)
		stranger := testIDs(15)[0]
		if slices.Contains(b.Contacts(), stranger) || !slices.Contains(b.sampleSaved(), stranger) {
			t.Error("an unadmitted host should be a seed, but no contact")
		}
		time.Sleep(time.Nanosecond)
		if got := len(b.sampleSaved()); got != MaxNeighborSeeds {
			t.Errorf("%d seeds remain, want %d", got, MaxNeighborSeeds)
		}
	})
}
