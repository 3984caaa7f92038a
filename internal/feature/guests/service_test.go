package guests

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"

	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func TestRecordsSurviveARunWithoutGuests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, disk := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host(), dssync.MutexWrap(datastore.NewMapDatastore())
		restart := func(cfg Config) *Store {
			s, err := OpenService(t.Context(), overlay.New(overlay.Config{Host: nodehost.New(h, "test"), Network: "test", Store: disk}), new(publisher.Publisher), cfg)
			if err != nil {
				t.Fatal(err)
			}
			return s.store
		}
		r, err := Open(signed(t, 0, time.Now(), time.Hour, "content"), time.Now())
		if err := errors.Join(err, restart(Config{MaxObjects: 10}).Add(t.Context(), r)); err != nil {
			t.Fatal(err)
		}
		if restart(Config{Delegations: true}).Has(r.GUIDs[0]) {
			t.Error("a node that accepts only delegations has the object of a guest")
		}
		if !restart(Config{MaxObjects: 10}).Has(r.GUIDs[0]) {
			t.Error("the record is lost")
		}
	})
}
