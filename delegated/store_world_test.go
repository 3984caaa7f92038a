package delegated_test

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

const (
	storeToken = "Authorization: Bearer secret"
	storesPath = "/tapestry/v1/stores/"
	pathsURL   = "/tapestry/v1/paths/providers/"
	// healthDelay is the documented time within which lookups follow a store's health.
	healthDelay = 10 * time.Second
)

// A storeWorld is an overlay whose nodes have disks and HTTP services, and the web servers of its
// stores. The URL of a store has the store's name as its host.
type storeWorld struct {
	t     *testing.T
	net   *p2ptest.Net
	disks []*nodetest.Disk
	nodes []*tapestry.Node
	api   []*service
	opts  []tapestry.Option

	mu      sync.Mutex
	state   map[string]storeState
	evicted map[string]bool              // by the path of the URL
	respond func(r *http.Request) string // if set, returns the status and the headers
}

type storeState int

const (
	running storeState = iota
	refusing
	hanging
	failing
	emptied
	denying
)

func newStoreWorld(t *testing.T, seed uint64, count int, opts ...tapestry.Option) *storeWorld {
	return newStoreWorldOn(t, p2ptest.Config{Seed: seed}, count, opts...)
}

func newStoreWorldOn(t *testing.T, network p2ptest.Config, count int, opts ...tapestry.Option) *storeWorld {
	w := &storeWorld{t: t, net: p2ptest.NewNet(t, network), opts: opts, state: map[string]storeState{}}
	w.nodes, w.api = make([]*tapestry.Node, count), make([]*service, count)
	for i := range count {
		w.disks = append(w.disks, nodetest.NewDisk())
		w.start(i)
	}
	w.pass(nodetest.SettleTime)
	return w
}

func (w *storeWorld) pass(d time.Duration) { time.Sleep(d) } // bubble: the caller's

// start starts node i, or restarts it on its host.
func (w *storeWorld) start(i int) {
	var h host.Host
	if w.nodes[i] == nil {
		h = w.net.Host()
	} else {
		h = w.nodes[i].Host()
	}
	opts := append([]tapestry.Option{tapestry.WithDatastore(w.disks[i])}, w.opts...)
	if i > 0 {
		opts = append(opts, tapestry.WithSeeds(nodetest.Seeds(w.nodes[0].Host())))
	}
	n, err := tapestry.New(h, opts...)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { n.Close() })
	stack.Of(n).Stores.Dial = w.dial
	if err := n.Join(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	w.nodes[i], w.api[i] = n, serve(w.t, n, delegated.Config{Token: "secret"})
	w.api[i].CheckRedirect = stayHere
}

func stayHere(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

func (w *storeWorld) set(store string, s storeState) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.state[store] = s
}

// serveOnly sets the responses of all stores for one path, and for the others.
func (w *storeWorld) serveOnly(path, found, missing string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.respond = func(r *http.Request) string {
		if r.URL.Path == path {
			return found
		}
		return missing
	}
}

// dial connects a health check to a server that has all objects but the evicted ones.
func (w *storeWorld) dial(ctx context.Context, address string) (net.Conn, error) {
	w.mu.Lock()
	state := w.state[strings.TrimSuffix(address, ":80")]
	w.mu.Unlock()
	status := http.StatusOK
	switch state {
	case refusing:
		return nil, errors.New("connection refused")
	case hanging:
		<-ctx.Done()
		return nil, ctx.Err()
	case failing:
		status = http.StatusBadGateway
	case emptied:
		status = http.StatusNotFound
	case denying:
		status = http.StatusForbidden
	}
	near, far := net.Pipe()
	go func() {
		defer far.Close()
		if r, err := http.ReadRequest(bufio.NewReader(far)); err == nil {
			w.mu.Lock()
			if w.evicted[r.URL.Path] {
				status = http.StatusNotFound
			}
			head := fmt.Sprint(status, " X")
			if w.respond != nil {
				head = w.respond(r)
			}
			w.mu.Unlock()
			if !strings.Contains(head, "Connection: close") {
				head += "\r\nContent-Length: 0"
			}
			fmt.Fprintf(far, "HTTP/1.1 %s\r\n\r\n", head)
		}
	}()
	return near, nil
}

