package records

import (
	"context"
	"fmt"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// InheritNeighbors gives a node that has never run the saved neighbors of the latest other identity
// in its datastore, which no other running node may share. The first host of an overlay has no
// seeds, so its clone would otherwise start a second overlay.
func InheritNeighbors(ctx context.Context, store datastore.Datastore, network string, self idspace.ID) error {
	own := NewStore(store, network, self)
	if generation, err := own.lastGeneration(ctx); err != nil || generation > 0 {
		return nil // NextGeneration reports the error.
	}
	neighbors, err := latestNeighbors(ctx, store, datastore.NewKey("/tapestry/"+network))
	if err == nil && neighbors != nil {
		err = own.put(ctx, neighborsKey, neighbors)
	}
	if err != nil {
		return fmt.Errorf("%w: saved neighbors of the former key: %w", ErrDatastore, err)
	}
	return nil
}

// latestNeighbors returns the encoded neighbors of the node with the highest generation, or nil.
func latestNeighbors(ctx context.Context, store datastore.Datastore, network datastore.Key) ([]byte, error) {
	latest, highest := new(Store), uint64(0)
	for e, err := range datastore.QueryIter(ctx, store, query.Query{Prefix: network.String(), KeysOnly: true}) {
		if err != nil {
			return nil, err
		}
		node := datastore.RawKey(e.Key).Parent()
		if node.Child(neighborsKey).String() != e.Key || node.Parent() != network {
			continue
		}
		former := &Store{store: namespace.Wrap(store, node)}
		if generation, err := former.lastGeneration(ctx); err == nil && generation > highest {
			latest, highest = former, generation
		}
	}
	return latest.get(ctx, neighborsKey)
}
