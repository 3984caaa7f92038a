package calls_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// A slowNeighborStore takes a second to save the neighbors.
type slowNeighborStore struct {
	datastore.Batching
	saved atomic.Bool
}

func (s *slowNeighborStore) Put(ctx context.Context, k datastore.Key, b []byte) error {
	if k.Name() == "neighbors" {
		time.Sleep(time.Second) // bubble: virtual time of the calling test
		defer s.saved.Store(true)
	}
	return s.Batching.Put(ctx, k, b)
}

// A node that is killed without saved neighbors restarts in an overlay of its own.
func TestJoinWaitsUntilNeighborsAreSaved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(2)
		store := &slowNeighborStore{Batching: nodetest.NewDisk()}
		seed, n := nodetest.New(t, hosts[0]), nodetest.New(t, hosts[1], tapestry.WithDatastore(store))
		if err := errors.Join(seed.Join(t.Context()), n.Join(t.Context(), nodetest.Seeds(hosts[0])...)); err != nil {
			t.Fatal(err)
		}
		if !store.saved.Load() {
			t.Error("Join has returned before the neighbors were saved")
		}
	})
}
