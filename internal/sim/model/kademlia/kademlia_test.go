package kademlia_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/model"
	"github.com/tapestry-dolr/tapestry/internal/sim/model/kademlia"
	"github.com/tapestry-dolr/tapestry/internal/sim/model/stagetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// quiet refreshes so rarely that all counted messages belong to the request.
var quiet = kademlia.Config{Refresh: 1000 * time.Hour}

// The model is calibrated against go-libp2p-kad-dht, which with 500 nodes needs 31 queries, 20
// stores and 16 new connections per publish.
func TestPublishCostsAboutFiftyMessages(t *testing.T) {
	o := stagetest.New(t, kademlia.Protocol(quiet), 500)
	const objects = 60
	o.Reset()
	var took time.Duration
	for i := range objects {
		got, d := o.Do(model.Addr(i*7), model.Request{Op: model.Publish, Key: stagetest.Key(i)})
		if !got.OK {
			t.Fatalf("object %d: %+v", i, got)
		}
		took += d / objects
	}
	o.Run(time.Second)
	asked, stored := float64(o.Kinds["find-node"])/objects, float64(o.Kinds["add-provider"])/objects
	opened := float64(o.Opened) / objects
	t.Logf("%.1f queries, %.1f stores, %.1f connections, %v", asked, stored, opened, took)
	if stored != 20 || asked < 24 || asked > 38 || opened < 3 || opened > 20 {
		t.Errorf("%.1f queries, %.1f stores, %.1f connections; want 31, 20 and 16", asked, stored, opened)
	}
}

// With 500 nodes, go-libp2p-kad-dht was measured at 31 queries (39 kB, 695 ms) to find all
// providers, and ten queries (144 ms) to find the first.
func TestFindProvidersCost(t *testing.T) {
	o := stagetest.New(t, kademlia.Protocol(quiet), 500)
	const objects = 40
	for i := range objects {
		o.Do(model.Addr(i), model.Request{Op: model.Publish, Key: stagetest.Key(i)})
	}
	o.Run(time.Second)
	for _, c := range []struct {
		want      model.Want
		low, high float64
	}{{model.All, 24, 38}, {model.First, 8, 20}} {
		o.Reset()
		var all []time.Duration
		for i := range objects {
			got, d := o.Do(model.Addr(100+3*i+int(c.want)), model.Request{Op: model.Locate, Key: stagetest.Key(i), Want: c.want})
			if !got.OK || got.Servers[0] != model.Addr(i) {
				t.Errorf("object %d: %+v", i, got)
			}
			all = append(all, d)
		}
		slices.Sort(all)
		asked := float64(o.Kinds["get-providers"]) / objects
		t.Logf("want %d: %.1f queries, %d bytes, %.1f connections, median %v", c.want, asked, o.Bytes/objects, float64(o.Opened)/objects, all[objects/2])
		if asked < c.low || asked > c.high {
			t.Errorf("want %d: %.1f queries, want %v to %v", c.want, asked, c.low, c.high)
		}
	}
}

func TestLookupFindsTheNearest(t *testing.T) {
	for _, nodes := range []int{2, 30, sizetest.Of(100, 600, 600)} {
		o := stagetest.New(t, kademlia.Protocol(kademlia.Config{}), nodes)
		right, hops := o.TrueLookups(100)
		t.Logf("%d nodes: %.2f hops", nodes, hops)
		if right != 100 {
			t.Errorf("%d nodes: %d of 100 right", nodes, right)
		}
	}
}

// In a large enough network, the number of connections stays between the connection manager's
// watermarks. Real nodes had 166 in a network of 500, and 180 in one of 1000.
func TestLinksStayWithinWatermarks(t *testing.T) {
	o := stagetest.New(t, kademlia.Protocol(kademlia.Config{}), 1000)
	o.Run(20 * time.Second)
	sum := 0
	for _, p := range o.Live() {
		n := len(o.Node(p.At).Links())
		sum += n
		if n > 192 {
			t.Errorf("%d has %d links", p.At, n)
		}
	}
	t.Logf("mean %d", sum/1000)
	if sum < 150_000 {
		t.Errorf("%d links on average", sum/1000)
	}
}

func TestTableGrownByJoinsFindsTheNearest(t *testing.T) {
	o := stagetest.Empty(t, kademlia.Protocol(kademlia.Config{}), stagetest.Flat(20*time.Millisecond))
	o.Grow(80, 2*time.Second)
	o.Run(time.Minute)
	if right, _ := o.TrueLookups(150); right != 150 {
		t.Errorf("%d of 150 right", right)
	}
}

// In measurements of go-libp2p-kad-dht, every lookup succeeds after 20 % of the nodes have crashed,
// but takes many seconds while dead nodes remain in the tables.
func TestRecordsOutliveAFifthOfTheNodes(t *testing.T) {
	o := stagetest.New(t, kademlia.Protocol(kademlia.Config{}), 300)
	for i := range 30 {
		o.Do(model.Addr(5*i+1), model.Request{Op: model.Publish, Key: stagetest.Key(i)})
	}
	o.Run(time.Minute)
	for i := range 60 {
		o.Crash(model.Addr(5 * i))
	}
	var slowest time.Duration
	for i := range 30 {
		got, d := o.Do(model.Addr(5*i+3), model.Request{Op: model.Locate, Key: stagetest.Key(i), Want: model.All})
		slowest = max(slowest, d)
		if !got.OK {
			t.Errorf("object %d is lost", i)
		}
	}
	t.Logf("slowest %v", slowest)
	if slowest < 10*time.Second || slowest > 60*time.Second {
		t.Errorf("slowest %v", slowest)
	}
}

func TestObjectIsFoundWhileItIsThere(t *testing.T) {
	stagetest.Objects(t, kademlia.Protocol(kademlia.Config{}), stagetest.Takes{})
}

func TestReprovide(t *testing.T) {
	cfg := kademlia.Config{Reprovide: time.Minute, Validity: 2 * time.Minute}
	o := stagetest.New(t, kademlia.Protocol(cfg), 60)
	o.Do(3, model.Request{Op: model.Publish, Key: stagetest.Key(0)})
	o.Run(10 * time.Minute)
	if got, _ := o.Do(9, model.Request{Op: model.Locate, Key: stagetest.Key(0)}); !got.OK {
		t.Error("forgotten while it was provided")
	}
	o.Do(3, model.Request{Op: model.Unpublish, Key: stagetest.Key(0)})
	o.Run(4 * time.Minute)
	if got, _ := o.Do(9, model.Request{Op: model.Locate, Key: stagetest.Key(0)}); got.OK {
		t.Error("remembered beyond its validity")
	}
}
