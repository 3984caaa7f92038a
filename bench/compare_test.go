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
	seed = flag.Uint64("seed", 1, "number that sets all random choices")
)

// The rows of the table.
const (
	rowAll        = "`FindProvidersAsync`, count 0: first provider named"
	rowOne        = "`FindProvidersAsync`, count 1: provider named"
	rowOneEcho    = "find one, connect, echo"
	rowAllEcho    = "find all, connect, first echo wins"
	rowStream     = "`OpenStream`, echo"
	rowMessage    = "`RouteToObject`"
	rowAgain      = "`RouteToObject`, the second message to the same object"
	rowRaced      = "`RouteToObject`, raced"
	rowMissing    = "missing key, ms"
	rowPublish    = "one publish, kB / packets"
	rowFind       = "find one, kB / packets"
	rowFrames     = "frames for one message"
	rowFramesFind = "the same for finding one"
	rowIdle       = "idle host, B/s"
	rowServing    = "idle host that serves 8 objects, B/s"
	rowMemory     = "heap and stacks of such an idle host, MiB"
	rowMemBusy    = "the same right after the questions, MiB"
	rowCPU        = "processor time of all hosts for one message, ms"
	rowCPUFind    = "the same for finding one, ms"
	rowCPUBegin   = "the same for one publish, ms"
	rowCrash      = "replies in the minute after a fifth crashed, find all and connect, %"
	rowCrashMsg   = "the same, `RouteToObject`, %"
	rowCrashRac   = "the same, `RouteToObject`, raced, %"
)

var rows = []string{
	rowAll, rowOne, rowOneEcho, rowAllEcho, rowStream, rowMessage, rowAgain, rowRaced, rowMissing, rowPublish, rowFind, rowFrames, rowFramesFind,
	rowIdle, rowServing, rowMemory, rowMemBusy, rowCPU, rowCPUFind, rowCPUBegin, rowCrash, rowCrashMsg, rowCrashRac,
}

// TestCompare prints a table of both systems, or of the one that -run picks. It fails if one of
// them does not do its work.
func TestCompare(t *testing.T) {
	columns := map[string]map[string]string{}
	for _, s := range systems {
		t.Run(s.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, *size, *seed)
				s.begin(w)
				w.measure()
				w.measureCrash()
				columns[s.name] = w.cells
			})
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
	w.rest(rowIdle)
	all := w.objects()
	w.publish(all)
	w.rest(rowServing)
	w.weigh(rowMemory)
	w.ask(all, rowAll, costRows{}, named(0))
	w.ask(all, rowOne, costRows{rowFind, rowFramesFind, rowCPUFind}, named(1))
	w.ask(all, rowOneEcho, costRows{}, echoed(1))
	w.ask(all, rowAllEcho, costRows{}, echoed(0))
	if w.nodes != nil {
		w.ask(all, rowStream, costRows{}, streamed)
		w.ask(all, rowMessage, costRows{frames: rowFrames, cpu: rowCPU}, message())
		w.ask(all, rowAgain, costRows{}, again)
		w.ask(all, rowRaced, costRows{}, message(tapestry.Raced()))
	}
	w.miss()
	w.weigh(rowMemBusy)
}

func (w *world) publish(all []object) {
	before := w.usage()
	do(len(all)*replicas, func(ctx context.Context, i int) {
		o := all[i/replicas]
		if err := w.routers[o.servers[i%replicas]].Provide(ctx, o.cid, true); err != nil {
			w.t.Errorf("publish: %v", err)
		}
	})
	time.Sleep(5 * time.Second) // bubble: that of the test; work goes on in the background
	w.cost(costRows{traffic: rowPublish, cpu: rowCPUBegin}, before, len(all)*replicas)
}

// ask asks questions in one way, and notes how long the answers took and what they cost.
func (w *world) ask(all []object, row string, costs costRows, by way) {
	rng := rand.New(rand.NewPCG(w.seed, uint64(5+slices.Index(rows, row))))
	questions := make([]question, 5*len(w.hosts))
	for i := range questions {
		questions[i] = w.draw(rng, all)
	}
	ratios := make([]float64, len(questions))
	before := w.usage()
	do(len(questions), func(ctx context.Context, i int) {
		took, err := by(ctx, w, questions[i])
		if err != nil {
			w.t.Errorf("%s: %v", row, err)
		}
		ratios[i] = float64(took) / float64(questions[i].nearest)
	})
	time.Sleep(3 * time.Second) // bubble: that of the test
	w.cost(costs, before, len(questions))
	w.cells[row] = spread("%.2f / %.2f", ratios)
}

func spread(format string, all []float64) string {
	slices.Sort(all)
	return fmt.Sprintf(format, all[len(all)/2], all[len(all)*9/10])
}

// miss asks for what nobody serves.
func (w *world) miss() {
	took := make([]float64, 2*len(w.hosts))
	do(len(took), func(ctx context.Context, i int) {
		began := time.Now()
		for p := range w.routers[i%len(w.hosts)].FindProvidersAsync(ctx, content(fmt.Sprint("missing ", i)), 1) {
			w.t.Errorf("%v is said to have what nobody has", p.ID)
		}
		took[i] = float64(time.Since(began).Milliseconds())
	})
	w.cells[rowMissing] = spread("%.0f / %.0f", took)
}

// measureCrash asks for a minute after a fifth of the hosts has crashed.
func (w *world) measureCrash() {
	all := w.objects()
	w.crash()
	ways := map[string]way{rowCrash: echoed(0)}
	if w.nodes != nil {
		ways[rowCrashMsg], ways[rowCrashRac] = message(), message(tapestry.Raced())
	}
	const asked = 300
	var work sync.WaitGroup
	rng := rand.New(rand.NewPCG(w.seed, 30))
	replies := map[string]*atomic.Int64{}
	for row := range ways {
		replies[row] = new(atomic.Int64)
	}
	for i := range asked {
		q := w.draw(rng, all)
		for row, by := range ways {
			work.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
				defer cancel()
				if _, err := by(ctx, w, q); err == nil {
					replies[row].Add(1)
				} else if testing.Verbose() {
					w.t.Logf("%s: asked after %v: %v", strings.Trim(row, ",%"), time.Duration(i)*time.Minute/asked, err)
				}
			})
		}
		time.Sleep(time.Minute / asked) // bubble: that of the test
	}
	work.Wait()
	for row, n := range replies {
		w.cells[row] = fmt.Sprintf("%.1f", 100*float64(n.Load())/asked)
	}
}
