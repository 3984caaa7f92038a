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
	c.nodes = append(c.nodes, map[string]any{"id": id, "attributes": map[string]string{
		"version": "1.0.0", "mode": "server", "zone": "zone " + strconv.Itoa(c.rand.IntN(5)),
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
		links = append(links, map[string]any{"to": n["id"], "rtt_ms": 1, "suspect": false})
	}
	json.NewEncoder(w).Encode(map[string]any{
		"self": c.nodes[0]["id"], "nodes": c.nodes, "links": links, "objects": []any{}, "missing": 0, "stage": false,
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

func TestPageWith1000NodesInBrowser(t *testing.T) {
	const nodes = 1000
	mux := http.NewServeMux()
	mux.HandleFunc("/live/view", newCrowd(nodes).view)
	mux.Handle("/live/", http.StripPrefix("/live/", http.FileServer(http.Dir("../static"))))
	server := httptest.NewServer(mux)
	defer server.Close()
	tab := open(t)
	if err := chromedp.Do(tab, chromedp.Navigate(server.URL+"/live/page.html"), chromedp.WaitVisible(`#ring .node.gone`)); err != nil {
		t.Fatal(err)
	}
	count, err := chromedp.Run(tab, chromedp.Evaluate[int](`document.querySelectorAll("#ring .node:not(.gone)").length`))
	if err != nil || count != nodes {
		t.Errorf("%d nodes are drawn, want %d: %v", count, nodes, err)
	}
	longest, err := chromedp.Run(tab, chromedp.Evaluate[[]int](frames, chromedp.EvalAwaitPromise))
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("the longest frames of 10 s took %v ms", longest)
	picture(t, tab, "thousand")
}
