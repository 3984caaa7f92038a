//go:build long

// Package transparency checks that whatever works without the package cache works with it. It sends
// each request of a random history twice, to the origin and through a mirror, and compares the
// results. It uses only released names, so that it also builds in the tree of the latest release.
package transparency

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

const (
	ms       = time.Millisecond
	lifetime = 30 * time.Second // the max-age of the files that have one
	hosts    = 3
	steps    = 45
	packages = 16 // that a client installs at once
)

// A history draws the same events for a seed, whatever the mirrors do.
type history struct {
	t       *testing.T
	rng     *rand.Rand
	peers   string // near, far or slow
	scheme  string // of the credentials
	origins *origins
	direct  *listener
	net     *p2ptest.Net
	mirrors []*listener // of the live hosts
	crash   func()      // of the last host

	mu      sync.Mutex
	outcome outcome
	hasHung bool            // in an earlier outage
	waited  map[string]bool // the mirrors and origins with a request in this hang, unless it is the first
}

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

func play(t *testing.T, seed uint64) outcome {
	rng := rand.New(rand.NewPCG(seed, 136))
	h := &history{t: t, rng: rng, peers: pick(rng, "near", "near", "far", "slow"), scheme: pick(rng, "Basic", "Basic", "Bearer", "Bearer", "Private-Token")}
	h.outcome.Times, h.outcome.Copies = map[string]timing{}, map[int]float64{}
	h.origins = &origins{refusal: pick(rng, 401, 401, 404, 200), sent: map[string]int{}, seen: map[access]bool{}}
	t.Logf("peers are %s; %s credentials; anonymous clients get %d", h.peers, h.scheme, h.origins.refusal)
	h.drawFiles()
	h.origins.indexes = drawIndexes(rand.New(rand.NewPCG(seed, 148)))
	h.startMirrors()
	events := []func(){
		h.one, h.one, h.one, h.repeat, h.repeat, h.crowd, h.customers, h.rollOut, h.rollOut, h.change, h.change,
		h.changeAccess, h.pause, h.outage, h.outage, h.otherServer, h.cut, h.refusals,
	}
	busyAt, crashAt := rng.IntN(2*steps), rng.IntN(3*steps)
	for h.outcome.step = range steps {
		switch h.outcome.step {
		case busyAt:
			h.installInOutage()
		case crashAt:
			h.crash()
			h.outcome.crashed = true
			h.mirrors = h.mirrors[:hosts-1]
		}
		pick(rng, events...)()
	}
	for range 3 {
		h.installWithPip()
	}
	h.checkCredentials()
	return h.outcome
}

const ordinaryFiles = 5

