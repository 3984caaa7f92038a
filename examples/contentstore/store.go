package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ipfs/boxo/bitswap"
	"github.com/ipfs/boxo/bitswap/client"
	"github.com/ipfs/boxo/bitswap/network/bsnet"
	"github.com/ipfs/boxo/bitswap/tracer"
	"github.com/ipfs/boxo/blockservice"
	"github.com/ipfs/boxo/blockstore"
	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	"github.com/multiformats/go-multihash"
	"github.com/tapestry-dolr/tapestry"
)

// providerSearchDelay is how long bitswap waits for a block before it looks up other providers.
const providerSearchDelay = time.Second

// maxWanted is the number of blocks requested at a time. Bitswap servers drop long want lists.
const maxWanted = 256

// store holds blocks, serves them over bitswap, and fetches missing blocks from the nearest
// provider.
type store struct {
	routing *tapestry.Routing
	blocks  blockservice.BlockService
}

// open returns a store for the router's host. If watch is not nil, it traces bitswap's messages.
func open(ctx context.Context, router *tapestry.Routing, data datastore.Batching, watch tracer.Tracer) *store {
	options := []bitswap.Option{
		// By default, bitswap broadcasts each request to all connected hosts. That is unnecessary here,
		// because the overlay locates the providers.
		bitswap.WithClientOption(client.BroadcastControlEnable(true)),
		bitswap.WithClientOption(client.BroadcastControlLocalPeers(true)),
		bitswap.WithClientOption(client.BroadcastControlPeeredPeers(true)),
		bitswap.ProviderSearchDelay(providerSearchDelay),
	}
	if watch != nil {
		options = append(options, bitswap.WithTracer(watch))
	}
	local := blockstore.NewBlockstore(data)
	exchange := bitswap.New(ctx, bsnet.NewFromIpfsHost(router.Host()), nearest{router.Node()}, local, options...)
	return &store{routing: router, blocks: blockservice.New(local, exchange)}
}

func (s *store) close() error { return s.blocks.Close() }

// add stores a file or directory and publishes all its blocks. The same content gets the same CID
// on every host.
func (s *store) add(ctx context.Context, path string) (cid.Cid, error) {
	root, err := s.importPath(ctx, path)
	if err != nil {
		return cid.Undef, err
	}
	return root.cid, s.provide(ctx, root.cid)
}

// get fetches the DAG under root, publishes its blocks from this host, and writes the files to
// path, which must not exist.
func (s *store) get(ctx context.Context, root cid.Cid, path string) error {
	if _, err := s.put(ctx, cid.Raw, nil); err != nil { // Bitswap does not deliver the empty block.
		return err
	}
	if err := s.provide(ctx, root); err != nil {
		return err
	}
	return s.export(ctx, root, path)
}

// provide publishes all blocks of the DAG under root, after fetching the missing ones.
func (s *store) provide(ctx context.Context, root cid.Cid) error {
	ctx, cancel := context.WithCancel(ctx) // ends the session
	defer cancel()
	session := blockservice.NewSession(ctx, s.blocks)
	keys := []multihash.Multihash{root.Hash()}
	seen := cid.NewSet()
	for queue := []cid.Cid{root}; len(queue) > 0; {
		wanted := slices.Clone(queue[:min(len(queue), maxWanted)])
		queue = queue[len(wanted):]
		links, err := fetchLinks(ctx, session, wanted)
		if err != nil {
			return err
		}
		for _, l := range links {
			if seen.Visit(l.cid) {
				queue = append(queue, l.cid)
				keys = append(keys, l.cid.Hash())
			}
		}
	}
	return s.routing.ProvideMany(ctx, keys)
}

// fetchLinks fetches the wanted blocks, and returns their links.
func fetchLinks(ctx context.Context, session *blockservice.Session, wanted []cid.Cid) ([]link, error) {
	var links []link
	missing := len(wanted)
	for b := range session.GetBlocks(ctx, wanted) {
		node, err := decode(b)
		if err != nil {
			return nil, err
		}
		links = append(links, node.links...)
		missing--
	}
	if missing > 0 {
		return nil, cmp.Or(ctx.Err(), fmt.Errorf("%d blocks are unavailable", missing))
	}
	return links, nil
}
