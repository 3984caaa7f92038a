package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/ipfs/boxo/bitswap"
	"github.com/ipfs/boxo/bitswap/client"
	"github.com/ipfs/boxo/bitswap/network/bsnet"
	"github.com/ipfs/boxo/bitswap/tracer"
	"github.com/ipfs/boxo/blockservice"
	"github.com/ipfs/boxo/blockstore"
	chunk "github.com/ipfs/boxo/chunker"
	"github.com/ipfs/boxo/files"
	"github.com/ipfs/boxo/ipld/merkledag"
	unixfile "github.com/ipfs/boxo/ipld/unixfs/file"
	"github.com/ipfs/boxo/ipld/unixfs/importer/balanced"
	"github.com/ipfs/boxo/ipld/unixfs/importer/helpers"
	unixio "github.com/ipfs/boxo/ipld/unixfs/io"
	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	format "github.com/ipfs/go-ipld-format"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/multiformats/go-multihash"
	"github.com/tapestry-dolr/tapestry"
)

// providerSearchDelay is how long bitswap waits for a block before it looks up other providers.
const providerSearchDelay = time.Second

// store holds blocks, serves them over bitswap, and fetches missing blocks from the nearest
// provider.
type store struct {
	routing  *tapestry.Routing
	blocks   blockstore.Blockstore
	exchange *bitswap.Bitswap
	dag      format.DAGService
}

// open returns a store for host h, whose node has joined an overlay. If watch is not nil, it traces
// bitswap's messages.
func open(ctx context.Context, h host.Host, node *tapestry.Node, data datastore.Batching, watch tracer.Tracer) *store {
	s := &store{routing: node.Routing(), blocks: blockstore.NewBlockstore(data)}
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
	s.exchange = bitswap.New(ctx, bsnet.NewFromIpfsHost(h), nearest{node}, s.blocks, options...)
	s.dag = merkledag.NewDAGService(blockservice.New(s.blocks, s.exchange))
	return s
}

func (s *store) close() error { return s.exchange.Close() }

// add stores a file or directory and publishes all its blocks. The same content gets the same CID
// on every host.
func (s *store) add(ctx context.Context, path string) (cid.Cid, error) {
	root, err := s.importPath(ctx, path)
	if err != nil {
		return cid.Undef, err
	}
	return root.Cid(), s.provide(ctx, root.Cid())
}

// provide publishes all blocks of the DAG under root, which must be stored locally.
func (s *store) provide(ctx context.Context, root cid.Cid) error {
	local := merkledag.NewDAGService(blockservice.New(s.blocks, nil))
	var keys []multihash.Multihash
	err := merkledag.Walk(ctx, merkledag.GetLinksDirect(local), root, func(c cid.Cid) bool {
		keys = append(keys, c.Hash())
		return true
	})
	if err != nil {
		return err
	}
	return s.routing.ProvideMany(ctx, keys)
}

// importPath splits the file or directory at path into blocks and stores them.
func (s *store) importPath(ctx context.Context, path string) (format.Node, error) {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, err
	case info.Mode().IsRegular():
		return s.importFile(path)
	case !info.IsDir():
		return nil, fmt.Errorf("%s: not a regular file or directory", path)
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}
	dir, err := unixio.NewDirectory(s.dag)
	if err != nil {
		return nil, err
	}
	dir.SetCidBuilder(merkledag.V1CidPrefix())
	for _, e := range entries {
		if e.Type()&^fs.ModeDir != 0 {
			continue // skip symbolic links and special files
		}
		child, err := s.importPath(ctx, filepath.Join(path, e.Name()))
		if err == nil {
			err = dir.AddChild(ctx, e.Name(), child)
		}
		if err != nil {
			return nil, err
		}
	}
	root, err := dir.GetNode()
	if err != nil {
		return nil, err
	}
	return root, s.dag.Add(ctx, root)
}

func (s *store) importFile(path string) (format.Node, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	params := helpers.DagBuilderParams{
		Dagserv: s.dag, Maxlinks: helpers.DefaultLinksPerBlock, RawLeaves: true, CidBuilder: merkledag.V1CidPrefix(),
	}
	builder, err := params.New(chunk.NewSizeSplitter(f, chunk.DefaultBlockSize))
	if err != nil {
		return nil, err
	}
	return balanced.Layout(builder)
}

// get fetches the DAG under root, publishes its blocks from this host, and writes the files to
// path, which must not exist.
func (s *store) get(ctx context.Context, root cid.Cid, path string) error {
	if err := merkledag.FetchGraph(ctx, root, s.dag); err != nil {
		return err
	}
	if err := s.provide(ctx, root); err != nil {
		return err
	}
	node, err := s.dag.Get(ctx, root)
	if err != nil {
		return err
	}
	file, err := unixfile.NewUnixfsFile(ctx, s.dag, node)
	if err != nil {
		return err
	}
	defer file.Close()
	return files.WriteTo(file, path)
}
