// Command provide compares tapestry with the sweeping provider of go-libp2p-kad-dht when one host
// announces many keys.
//
//	go run -C bench ./provide -hosts 5 -keys 100000
//
// Each system in turn runs on libp2p hosts with the same identities and options, in this process,
// with QUIC on loopback and all state in memory. The command reports:
//
//   - The time until all keys are findable. For tapestry that is when ProvideMany returns. kad-dht
//     does not acknowledge records, so it is when each key has reached its first other host. Right
//     then, other hosts look up a random sample, and a miss fails the run.
//   - The CPU time (user and system) and the bytes sent (with UDP and IP headers) of all hosts,
//     until all replicas are stored and a settling period has passed. Both include the lookups.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multihash"
	"golang.org/x/sync/errgroup"
)

const (
	sampleSize = 200
	settleTime = 5 * time.Second // for background work, before and after the keys are announced
)

// A system is a content routing system on a set of hosts, the first of which provides.
type system interface {
	// start runs the system on the hosts and returns their routers.
	start(ctx context.Context, hosts []host.Host, keys int) ([]routing.ContentDiscovery, error)
	// provide announces keys, and returns when they are findable.
	provide(ctx context.Context, keys []multihash.Multihash) error
	// awaitReplicas returns when all replicas of the keys are stored.
	awaitReplicas(ctx context.Context) error
	close()
}

var systems = map[string]func() system{
	"tapestry":  func() system { return new(overlay) },
	"kad-dht":   func() system { return &kademlia{replicas: 20} }, // its default
	"kad-dht-4": func() system { return &kademlia{replicas: 4} },  // as many as tapestry has roots
}

func main() {
	log.SetFlags(0)
	hosts := flag.Int("hosts", 5, "number of hosts")
	count := flag.Int("keys", 100_000, "number of keys")
	names := flag.String("systems", "tapestry,kad-dht,kad-dht-4", "systems to measure")
	timeout := flag.Duration("timeout", 15*time.Minute, "time limit for each system")
	flag.Parse()
	if *hosts < 2 || *count < 1 {
		log.Fatal("want at least 2 hosts and 1 key")
	}
	keys := make([]multihash.Multihash, *count)
	for i := range keys {
		var err error
		if keys[i], err = multihash.Sum([]byte(strconv.Itoa(i)), multihash.SHA2_256, -1); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println("| hosts | keys | system | CPU, s | sent, MB | findable after, s |\n| --- | --- | --- | --- | --- | --- |")
	for name := range strings.SplitSeq(*names, ",") {
		if systems[name] == nil {
			log.Fatalf("unknown system %q: want tapestry, kad-dht or kad-dht-4", name)
		}
		r, err := measure(systems[name](), *hosts, keys, *timeout)
		if err != nil {
			log.Fatalf("%s: %v", name, err)
		}
		fmt.Printf("| %d | %d | %s | %.1f | %.1f | %.1f |\n", *hosts, *count, name, r.cpu.Seconds(), float64(r.bytes)/1e6, r.findable.Seconds())
	}
}

type result struct {
	cpu, findable time.Duration
	bytes         uint64
}

func measure(s system, hosts int, keys []multihash.Multihash, timeout time.Duration) (r result, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var c cluster
	defer c.close()
	if err := c.start(hosts); err != nil {
		return r, err
	}
	defer s.close()
	routers, err := s.start(ctx, c.hosts, len(keys))
	if err != nil {
		return r, fmt.Errorf("start: %w", err)
	}
	time.Sleep(settleTime)
	debug.FreeOSMemory() // Do not inherit the heap of the previous system.

	cpu, bytes, began := cpuTime(), c.sent(), time.Now()
	if err := s.provide(ctx, keys); err != nil {
		return r, fmt.Errorf("provide: %w", err)
	}
	r.findable = time.Since(began)
	if err := errors.Join(lookUpSample(ctx, routers[1:], c.hosts[0], keys), s.awaitReplicas(ctx)); err != nil {
		return r, err
	}
	time.Sleep(settleTime)
	r.cpu, r.bytes = cpuTime()-cpu, c.sent()-bytes
	return r, nil
}

// lookUpSample returns an error unless the routers find provider for a random sample of keys.
func lookUpSample(ctx context.Context, routers []routing.ContentDiscovery, provider host.Host, keys []multihash.Multihash) error {
	var lookups errgroup.Group
	lookups.SetLimit(20)
	for i := range sampleSize {
		c := cid.NewCidV1(cid.Raw, keys[rand.N(len(keys))])
		lookups.Go(func() error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			if found := <-routers[i%len(routers)].FindProvidersAsync(ctx, c, 1); found.ID != provider.ID() {
				return fmt.Errorf("lookup of %s: found %q, want %s", c, found.ID, provider.ID())
			}
			return nil
		})
	}
	return lookups.Wait()
}