// call sends a request with the token to node i, and checks its status.
func (w *storeWorld) call(i, want int, method, path, body string) string {
	w.t.Helper()
	r := w.api[i].request(method, path, body, storeToken)
	if r.status != want {
		w.t.Fatalf("%s %s: %d %s; want status %d", method, path, r.status, r.body, want)
	}
	return strings.TrimSpace(r.body)
}

func (w *storeWorld) register(i int, store string, objects ...string) {
	w.t.Helper()
	w.call(i, http.StatusOK, "PUT", storesPath+store, `{"url": "http://`+store+`/{hash}"}`)
	if len(objects) > 0 {
		w.call(i, http.StatusOK, "POST", storesPath+store+"/objects", objectList(objects...))
	}
}

// list returns the GUIDs of a store, which it reads in pages.
func (w *storeWorld) list(i int, store string, limit int) (all []string) {
	w.t.Helper()
	for from := ""; ; {
		var page struct {
			Objects []string
			Next    string
		}
		w.decode(w.call(i, http.StatusOK, "GET", fmt.Sprintf("%s%s/objects?limit=%d&from=%s", storesPath, store, limit, from), ""), &page)
		if all, from = append(all, page.Objects...), page.Next; from == "" {
			return all
		}
	}
}

func (w *storeWorld) decode(text string, into any) {
	w.t.Helper()
	if err := json.Unmarshal([]byte(text), into); err != nil {
		w.t.Fatalf("%q: %v", text, err)
	}
}

// holders looks up objects in one batch. For each, it returns the sorted names of the stores, with
// "-" for a server without a URL, or else the result.
func (w *storeWorld) holders(i int, objects ...string) map[string]string {
	w.t.Helper()
	all := map[string]string{}
	for line := range strings.Lines(w.call(i, http.StatusOK, "POST", "/tapestry/v1/objects/locate?limit=16", objectList(objects...))) {
		var r struct {
			Object, Result string
			Replicas       []delegated.Replica
		}
		w.decode(line, &r)
		if all[r.Object] = r.Result; r.Result == "found" {
			all[r.Object] = storeNames(r.Replicas)
		}
	}
	return all
}

func storeNames(replicas []delegated.Replica) string {
	var names []string
	for _, r := range replicas {
		name, _, _ := strings.Cut(strings.TrimPrefix(r.URL, "http://"), "/")
		names = append(names, cmp.Or(name, "-"))
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// interrupt sends the first lines of a replacement, and then breaks the connection.
func (w *storeWorld) interrupt(i int, store, lines string) {
	w.t.Helper()
	body := io.MultiReader(strings.NewReader(lines), iotest.ErrReader(io.ErrUnexpectedEOF))
	if status := w.replace(i, store, body); status == http.StatusOK {
		w.t.Fatal("an interrupted replacement has succeeded")
	}
}

// replace streams a replacement, and returns its status or 0.
func (w *storeWorld) replace(i int, store string, body io.Reader) int {
	r, _ := http.NewRequestWithContext(w.t.Context(), "PUT", base+storesPath+store+"/objects", body)
	r.Header.Set("Authorization", "Bearer secret")
	resp, err := w.api[i].Do(r)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode
}

func objectList(objects ...string) string {
	text, _ := json.Marshal(map[string][]string{"objects": objects})
	return string(text)
}

func hashes(from, to int) (all []string) {
	for i := from; i < to; i++ {
		all = append(all, fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, i))))
	}
	return all
}

func guidOf(object string) string {
	if stores.IsPath(object) {
		object = fmt.Sprintf("%x", sha256.Sum256([]byte(object)))
	}
	return object[:40]
}

// storeOf returns the store to which node i redirects a path, or else its reason.
func (w *storeWorld) storeOf(i int, path string) string {
	w.t.Helper()
	r := w.api[i].get(pathsURL + (&url.URL{Path: path[2:]}).EscapedPath())
	if r.status == http.StatusNotFound {
		return r.header.Get("Tapestry-Reason")
	}
	to, err := url.Parse(r.header.Get("Location"))
	if err != nil || r.status != http.StatusFound || to.Path != path[1:] {
		w.t.Fatalf("%s: %+v", path, r)
	}
	return to.Host
}

func (w *storeWorld) hasCondition(i int, kind string) bool {
	return slices.ContainsFunc(w.nodes[i].Status().Conditions, func(c tapestry.Condition) bool { return c.Kind == kind })
}