func (h *history) drawFiles() {
	rng, s := h.rng, state{modified: map[*file]time.Time{}, gone: map[*file]bool{}, status: map[*file]int{}}
	rarely := func() bool { return rng.IntN(5) == 0 }
	for i := range ordinaryFiles {
		f := &file{
			Host: pick(rng, company, public), Path: fmt.Sprintf("/f%d", i), Size: pick(rng, 0, 3000, 100_000, 300_000, 300_000),
			Validator: pick(rng, "etag", "etag", "nginx", "date", "date", "weak", "none"),
			CacheControl: pick(rng, "", "", "max-age=30", "public, max-age=30", "public", "no-cache", "no-store", "private, max-age=30",
				"max-age=0, must-revalidate", "public, must-revalidate, max-age=30"),
			Vary: rarely(), Cookie: rarely(), Chunked: rarely(), Gzip: rarely(), Index: rarely(), RefusesHead: rarely() && rng.IntN(2) == 0,
			FirstByte: pick(rng, 10*ms, 10*ms, 10*ms, 10*ms, 300*ms, 300*ms, 4000*ms, 8000*ms, 20_000*ms, 40_000*ms),
			Transfer:  pick(rng, 0, 0, 0, time.Second, 20*time.Second),
		}
		if rng.IntN(3) == 0 {
			f.Redirect = pick(rng, cdn, map[string]string{company: public, public: cdn}[f.Host])
			f.Relayed, f.Versioned, f.Signed, f.Manifest = rarely(), rng.IntN(2) == 0, rng.IntN(2) == 0, !f.Index && rng.IntN(3) == 0
		}
		// An origin that confirms one entity tag for a public file and a personal one says that
		// they are equal.
		confusable := f.Validator == "nginx" && (f.says("public") || h.origins.refusal == http.StatusOK)
		f.Personal = f.Host == company && f.Redirect == "" && !confusable && rng.IntN(2) == 0
		h.origins.files = append(h.origins.files, f)
		h.t.Logf("%+v", *f)
	}
	for i := range packages {
		f := &file{Host: public, Path: fmt.Sprintf("/p%d", i), Size: 150_000, Validator: "etag", CacheControl: "public, max-age=30"}
		h.origins.files = append(h.origins.files, f)
	}
	for i := range steps { // for refusals
		f := &file{Host: public, Path: fmt.Sprintf("/r%d", i), Size: pick(rng, 3000, 100_000, 300_000), Validator: pick(rng, "etag", "weak"), FirstByte: 900 * ms}
		h.origins.files = append(h.origins.files, f)
	}
	for _, f := range h.origins.files {
		s.modified[f] = time.Now().Add(-time.Hour)
	}
	h.origins.states = []state{s}
}

func (h *history) startMirrors() {
	t := h.t
	network := p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return ms }}
	switch h.peers {
	case "far":
		network.Latency = func(int, int) time.Duration { return 40 * ms }
	case "slow":
		network.Rate = 3_000_000 / 8
	}
	h.net, h.direct = p2ptest.NewNet(t, network), serve(t, h.origins.handler(false))
	transport := &http.Transport{DialContext: h.origins.dialer(serve(t, h.origins.handler(true))), DisableCompression: true}
	transport.DialTLSContext = transport.DialContext
	t.Cleanup(transport.CloseIdleConnections)
	for _, x := range h.origins.indexes {
		t.Logf("%+v", *x)
	}
	var seeds []peer.AddrInfo
	for i := range hosts {
		p := h.net.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks))
		node := nodetest.New(t, p, tapestry.WithTrustedMembers())
		if err := node.Join(t.Context(), seeds...); err != nil {
			t.Fatal(err)
		}
		seeds = append(seeds, *host.InfoFromHost(p))
		cfg := mirror.Config{Node: node, Host: p, Folder: t.TempDir(), Transport: transport, Private: true, Origins: []string{company, public, relay, "docker.io", "*" + indexDomain}}
		m, err := mirror.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { m.Close() })
		h.mirrors = append(h.mirrors, serve(t, m))
		h.crash = func() {
			t.Log("the last host crashes")
			h.net.Crash(i)
		}
	}
	wait(20 * time.Second)
}

func wait(d time.Duration) { time.Sleep(d) } // bubble: that of the test

func (h *history) file() *file { return h.origins.files[h.rng.IntN(ordinaryFiles)] }

// plain returns a request for all of a file.
func (h *history) plain(f *file) request {
	q := request{
		mirror: h.rng.IntN(len(h.mirrors)), form: pick(h.rng, byPath, byPath, proxy), method: http.MethodGet, url: f.url(), file: f,
		scheme: h.scheme, account: pick(h.rng, "", "ann", "ann", "bob"),
		header: http.Header{"User-Agent": {pick(h.rng, slices.Sorted(maps.Keys(timeouts))...)}},
	}
	q.http10 = h.rng.IntN(4) == 0
	if h.rng.IntN(8) == 0 {
		q.rate = pick(h.rng, 10_000, 100_000)
	}
	q.header.Set("Accept", pick(h.rng, "*/*", "application/vnd.pypi.simple.v1+html"))
	if h.rng.IntN(2) == 0 {
		q.header.Set("Accept-Encoding", "gzip")
	}
	return q
}

