package publisher

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/failstore"
	dssync "github.com/ipfs/go-datastore/sync"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/test/logtest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

func TestJournalFailuresInBackgroundAreLogged(t *testing.T) {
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
		p, _, err := Open(t.Context(), n, Config{MaxServed: 10})
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Start(p2p.Config{}); err != nil {
			t.Fatal(err)
		}
		defer n.P2P.Close()
		keys := []pointers.Key{{GUID: idspace.ID{1}, App: "app"}}
		for _, failing := range []bool{false, true} {
			entries := p.journal.Lock(keys...)
			err := errors.Join(entries.MarkPublished(t.Context()), entries.MarkWithdrawn(t.Context()))
			entries.Unlock()
			if err != nil {
				t.Fatal(err)
			}
			fails.Store(failing)
			logged := logtest.Warnings(t, "tapestry/pub", func() { p.removeWithdrawn(t.Context(), keys) })
			if strings.Contains(logged, "cannot remove withdrawn") != failing {
				t.Errorf("disk fails: %v; logged %q", failing, logged)
			}
		}

		fails.Store(false)
		entries := p.journal.Lock(keys...)
		err = entries.MarkPublished(t.Context())
		entries.Unlock()
		logged := logtest.Warnings(t, "tapestry/pub", func() {
			p.execute(t.Context(), replayPublish, keys, func(pointers.Key, error) {})
		})
		if err != nil || !strings.Contains(logged, "cannot republish") {
			t.Errorf("replay without an overlay: %v; logged %q", err, logged)
		}
	})
}
