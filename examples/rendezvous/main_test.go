package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	mocknet "github.com/libp2p/go-libp2p/p2p/net/mock"
)

// Each host knows only the previous one, and the last one is in another room.
func TestHostsInARoomFindEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rooms := []string{"lobby", "lobby", "lobby", "attic"}
		net, err := mocknet.FullMeshLinked(len(rooms))
		if err != nil {
			t.Fatal(err)
		}
		defer net.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		outs := make([]strings.Builder, len(rooms))
		var running sync.WaitGroup
		var previous []string
		for i, h := range net.Hosts() {
			addresses := previous
			previous = []string{fmt.Sprintf("%s/p2p/%s", h.Addrs()[0], h.ID())}
			running.Go(func() {
				if err := run(ctx, h, rooms[i], addresses, &outs[i]); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(time.Second)
		}
		running.Wait()
		for i, want := range []int{2, 2, 2, 0} {
			if got := outs[i].String(); strings.Count(got, "found") != want {
				t.Errorf("host %d has not found %d others:\n%s", i, want, got)
			}
		}
	})
}
