package bench

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

var (
	size = flag.Int("hosts", 12, "number of hosts")
	seed = flag.Uint64("seed", 1, "random seed")
)

// Row labels of the result table.
const (
	rowAll           = "`FindProvidersAsync`, count 0: first provider named"
	rowOne           = "`FindProvidersAsync`, count 1: provider named"
	rowOneEcho       = "find one, connect, echo"
	rowAllEcho       = "find all, connect, first echo wins"
	rowOneCost       = "providers contacted and dials for find one, connect, echo"
	rowAllCost       = "the same for find all"
	rowStream        = "`OpenStream`, echo"
	rowMessage       = "`RouteToObject`"
	rowAgain         = "`RouteToObject`, the second message to the same object"
	rowRaced         = "`RouteToObject`, raced"
	rowMissing       = "missing key, ms"
	rowPublish       = "one publish, kB / packets"
	rowFind          = "find one, kB / packets"
	rowFrames        = "frames for one message"
	rowFramesFind    = "the same for finding one"
	rowFramesMiss    = "the same for a missing key"
	rowFramesPublish = "the same for one publish"
	rowMiss          = "missing key, kB / packets"
	rowDialsFind     = "dials for finding one"
	rowDialsMiss     = "dials for a missing key"
	rowIdle          = "idle host, B/s"
	rowServing       = "idle host that serves 8 objects, B/s"
	rowMemory        = "heap and stacks of such an idle host, MiB"
	rowMemBusy       = "the same right after the questions, MiB"
	rowCPU           = "processor time of all hosts for one message, ms"
	rowCPUFind       = "the same for finding one, ms"
	rowCPUBegin      = "the same for one publish, ms"
	rowCrash         = "replies in the minute after a fifth crashed, find all and connect, %"
	rowCrashMsg      = "the same, `RouteToObject`, %"
	rowCrashRac      = "the same, `RouteToObject`, raced, %"
)

var rows = []string{
	rowAll, rowOne, rowOneEcho, rowAllEcho, rowStream, rowMessage, rowAgain, rowRaced, rowMissing, rowPublish, rowFind, rowMiss,
	rowFrames, rowFramesFind, rowFramesMiss, rowFramesPublish, rowDialsFind, rowDialsMiss,
	rowIdle, rowServing, rowMemory, rowMemBusy, rowCPU, rowCPUFind, rowCPUBegin, rowCrash, rowCrashMsg, rowCrashRac,
	rowOneCost, rowAllCost,
	rowSiteFind, rowSiteLocal, rowSiteEcho, rowSiteEchoCost, rowSiteRace, rowSiteRaceCost, rowSiteLocate, rowSiteMessage, rowUplink, rowUplinkFast,
}

// TestCompare prints a table that compares both systems; -run can select a system or a topology. It
// fails if a publish or lookup fails while all hosts are up.
func TestCompare(t *testing.T) {
	columns := map[string]map[string]string{}
	for _, s := range systems {
		columns[s.name] = map[string]string{}
		run := func(topology string, measure func(*world)) {
			t.Run(s.name+"-"+topology, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newWorld(t, *size, *seed)
					w.cells = columns[s.name]
					measure(w)
				})
			})
		}
		run("internet", func(w *world) {
			s.start(w)
			w.measure()
			w.measureCrash()
		})
		run("sites", func(w *world) {
			w.formSites()
			s.start(w)
			w.measureSites()
		})
	}
	fmt.Printf("%d hosts, seed %d. Ratios are p50 / p90 over the round trip to the nearest server.\n\n", *size, *seed)
	head, rule := "|", "| ---"
	for _, s := range systems {
		head, rule = head+" | "+s.name, rule+" | ---"
	}
	fmt.Printf("%s |\n%s |\n", head, rule)
	for _, row := range rows {
		line := "| " + row
		for _, s := range systems {
			line += " | " + cmp.Or(columns[s.name][row], "–")
		}
		fmt.Println(line + " |")
	}
}

func (w *world) measure() {
	w.measureIdle(rowIdle)
	all := w.objects()
	w.publish(all)
	w.measureIdle(rowServing)
	w.measureMemory(rowMemory)
	w.measureQueries(all, rowAll, costRows{}, firstProvider(0))
	w.measureQueries(all, rowOne, costRows{rowFind, rowFramesFind, rowCPUFind, rowDialsFind}, firstProvider(1))
	w.countContacts(rowOneCost, w.numQueries(), func() { w.measureQueries(all, rowOneEcho, costRows{}, firstEcho(1)) })
	w.countContacts(rowAllCost, w.numQueries(), func() { w.measureQueries(all, rowAllEcho, costRows{}, firstEcho(0)) })
	if w.nodes != nil {
		w.measureQueries(all, rowStream, costRows{}, viaStream)
		w.measureQueries(all, rowMessage, costRows{frames: rowFrames, cpu: rowCPU}, viaMessage())
		w.measureQueries(all, rowAgain, costRows{}, secondMessage)
		w.measureQueries(all, rowRaced, costRows{}, viaMessage(tapestry.Raced()))
	}
	w.measureMisses()
	w.measureMemory(rowMemBusy)
}

