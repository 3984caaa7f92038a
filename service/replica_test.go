package service

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
	"github.com/tapestry-dolr/tapestry/internal/service/mux"
)

func TestPauseAbortsSessionOnlyRightAfterMove(t *testing.T) {
	a, b := multiaddr.StringCast("/ip4/192.0.2.1"), multiaddr.StringCast("/ip4/192.0.2.2")
	for name, c := range map[string]struct {
		addrs   []multiaddr.Multiaddr
		wait    time.Duration
		aborted bool
	}{
		"just moved":     {[]multiaddr.Multiaddr{a}, 0, true},
		"answered since": {[]multiaddr.Multiaddr{a}, time.Minute, false},
		"another order":  {[]multiaddr.Multiaddr{b, a}, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var running sync.WaitGroup
			defer running.Wait()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			near, far := net.Pipe()
			client := mux.New(near, mux.Config{OnChange: func() {}})
			running.Go(func() { client.Run(ctx) })
			running.Go(func() { mux.New(far, mux.Config{OnOpen: (*mux.Conn).Accept}).Run(ctx) })
			r := &replica{wake: job.NewSignal(), listed: true}
			r.setAddrs([]multiaddr.Multiaddr{a, b})
			r.link = &link{session: client, status: mux.Status{Ready: true, Unresponsive: true}}
			time.Sleep(time.Second)
			r.setAddrs(c.addrs)
			time.Sleep(c.wait)
			(&pool{picker: replicas.Picker[*replica]{Replicas: []*replica{r}}}).rank()
			if _, err := client.Open(ctx); (err != nil) != c.aborted {
				t.Errorf("%s: Open: %v", name, err)
			}
		})
	}
}
