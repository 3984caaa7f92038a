package contract_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ipfs/boxo/ipns"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	routinghelpers "github.com/libp2p/go-libp2p-routing-helpers"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
)

func parallel(routers ...routing.Routing) routing.Routing {
	return routinghelpers.Parallel{Routers: routers, Validator: ipns.Validator{}}
}

func tiered(routers ...routing.Routing) routing.Routing {
	return routinghelpers.Tiered{Routers: routers, Validator: ipns.Validator{}}
}

// ComposableParallel waits for its first result on a mutex, which stops the clock of a bubble. It
// works here only because the old router stores every record on all of so few hosts.
func composable(routers ...routing.Routing) routing.Routing {
	var all []*routinghelpers.ParallelRouter
	for _, r := range routers {
		all = append(all, &routinghelpers.ParallelRouter{Router: r, IgnoreError: true})
	}
	return routinghelpers.NewComposableParallel(all)
}

// migrate moves a network from a kad-dht of its own to the system under test, host by host. A
// client goes first, and the bootstrap peer last. No call may become slow or miss anything.
func (w world) migrate(combine func(...routing.Routing) routing.Routing) {
	hosts := w.net.Hosts(4)
	seeds := func() []peer.AddrInfo { return []peer.AddrInfo{*host.InfoFromHost(hosts[0])} }
	routers, migrated := make([]routing.Routing, len(hosts)), make([]routing.Routing, len(hosts))
	for i, h := range hosts {
		old, err := dht.New(h, dht.ProtocolPrefix("/old"), dht.Mode(dht.ModeServer), dht.BootstrapPeersFunc(seeds))
		w.check("the old router", err)
		w.Cleanup(func() { old.Close() })
		routers[i] = old
	}
	time.Sleep(10 * time.Second) // bubble: TestLifeCycles
	for i, h := range slices.Backward(hosts) {
		p, _, err := w.new(h, settings{seeds: seeds, store: newStore(), client: i == len(hosts)-1})
		w.check("the new router", err)
		w.Cleanup(func() { p.Close() })
		routers[i], migrated[i] = combine(p, routers[i]), p
		time.Sleep(time.Minute) // bubble: TestLifeCycles
		w.useAll(routers, uint64(len(hosts)-i))
	}
	w.useAll(migrated, uint64(len(hosts)+1))
}

// useAll has each router publish, and the next one find the result.
func (w world) useAll(routers []routing.Routing, round uint64) {
	for i, r := range routers {
		ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
		defer cancel()
		began, next, content := time.Now(), routers[(i+1)%len(routers)], cidOf(w.T, fmt.Sprint(round, i))
		key, value := ipnsRecord(w.T, 10*round+uint64(i))
		// Either system reports an error while it has no peer. The old router has done the work then.
		putErr := errors.Join(r.Provide(ctx, content, true), r.PutValue(ctx, key, value))
		time.Sleep(time.Second) // bubble: TestLifeCycles; kad-dht does not wait for its puts.
		providers, hasValue := 0, false
		for range next.FindProvidersAsync(ctx, content, 0) {
			providers++
		}
		values, err := next.SearchValue(ctx, key)
		w.check("SearchValue", err)
		for v := range values {
			hasValue = hasValue || bytes.Equal(v, value)
		}
		if took := time.Since(began); providers == 0 || !hasValue || took > 3*time.Second {
			w.Errorf("round %d, host %d: %d providers, value found: %v, after %v; %v", round, i, providers, hasValue, took, putErr)
		}
	}
}
