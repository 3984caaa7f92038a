package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// A hop is a node on a traced path. In these tests, an ID is one digit, repeated.
type hop struct {
	Node     string  `json:"node"`
	Rule     string  `json:"rule"`
	Pointers int     `json:"pointers"`
	RTTMs    float64 `json:"rtt_ms"`
	HeldMs   float64 `json:"held_ms"`
}

func idOf(digit rune) string { return strings.Repeat(string(digit), 40) }

// path returns a path through nodes, with the given RTT per link. The holders have a pointer.
func path(nodes, holders string, rttMs float64) []hop {
	hops := []hop{}
	for i, digit := range nodes {
		h := hop{Node: idOf(digit), Rule: "slot", Pointers: strings.Count(holders, string(digit)), RTTMs: rttMs}
		if i == len(nodes)-1 {
			h.Rule, h.RTTMs = "root", 0
		}
		hops = append(hops, h)
	}
	return hops
}

// traceCases are searches by node 0 for an object on node 1. The keys are aaaa…, bbbb… and cccc….
var traceCases = map[string]struct {
	lookups                       [][]hop
	key, lookup, publish, holders string // what the page must draw; an arc is a pair of digits
	text                          string
}{
	"the quickest path has more hops": {
		[][]hop{path("02", "2", 300), path("034", "4", 20), path("", "", 0)},
		"bbbb", "03 34", "14 45", "4 5", "n4 held a pointer (the address of a copy) and answered first, after 2 hops and 40 ms. There the lookup met",
	},
	"a quicker root has no pointer": {
		[][]hop{path("02", "2", 300), path("05", "", 10), path("0", "", 0)},
		"aaaa", "02", "12", "2", "n2 held a pointer (the address of a copy) and answered first, after 1 hop and 300 ms. There the lookup met",
	},
	"the pointer is off the path": {
		[][]hop{path("03", "3", 10), path("05", "5", 50), path("06", "6", 50)},
		"aaaa", "03", "12", "2 3", "n3 held a pointer (the address of a copy) and answered first, after 1 hop and 10 ms. It is off the drawn publish path",
	},
	"the node holds the pointer": {
		[][]hop{path("02", "02", 300), path("05", "05", 200), path("06", "06", 400)},
		"cccc", "", "06 10", "0 6", "n0 held a pointer (the address of a copy) itself, so the first answer took no hop. There the lookup met",
	},
}

type object = map[string]any

func server(digit rune, rttMs float64, nearest bool) object {
	return object{"node": idOf(digit), "rtt_ms": rttMs, "nearest": nearest}
}

// choiceCases are the servers of a search, the chosen one first, and what the page says about them.
var choiceCases = map[string]struct {
	servers []object
	text    string
}{
	"clear":   {[]object{server('1', 30, true), server('2', 90, false)}, "A random one of these 2 copies would be 60 ms away"},
	"tied":    {[]object{server('1', 92, true), server('2', 90, true)}, "n2 (90 ms) is about equally near"},
	"farther": {[]object{server('1', 140, false), server('2', 110, true)}, "n2 (110 ms) is nearer."},
}

// serveTraces serves the page, a view of seven nodes, and the cases as objects.
func serveTraces(t *testing.T) (url string) {
	var nodes []object
	for _, digit := range "0123456" {
		nodes = append(nodes, object{"id": idOf(digit), "name": "n" + string(digit)})
	}
	mux := http.NewServeMux()
	mux.Handle("/live/", http.StripPrefix("/live/", http.FileServer(http.Dir("../static"))))
	mux.HandleFunc("/live/view", func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(object{"self": idOf('0'), "nodes": nodes, "links": []object{}, "objects": []object{}})
	})
	mux.HandleFunc("/live/search", func(w http.ResponseWriter, r *http.Request) {
		servers := []object{{"node": idOf('1'), "rtt_ms": 30}}
		if c, ok := choiceCases[r.FormValue("object")]; ok {
			servers = c.servers
		}
		json.NewEncoder(w).Encode(object{
			"answer": "found", "by": idOf('0'), "servers": servers,
			"roots":         []object{{"key": idOf('a')}, {"key": idOf('b')}, {"key": idOf('c')}},
			"paths":         append([][]hop{}, traceCases[r.FormValue("object")].lookups...),
			"publish_paths": [][]hop{path("12", "12", 50), path("145", "145", 50), path("106", "106", 50)},
		})
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL + "/live/page.html"
}

func TestDrawnLookupAnsweredFirstInBrowser(t *testing.T) {
	p := page{t, open(t)}
	p.do("opening", chromedp.Navigate(serveTraces(t)))
	p.await("the nodes are drawn", `count(".node") == 7`)
	const digits = `((s, name) => all(s).map(e => e.dataset[name].split(" ").map(id => id[0]).join("")).sort().join(" "))`
	for name, c := range traceCases {
		p.typeName(name + "\r")
		p.await(name, fmt.Sprintf(`%s && text("#headline").includes(%q)`, settled, name))
		p.check(name+": the lookup", fmt.Sprintf(`%s("#arcs .hop", "ends") == %q`, digits, c.lookup))
		p.check(name+": the publish path", fmt.Sprintf(`%s("#arcs .publish", "ends") == %q`, digits, c.publish))
		p.check(name+": the pointers", fmt.Sprintf(`%s("#pointers circle", "id") == %q`, digits, c.holders))
		p.check(name+": the key", fmt.Sprintf(`["#route-key", "#publish-path-key"].every(s => text(s).endsWith(%q))`, c.key))
		p.check(name+": the text", fmt.Sprintf(`text("#meeting").replaceAll("\u00a0", " ").startsWith(%q)`, c.text))
	}
	for name, c := range choiceCases {
		p.typeName(name + "\r")
		p.await(name, fmt.Sprintf(`%s && text("#headline").includes(%q)`, settled, name))
		p.check(name+": the text", fmt.Sprintf(`text("#details").replaceAll("\u00a0", " ").startsWith(%q)`, c.text))
	}
}
