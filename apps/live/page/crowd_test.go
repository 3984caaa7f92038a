package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"
)

// crowd is a fake backend with many nodes. Each view replaces a few of them with new ones.
type crowd struct {
	mu    sync.Mutex
	rand  *rand.Rand
	nodes []map[string]any
}

func newCrowd(nodes int) *crowd {
	c := &crowd{rand: rand.New(rand.NewPCG(1, 1))}
	for range nodes {
		c.join()
	}
	return c
}

func (c *crowd) join() {
	id := fmt.Sprintf("%016x%016x%08x", c.rand.Uint64(), c.rand.Uint64(), c.rand.Uint32())
	zone := c.rand.IntN(5)
	place := []float64{float64(40*zone) + c.rand.Float64(), float64(50 * (zone % 2)), c.rand.Float64(), 0}
	c.nodes = append(c.nodes, map[string]any{"id": id, "place_ms": place, "attributes": map[string]string{
		"version": "1.0.0", "mode": "server", "zone": "zone " + strconv.Itoa(zone),
	}})
}

func (c *crowd) view(w http.ResponseWriter, _ *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for range 5 {
		at := 1 + c.rand.IntN(len(c.nodes)-1) // keep the first node, which is the observer
		c.nodes = append(c.nodes[:at], c.nodes[at+1:]...)
		c.join()
	}
	links := []map[string]any{}
	for _, n := range c.nodes[1:100] {
		self, id, level := c.nodes[0]["id"].(string), n["id"].(string), 0
		for id[level] == self[level] {
			level++
		}
		links = append(links, map[string]any{"to": id, "rtt_ms": 1, "suspect": false, "level": level})
	}
	json.NewEncoder(w).Encode(map[string]any{
		"self": c.nodes[0]["id"], "nodes": c.nodes, "links": links, "objects": []any{}, "missing": 0, "stage": false,
		"services": []any{map[string]any{"name": "web", "replicas": 3, "zone": "zone 1", "rtt_ms": 12}},
		"mirror":   map[string]any{"served_bytes": 4 << 30, "origin_bytes": 1 << 30, "peer_bytes": 2 << 30, "saved": 0.75},
	})
}

// frames is a script that records frame times for ten seconds and returns the five longest, in ms.
const frames = `new Promise(done => {
	const gaps = [];
	let last = performance.now();
	const until = last + 10000;
	const next = now => {
		gaps.push(now - last);
		last = now;
		now < until ? requestAnimationFrame(next) : done(gaps.sort((a, b) => b - a).slice(0, 5).map(Math.round));
	};
	requestAnimationFrame(next);
})`

func TestDaemonPageWith1000NodesInBrowser(t *testing.T) {
	const nodes = 1000
	mux := http.NewServeMux()
	mux.HandleFunc("/live/view", newCrowd(nodes).view)
	mux.Handle("/live/", http.StripPrefix("/live/", http.FileServer(http.Dir("../static"))))
	server := httptest.NewServer(mux)
	defer server.Close()
	p := page{t, open(t)}
	p.do("opening", chromedp.EmulateViewport(1366, 768), chromedp.Navigate(server.URL+"/live/page.html"))
	p.await("a node has left", `count(".node.dead") > 0`)
	p.check("all nodes are drawn, in their zones", fmt.Sprintf(`count(".node:not(.dead)") == %d && count("#circles .zone") == 5`, nodes))
	p.check("the service and the mirror are listed", `text("#services").includes("3 replicas") && text("#saved") == "75% saved"`)
	p.check("the daemon's neighbor map is shown", neighborMap)
	p.check("the page is read-only", `["#kill", "#next", "#copy", "#search-here", "#from"].every(s => !one(s).checkVisibility())`)
	longest, err := chromedp.Run(p.tab, chromedp.Evaluate[[]int](frames, chromedp.EvalAwaitPromise))
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("the longest frames of 10 s took %v ms", longest)
	p.picture("thousand")
}