func (w *world) publish(all []object) {
	before := w.usage()
	w.provide(all)
	w.recordCost(costRows{traffic: rowPublish, frames: rowFramesPublish, cpu: rowCPUBegin}, before, len(all)*replicas)
}

func (w *world) provide(all []object) {
	forEach(len(all)*replicas, func(ctx context.Context, i int) {
		o := all[i/replicas]
		if err := w.routers[o.servers[i%replicas]].Provide(ctx, o.cid, true); err != nil {
			w.t.Errorf("publish: %v", err)
		}
	})
	time.Sleep(5 * time.Second) // bubble: the caller's; lets background work finish
}

func (w *world) numQueries() int { return 5 * len(w.hosts) }

// measureQueries runs numQueries queries with the given strategy. It records their latency,
// relative to the RTT to the nearest server, in row, and their cost in costs.
func (w *world) measureQueries(all []object, row string, costs costRows, by strategy) {
	rng := rand.New(rand.NewPCG(w.seed, uint64(5+slices.Index(rows, row))))
	queries := make([]query, w.numQueries())
	for i := range queries {
		queries[i] = w.randomQuery(rng, all)
	}
	before := w.usage()
	w.timeQueries(queries, row, by)
	w.recordCost(costs, before, len(queries))
}

func (w *world) timeQueries(queries []query, row string, by strategy) {
	ratios := make([]float64, len(queries))
	forEach(len(queries), func(ctx context.Context, i int) {
		took, err := by(ctx, w, queries[i])
		if err != nil {
			w.t.Errorf("%s: %v", row, err)
		}
		ratios[i] = float64(took) / float64(queries[i].nearest)
	})
	time.Sleep(3 * time.Second) // bubble: the caller's; lets background work finish
	w.cells[row] = spread("%.2f / %.2f", ratios)
}

func spread(format string, all []float64) string {
	slices.Sort(all)
	return fmt.Sprintf(format, all[len(all)/2], all[len(all)*9/10])
}

// measureMisses measures the latency of lookups for content that no host serves.
func (w *world) measureMisses() {
	took, before := make([]float64, 2*len(w.hosts)), w.usage()
	forEach(len(took), func(ctx context.Context, i int) {
		began := time.Now()
		for p := range w.routers[i%len(w.hosts)].FindProvidersAsync(ctx, content(fmt.Sprint("missing ", i)), 1) {
			w.t.Errorf("found provider %v for unpublished content", p.ID)
		}
		took[i] = float64(time.Since(began).Milliseconds())
	})
	w.recordCost(costRows{traffic: rowMiss, frames: rowFramesMiss, dials: rowDialsMiss}, before, len(took))
	w.cells[rowMissing] = spread("%.0f / %.0f", took)
}

// measureCrash crashes a fifth of the hosts, and measures the success rate of queries during the
// following minute.
func (w *world) measureCrash() {
	all := w.objects()
	w.crash()
	strategies := map[string]strategy{rowCrash: firstEcho(0)}
	if w.nodes != nil {
		strategies[rowCrashMsg], strategies[rowCrashRac] = viaMessage(), viaMessage(tapestry.Raced())
	}
	const numQueries = 300
	var work sync.WaitGroup
	rng := rand.New(rand.NewPCG(w.seed, 30))
	replies := map[string]*atomic.Int64{}
	for row := range strategies {
		replies[row] = new(atomic.Int64)
	}
	for i := range numQueries {
		q := w.randomQuery(rng, all)
		for row, by := range strategies {
			work.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
				defer cancel()
				if _, err := by(ctx, w, q); err == nil {
					replies[row].Add(1)
				} else if testing.Verbose() {
					w.t.Logf("%s: query sent after %v: %v", strings.Trim(row, ",%"), time.Duration(i)*time.Minute/numQueries, err)
				}
			})
		}
		time.Sleep(time.Minute / numQueries) // bubble: the caller's
	}
	work.Wait()
	for row, n := range replies {
		w.cells[row] = percent(n.Load(), numQueries)
	}
}
