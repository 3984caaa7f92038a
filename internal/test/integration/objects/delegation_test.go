package objects_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// A node starts providing content that it already publishes for a delegated provider, before or
// while that provider withdraws the content. The node's own publication must survive, whether the
// withdrawal is sent per object or as a batch.
func TestDelegatedWithdrawalKeepsOwnContent(t *testing.T) {
	t.Parallel()
	for _, others := range []int{0, 50} {
		t.Run(fmt.Sprintf("%d others", others), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testDelegatedWithdrawal(t, others) })
		})
	}
}

func testDelegatedWithdrawal(t *testing.T, others int) {
	hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(3, tapestry.HostOptions(tapestry.DefaultMaxLinks))
	nodes := nodetest.Overlay(t, hosts, func(int) []tapestry.Option {
		return []tapestry.Option{tapestry.WithDatastore(nodetest.NewDisk()), tapestry.WithDelegations()}
	})
	own := nodes[2].Routing()
	guest, err := nodes[2].Delegate(p2ptest.Key(3, 1).GetPublic())
	if err != nil {
		t.Fatal(err)
	}
	provide := map[string]func(cid.Cid) error{
		"Provide":        func(c cid.Cid) error { return own.Provide(t.Context(), c, true) },
		"StartProviding": func(c cid.Cid) error { return own.StartProviding(false, c.Hash()) },
		"ProvideOnce":    func(c cid.Cid) error { return own.ProvideOnce(c.Hash()) },
	}
	content := make(map[string]cid.Cid)
	guestObjects := nodetest.NamedGUIDs("other", others)
	for how := range provide {
		for _, when := range []time.Duration{-1000, 0, 3, 10} {
			name := fmt.Sprintf("%s %+d ms", how, when)
			hash, err := multihash.Sum([]byte(name), multihash.SHA2_256, -1)
			if err != nil {
				t.Fatal(err)
			}
			content[name] = cid.NewCidV1(cid.Raw, hash)
			guestObjects = append(guestObjects, tapestry.GUIDFromMultihash(hash))
			time.AfterFunc(time.Minute+when*time.Millisecond, func() {
				if err := provide[how](content[name]); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			})
		}
	}
	began := time.Now()
	if err := guest.Publish(t.Context(), guestObjects); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Until(began.Add(time.Minute))) // bubble: virtual time of the calling test
	if err := guest.Publish(t.Context(), nil); err != nil {
		t.Error(err)
	}
	time.Sleep(10 * time.Second) // bubble: virtual time of the calling test
	for name, c := range content {
		var found []peer.ID
		for info := range nodes[0].Routing().FindProvidersAsync(t.Context(), c, 0) {
			found = append(found, info.ID)
		}
		if !slices.Equal(found, []peer.ID{hosts[2].ID()}) {
			t.Errorf("%s: found %v", name, found)
		}
	}
	if left := nodes[2].Status().Published; left != len(content) {
		t.Errorf("%d objects are published, want %d", left, len(content))
	}
}
