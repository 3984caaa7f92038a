package register

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/failstore"
	dssync "github.com/ipfs/go-datastore/sync"

	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

func TestAdvertiserRetriesAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fails atomic.Bool
		disk := failstore.NewFailstore(dssync.MutexWrap(datastore.NewMapDatastore()), func(string) error {
			if fails.Load() {
				return errors.New("disk failure")
			}
			return nil
		})
		h := p2ptest.NewNet(t, p2ptest.Config{}).Host()
		n := overlay.New(overlay.Config{Host: nodehost.New(h, "test"), Network: "test", Roots: 1, Acks: 1, Store: disk})
		p, _, err := publisher.Open(t.Context(), n, publisher.Config{MaxServed: 10})
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Start(p2p.Config{}); err != nil {
			t.Fatal(err)
		}
		defer n.P2P.Close()
		if err := n.Join(t.Context()); err != nil {
			t.Fatal(err)
		}
		a := newAdvertiser(&Service{node: n, publisher: p})
		go a.run(t.Context())
		fails.Store(true)
		a.set("name", true)
		for _, want := range []bool{false, true} {
			time.Sleep(advertiseRetryInterval * 5 / 4)
			if served, _ := p.SplitServed([]pointers.Key{registerKey("name")}); (len(served) > 0) != want {
				t.Errorf("disk fails: %v; advertised: %v", fails.Load(), served)
			}
			fails.Store(false)
		}
	})
}
