//go:build long

package cache

import (
	"context"
	"flag"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/boxo/blockstore"
	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
	"github.com/libp2p/go-libp2p"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/metrics"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

var (
	hosts   = flag.Int("hosts", 4, "number of hosts, at least 2")
	perHour = flag.Int("blocks", 50, "blocks that enter and leave the cache per hour")
)

const (
	provideTTL = 48 * time.Hour // as in kad-dht
	// announceTime covers the first announcements of an hour's blocks.
	announceTime = 30 * time.Second
	// goneDays is the age at which a block is no longer listed: a day in the cache, and provideTTL.
	goneDays = 3
	// maxGrowth bounds the ratio of the last two days' usage to that of the two before. Without
	// expiry, the number of objects would grow by 1.44.
	maxGrowth = 1.15
)

type member struct {
	host   host.Host
	router routing.Routing
	store  datastore.Batching // the router's
}

type startFunc func(t *testing.T, m member, seeds []peer.AddrInfo) routing.Routing

func startTapestry(t *testing.T, m member, seeds []peer.AddrInfo) routing.Routing {
	n, err := tapestry.New(m.host, tapestry.WithDatastore(m.store), tapestry.WithProvideTTL(provideTTL))
	check(t, err)
	t.Cleanup(func() { n.Close() })
	check(t, n.Join(t.Context(), seeds...))
	return n.Routing()
}

func startKad(t *testing.T, m member, seeds []peer.AddrInfo) routing.Routing {
	d, err := dht.New(m.host, dht.Mode(dht.ModeServer), dht.ProtocolPrefix("/bench"), dht.Datastore(m.store), dht.BootstrapPeers(seeds...))
	check(t, err)
	t.Cleanup(func() { d.Close() })
	check(t, d.Bootstrap(t.Context()))
	return d
}

// TestWeek runs a cache of constant size whose content turns over daily. Every cached block is
// found, collected ones disappear, and tapestry's heap, datastores and traffic level off.
func TestWeek(t *testing.T) {
	t.Run("tapestry", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			for name, days := range newWorld(t, startTapestry).runWeek() {
				if growth := (days[5] + days[6]) / (days[3] + days[4]); growth > maxGrowth {
					t.Errorf("%s: growth by a factor of %.2f in two days", name, growth)
				}
			}
		})
	})
	t.Run("kad-dht", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { newWorld(t, startKad).runWeek() })
	})
}

// A world has a cache on its first member, and a reader on its last.
type world struct {
	t        *testing.T
	members  []member
	cache    *cache
	traffic  meter
	baseline float64 // the heap before the start, in MB
}

// A meter counts the bytes written to streams. libp2p's own counter cannot run in a bubble.
type meter struct {
	metrics.Reporter
	sent atomic.Int64
}

func (m *meter) LogSentMessage(size int64)                      { m.sent.Add(size) }
func (*meter) LogRecvMessage(int64)                             {}
func (*meter) LogSentMessageStream(int64, protocol.ID, peer.ID) {}
func (*meter) LogRecvMessageStream(int64, protocol.ID, peer.ID) {}

func newWorld(t *testing.T, start startFunc) *world {
	w := &world{t: t, baseline: heapMB()}
	var seeds []peer.AddrInfo
	for _, h := range p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(*hosts, tapestry.HostOptions(tapestry.DefaultMaxLinks), libp2p.BandwidthReporter(&w.traffic)) {
		m := member{host: h, store: newDatastore()}
		m.router = start(t, m, seeds)
		w.members = append(w.members, m)
		seeds = append(seeds, *host.InfoFromHost(h))
	}
	time.Sleep(15 * time.Minute) // bubble: the caller's; fills the routing tables
	w.traffic.sent.Store(0)
	time.Sleep(time.Hour) // bubble: the caller's
	t.Logf("without blocks: traffic %.1f MB a day", 24*float64(w.traffic.sent.Load())/1e6)
	w.cache = newCache(t, w.members[0], 24**perHour)
	return w
}

// runWeek returns the daily usage of all hosts in MB, by resource. Sizes are means of hourly
// samples, and traffic excludes that of the checks.
func (w *world) runWeek() map[string][7]float64 {
	var heap, stored, traffic [7]float64
	for day := range 7 {
		w.traffic.sent.Store(0)
		announcing := 0.0
		for range 24 {
			before := w.traffic.sent.Load()
			for range *perHour {
				w.cache.advance(w.t)
			}
			time.Sleep(announceTime) // bubble: the caller's
			announcing += float64(w.traffic.sent.Load()-before) / 1e6
			time.Sleep(time.Hour - announceTime) // bubble: the caller's
			heap[day] += (heapMB() - w.baseline) / 24
			stored[day] += w.storedMB() / 24
		}
		traffic[day] = float64(w.traffic.sent.Load()) / 1e6
		w.t.Logf("day %d: heap %.1f MB, datastores %.2f MB, traffic %.1f MB, of which %.1f right after new blocks",
			day+1, heap[day], stored[day], traffic[day], announcing)
		w.checkLookups(day)
		w.checkFetches()
	}
	return map[string][7]float64{"heap": heap, "datastores": stored, "traffic": traffic}
}

func (w *world) reader() member { return w.members[len(w.members)-1] }

func (w *world) checkLookups(day int) {
	if found := w.listed(day); found != w.cache.size {
		w.t.Errorf("%d of %d cached blocks are found", found, w.cache.size)
	}
	// At first these blocks have never existed. Looking them up gives all days the same load.
	if found := w.listed(day - goneDays); found > 0 {
		w.t.Errorf("%d collected blocks are still listed", found)
	}
}

// listed looks up all blocks of a day at once, and counts those that have a provider.
func (w *world) listed(day int) int {
	var found atomic.Int64
	var lookups sync.WaitGroup
	for i := range w.cache.size {
		lookups.Go(func() {
			for range w.reader().router.FindProvidersAsync(w.t.Context(), block(day*w.cache.size+i).Cid(), 1) {
				found.Add(1)
			}
		})
	}
	lookups.Wait()
	return int(found.Load())
}

// checkFetches fetches a block of each hour. Bitswap runs only meanwhile, because its ten timer
// events per second would dominate the test's CPU time.
func (w *world) checkFetches() {
	defer newBitswap(w.t, w.members[0], w.cache.blocks).Close()
	exchange := newBitswap(w.t, w.reader(), blockstore.NewBlockstore(newDatastore()))
	defer exchange.Close()
	ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Minute)
	defer cancel()
	for number := w.cache.next - w.cache.size; number < w.cache.next; number += *perHour {
		_, err := exchange.GetBlock(ctx, block(number).Cid())
		check(w.t, err)
	}
}

func (w *world) storedMB() (size float64) {
	for _, m := range w.members {
		for e, err := range datastore.QueryIter(w.t.Context(), m.store, query.Query{}) {
			check(w.t, err)
			size += float64(len(e.Key)+len(e.Value)) / 1e6
		}
	}
	return size
}

func heapMB() float64 {
	runtime.GC()
	runtime.GC() // empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc) / 1e6
}
