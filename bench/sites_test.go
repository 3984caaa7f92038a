package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// Row labels for the topology of data centers.
const (
	rowSiteFind     = "data centers, a copy in the caller's: find one"
	rowSiteLocal    = "that provider is in the caller's data center, %"
	rowSiteEcho     = "data centers: find one, connect, echo"
	rowSiteEchoCost = "data centers: providers contacted and dials for one such call"
	rowSiteRace     = "data centers: find all, connect, first echo wins"
	rowSiteRaceCost = "data centers: providers contacted and dials for one such race"
	rowSiteLocate   = "`LocateObject`, first server"
	rowSiteMessage  = "`RouteToObject`, first message"
	rowUplink       = "replies in the 30 s after the uplink fails, find all and connect, %"
	rowUplinkFast   = "the same within 100 ms, %"
)

const (
	localRTT  = time.Millisecond // within a data center
	siteHosts = 10
)

func (w *world) numSites() int { return max(2, len(w.places)/siteHosts) }

// formSites moves host i to data center i modulo numSites. These are 8 to 190 ms apart.
func (w *world) formSites() {
	for i := range w.places {
		w.places[i] = w.places[i%w.numSites()]
		w.places[i].access = 2 * time.Millisecond
	}
}

// localQueries returns a query for each object that has a server in the given site, from another
// host of that site.
func (w *world) localQueries(rng *rand.Rand, all []object, site int) (queries []query) {
	for i := range all {
		for range 10 * len(w.hosts) {
			if q := w.randomQuery(rng, all[i:i+1]); q.from%w.numSites() == site && q.nearest == localRTT {
				queries = append(queries, q)
				break
			}
		}
	}
	return queries
}

// measureSites measures calls to objects with a copy in the caller's data center.
func (w *world) measureSites() {
	all, rng := w.objects(), rand.New(rand.NewPCG(w.seed, 40))
	w.provide(all)
	var queries []query
	for site := range w.numSites() {
		queries = append(queries, w.localQueries(rng, all, site)...)
	}
	var local atomic.Int64
	w.timeQueries(queries, rowSiteFind, func(ctx context.Context, w *world, q query) (time.Duration, error) {
		began := time.Now()
		p, found := <-w.routers[q.from].FindProvidersAsync(ctx, q.cid, 1)
		if !found {
			return 0, tapestry.ErrNotFound
		}
		for _, s := range q.servers {
			if w.hosts[s].ID() == p.ID && w.rtt(q.from, s) == localRTT {
				local.Add(1)
			}
		}
		return time.Since(began), nil
	})
	w.cells[rowSiteLocal] = percent(local.Load(), len(queries))
	w.countContacts(rowSiteEchoCost, len(queries), func() { w.timeQueries(queries, rowSiteEcho, firstEcho(1)) })
	w.countContacts(rowSiteRaceCost, len(queries), func() { w.timeQueries(queries, rowSiteRace, firstEcho(0)) })
	if w.nodes != nil {
		w.timeQueries(queries, rowSiteLocate, firstServer)
		w.timeQueries(queries, rowSiteMessage, viaMessage())
	}
	w.measureUplinkFailure(w.localQueries(rng, all, 0))
}

// firstServer is the strategy that waits for the first result of LocateObject.
func firstServer(ctx context.Context, w *world, q query) (time.Duration, error) {
	began := time.Now()
	for _, err := range w.nodes[q.from].LocateObject(ctx, tapestry.GUIDFromMultihash(q.cid.Hash()), tapestry.ProvidersApp) {
		return time.Since(began), err
	}
	return 0, tapestry.ErrNotFound
}

// measureUplinkFailure isolates the first data center, and spreads its queries over 30 s.
func (w *world) measureUplinkFailure(queries []query) {
	var site []int
	for i := 0; i < len(w.hosts); i += w.numSites() {
		site = append(site, i)
	}
	w.net.Partition(site...)
	var work sync.WaitGroup
	var replies, fast atomic.Int64
	for _, q := range queries {
		work.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
			defer cancel()
			took, err := firstEcho(0)(ctx, w, q)
			if err != nil {
				return
			}
			replies.Add(1)
			if took <= 100*time.Millisecond {
				fast.Add(1)
			}
		})
		time.Sleep(30 * time.Second / time.Duration(len(queries))) // bubble: the caller's
	}
	work.Wait()
	w.cells[rowUplink], w.cells[rowUplinkFast] = percent(replies.Load(), len(queries)), percent(fast.Load(), len(queries))
}

func percent(part int64, total int) string {
	return fmt.Sprintf("%.1f", 100*float64(part)/float64(total))
}