// any returns any request for a file.
func (h *history) any(f *file) request {
	q := h.plain(f)
	switch h.rng.IntN(12) {
	case 0:
		q.method = http.MethodHead
	case 1:
		q.header.Set("Range", pick(h.rng, "bytes=1-100", "bytes=-5", "bytes=0-"))
		q.header.Del("Accept-Encoding") // The offsets would be those of the compressed file.
	case 2:
		q.header.Set("Cache-Control", pick(h.rng, "no-cache", "max-age=0", "no-cache, no-store"))
	case 3:
		q.form = tunnel
	case 4:
		q.method = http.MethodPost
	}
	return q
}

func (h *history) one() { h.send("request", h.any(h.file())) }

func (h *history) repeat() {
	q := h.plain(h.file())
	h.send("request", q)
	wait(pick(h.rng, time.Second, 2*lifetime))
	h.send("repetition", q)
}

func (h *history) crowd() {
	f := h.file()
	h.send("request", h.any(f), h.any(f), h.any(f), h.any(f), h.any(f), h.any(f))
}

// customers fetches a file with each account in turn.
func (h *history) customers() {
	q := h.plain(h.file())
	for _, q.account = range []string{"ann", "bob", ""} {
		q.mirror = h.rng.IntN(len(h.mirrors))
		h.send("request", q)
	}
}

// otherServer asks a registry that is not listed, with the mirror as the proxy.
func (h *history) otherServer() {
	q := h.plain(&file{Host: team, Path: "/v2/tools/app/manifests/1"})
	q.form, q.scheme, q.account = pick(h.rng, proxy, tunnel), "Basic", "team"
	got := q.do(nil, h.mirrors[q.mirror])
	if !strings.Contains(got.text, "--mirror-origin "+team) {
		h.violate(1, "%v: %v is no refusal", q, got)
	}
}

func (h *history) pause() { wait(pick(h.rng, time.Second, 20*time.Second, 2*time.Minute)) }

// setState changes the origins, in a second of its own.
func (h *history) setState(change func(*state)) {
	wait(time.Second)
	states, _ := h.origins.snapshot()
	s := states[len(states)-1]
	s.since, s.modified, s.gone = time.Now(), maps.Clone(s.modified), maps.Clone(s.gone)
	s.status = maps.Clone(s.status)
	change(&s)
	h.origins.update(func() { h.origins.states = append(states, s) })
	wait(time.Second)
}

func (h *history) change() { h.setState(func(s *state) { s.modified[h.file()] = s.since }) }

func (h *history) changeAccess() {
	h.setState(func(s *state) {
		s.gone[h.file()] = h.rng.IntN(3) == 0
		s.revoked = pick(h.rng, "", "", "ann", "bob")
	})
}

// refusals has many clients ask together, twice, for a file that the origin refuses. Then it
// appears.
func (h *history) refusals() {
	f := h.origins.files[ordinaryFiles+packages+h.outcome.step]
	status := pick(h.rng, 400, 404, 404, 429, 503)
	h.setState(func(s *state) { s.status[f] = status })
	var all []request
	for range 12 {
		q := h.plain(f)
		q.rate = 0
		all = append(all, q)
	}
	h.checkRefusals(all, h.send("refusal", all...), 3)
	wait(pick(h.rng, time.Second, 20*time.Second))
	h.checkRefusals(all, h.send("refusal", all...), 1)
	wait(2 * time.Minute) // as after an outage
	h.release(f)
}

// cut requests a new version while the origins end each body halfway.
func (h *history) cut() {
	f := h.file()
	h.setState(func(s *state) { s.modified[f] = s.since })
	q := h.plain(f)
	q.http10 = true
	h.during(cutting, func(class string) { h.send(class, q, h.any(f)) })
}

