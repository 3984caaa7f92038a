package transfer_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
	"github.com/tapestry-dolr/tapestry/transfer"
)

func TestDownloadWaitsForStreamOnlyAsLastResort(t *testing.T) {
	for _, c := range []struct {
		busy   []time.Duration // by server
		within time.Duration
	}{
		{[]time.Duration{time.Hour, time.Hour, 0}, time.Second},
		{[]time.Duration{3 * time.Second}, 4 * time.Second},
		{[]time.Duration{time.Hour, 90 * time.Second}, 2 * time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := tapestrytest.NewOverlay()
			defer o.Close()
			n, data := o.Add(""), random(1, 1000)
			var servers []tapestry.Replica
			for _, d := range c.busy {
				s := o.Add("")
				s.Handle(transfer.App, transfer.Server{Store: storeOf(data)})
				if d > 0 {
					nodetest.Saturate(t, n, s, d)
				}
				servers = append(servers, tapestry.Replica{ID: s.ID(), Peer: *host.InfoFromHost(s.Host())})
			}
			d := transfer.Download{
				Node: n, Servers: func(context.Context) []tapestry.Replica { return servers },
				Write: func(transfer.Chunk) error { return nil },
			}
			ctx, cancel := context.WithTimeout(t.Context(), c.within)
			defer cancel()
			_, err := d.Run(ctx, []transfer.Item{{GUID: tapestry.GUIDFromBytes(data)}})
			if err != nil {
				t.Errorf("servers busy for %v: %v", c.busy, err)
			}
		})
	}
}
