package content_test

import (
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
	"github.com/tapestry-dolr/tapestry/transfer"
)

func TestFetchWaitsOnlyForLastServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		o.SetRTT("near", "far", 50*time.Millisecond)
		n := o.Add("near")
		item, err := content.Hash(fstest.MapFS{"file": {Data: make([]byte, 100_000)}}, "file")
		if err != nil {
			t.Fatal(err)
		}
		shelf := new(content.Shelf)
		shelf.Put(item)
		var last tapestry.ID
		for i, zone := range []string{"near", "far"} {
			s := o.Add(zone)
			s.Handle(content.App, &content.Server{Node: s.ID(), Shelf: shelf})
			s.Handle(transfer.App, transfer.Server{Store: shelf})
			last = s.ID()
			if err := s.PublishObject(t.Context(), item.GUID, content.App); err != nil {
				t.Fatal(err)
			}
			nodetest.Saturate(t, n, s, []time.Duration{time.Hour, 3 * time.Second}[i])
		}
		began := time.Now()
		f, err := content.Fetch(t.Context(), n, item.GUID, new(memory))
		if took := time.Since(began); err != nil || f.From.ID != last || took > 5*time.Second {
			t.Errorf("after %d attempts and %v: %v", f.Attempts, took, err)
		}
	})
}
