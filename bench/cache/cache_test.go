//go:build long

package cache

import (
	"fmt"
	"testing"

	"github.com/ipfs/boxo/bitswap"
	"github.com/ipfs/boxo/bitswap/client"
	"github.com/ipfs/boxo/bitswap/network/bsnet"
	"github.com/ipfs/boxo/blockstore"
	"github.com/ipfs/boxo/provider"
	blocks "github.com/ipfs/go-block-format"
	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
)

func newDatastore() datastore.Batching { return dssync.MutexWrap(datastore.NewMapDatastore()) }

func block(number int) blocks.Block { return blocks.NewBlock(fmt.Append(nil, "block ", number)) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A cache holds the latest blocks of a sequence. Like Kubo, it leaves announcements to boxo's
// provider system, and tells the router nothing when it collects a block.
type cache struct {
	blocks     blockstore.Blockstore
	provider   provider.System
	size, next int
}

func newCache(t *testing.T, m member, size int) *cache {
	store := blockstore.NewBlockstore(newDatastore())
	system, err := provider.New(newDatastore(), provider.Online(m.router), provider.KeyProvider(store.AllKeysChan))
	check(t, err)
	t.Cleanup(func() { system.Close() })
	return &cache{blocks: store, provider: system, size: size}
}

// advance adds the next block, and collects the oldest.
func (c *cache) advance(t *testing.T) {
	b := block(c.next)
	check(t, c.blocks.Put(t.Context(), b))
	check(t, c.provider.Provide(t.Context(), b.Cid(), true))
	check(t, c.blocks.DeleteBlock(t.Context(), block(c.next-c.size).Cid()))
	c.next++
}

// newBitswap returns an exchange that does not broadcast, so it depends on the router.
func newBitswap(t *testing.T, m member, store blockstore.Blockstore) *bitswap.Bitswap {
	return bitswap.New(t.Context(), bsnet.NewFromIpfsHost(m.host), m.router, store,
		bitswap.WithClientOption(client.BroadcastControlEnable(true)),
		bitswap.WithClientOption(client.BroadcastControlMaxPeers(0)))
}