func (h *history) rollOut() { h.release(h.file()) }

// release releases a version that all hosts fetch, each in its own way, at once or in turn.
func (h *history) release(f *file) {
	wait(2 * lifetime)
	h.setState(func(s *state) { s.modified[f], s.gone[f], s.status[f] = s.since, false, 0 })
	first := h.plain(f)
	var all []request
	for i := range 2 * len(h.mirrors) {
		q := h.plain(f)
		q.mirror, q.header = i%len(h.mirrors), first.header.Clone()
		if f.Host == company {
			q.account = first.account
		}
		if !f.Gzip && h.rng.IntN(4) == 0 {
			q.header.Set("Range", "bytes=0-")
		}
		if f.Validator != "none" && h.rng.IntN(4) == 0 {
			q.header.Set("Cache-Control", "no-cache, no-store")
		}
		all = append(all, q)
	}
	h.origins.update(func() { clear(h.origins.sent) })
	correct, began := len(h.outcome.Times), time.Now()
	if h.rng.IntN(2) == 0 {
		h.send("request", all...)
	} else {
		for _, q := range all {
			h.send("request", q)
			wait(time.Second)
		}
	}
	h.checkCopies(first, time.Since(began), len(h.outcome.Times)-correct == len(all))
}

// outage sends a request, and repeats it beside another while the origins are down.
func (h *history) outage() {
	q := h.plain(h.file())
	q.method = pick(h.rng, http.MethodGet, http.MethodGet, http.MethodHead)
	q.header.Set("Cache-Control", "max-age=0") // A fresh copy might be at a host that has crashed.
	before := h.send("request", q)[0]
	q.header = q.header.Clone()
	q.header.Del("Cache-Control")
	q.mirror = h.rng.IntN(len(h.mirrors))
	h.during(pick(h.rng, refusing, unavailable, hanging, backendDown), func(kind string) {
		for range 2 {
			h.checkOutage(q, before, h.send(kind, q, h.any(h.file()))[0])
		}
	})
}

// installInOutage fetches many files at once from one peer.
func (h *history) installInOutage() {
	var all []request
	for _, f := range h.origins.files[ordinaryFiles:][:packages] {
		q := h.plain(f)
		q.mirror, q.form = 0, byPath
		all = append(all, q)
	}
	before := h.send("installation", all...)
	for i := range all {
		all[i].mirror = 1
	}
	h.during(unavailable, func(string) {
		for i, got := range h.send("installation", all...) {
			h.checkOutage(all[i], before[i], got)
		}
	})
}

// during calls f in an outage, with the class of its requests.
func (h *history) during(o outage, f func(class string)) {
	wait(4 * time.Second)
	h.t.Logf("the origins are down: %s", o)
	h.origins.update(func() { h.origins.outage = o })
	if o == hanging || o == backendDown {
		if h.hasHung {
			h.waited = map[string]bool{}
		}
		f(slowOrigin)
		h.hasHung, h.waited = true, nil
	} else {
		f("outage")
	}
	h.origins.update(func() { h.origins.outage = working })
	h.t.Log("the origins are up")
	wait(2 * time.Minute)
}

// send sends requests at once, directly and through their mirrors. It returns the results of the
// latter.
func (h *history) send(class string, all ...request) []result {
	results, dial := make([]result, len(all)), h.origins.dialer(h.direct)
	var clients sync.WaitGroup
	for i, q := range all {
		h.outcome.requests++
		name := fmt.Sprint(h.outcome.requests)
		clients.Go(func() {
			twin, want, began := q, make(chan result), time.Now()
			twin.form, twin.rate = direct, 0
			go func() { want <- twin.do(dial, nil) }()
			results[i] = q.do(dial, h.mirrors[q.mirror])
			if h.check(q, began, results[i], <-want) {
				h.noteTime(name, class, q, results[i])
			}
		})
	}
	clients.Wait()
	return results
}
