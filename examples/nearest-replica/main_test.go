package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func TestClientsReachLiveServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		newHost := func() (host.Host, error) { return network.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks)), nil }
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var out strings.Builder
		if err := run(ctx, newHost, &out); err != nil {
			t.Fatalf("%v after\n%s", err, &out)
		}
		before, after, ok := strings.Cut(out.String(), " leaves\n")
		gone := before[strings.LastIndexByte(before, '\n')+1:]
		if !ok || strings.Count(before, "sunny") != 5 || strings.Count(after, "sunny") != 5 || strings.Contains(after, "says "+gone) {
			t.Errorf("got\n%s", &out)
		}
	})
}
