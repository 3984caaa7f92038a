package tunnel_test

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// A host is a node with a Forwarder.
type host struct {
	*tunnel.Forwarder
	events
	t      *testing.T
	id     peer.ID
	dialer *service.Dialer
}

func newHost(t *testing.T, o *tapestrytest.Overlay) *host {
	return newDrainingHost(t, o, time.Millisecond)
}

func newDrainingHost(t *testing.T, o *tapestrytest.Overlay, drainTimeout time.Duration) *host {
	node := o.Add("")
	f := tunnel.New(node, prometheus.NewRegistry(), drainTimeout)
	t.Cleanup(f.Stop)
	return &host{f, make(events, 10_000), t, stack.Of(node).Endpoint.Self, service.NewDialer(node)}
}

// tryConfigure applies lines such as "expose web=80", "connect web=0", "proxy 0" and "name web".
func (h *host) tryConfigure(lines ...string) error {
	var s tunnel.Settings
	var proxy string
	var names []string
	for _, line := range lines {
		switch setting, value, _ := strings.Cut(line, " "); setting {
		case "expose":
			s.Expose = append(s.Expose, must(tunnel.ParseExpose(value)))
		case "connect":
			s.Connect = append(s.Connect, must(tunnel.ParseConnect(value)))
		case "proxy":
			proxy = value
		case "name":
			names = append(names, value)
		}
	}
	s.Proxy = must(tunnel.ParseProxy(proxy, names))
	return h.Configure(s, h.report)
}

func (h *host) configure(lines ...string) {
	h.t.Helper()
	if err := h.tryConfigure(lines...); err != nil {
		h.t.Fatal(err)
	}
}

func (h *host) dial(name string) (net.Conn, error) {
	return h.dialer.DialContext(h.t.Context(), "tcp", name)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// named starts a server that replies to each byte with its name, and returns its address.
func named(t *testing.T, name string) string {
	return backend(t, func(c *net.TCPConn) {
		for _, err := c.Read(make([]byte, 1)); err == nil; _, err = c.Read(make([]byte, 1)) {
			fmt.Fprintln(c, name)
		}
	}).Addr().String()
}

// ask returns the name of the server, or "" if the connection has failed.
func ask(c net.Conn) string {
	c.Write([]byte("?"))
	line, _ := bufio.NewReader(c).ReadString('\n')
	return strings.TrimSpace(line)
}

func expectReset(t *testing.T, c net.Conn) {
	t.Helper()
	defer c.Close()
	if _, err := io.ReadAll(c); err == nil && !ostest.InWine() { // Wine often loses the error.
		t.Error("the connection has ended without a reset")
	}
}

// The model is the set of pairs of a backend and a caller that it allows. A dial succeeds if the
// caller has a pair, and a connection lasts exactly as long as its pair.
func TestRandomReloads(t *testing.T) {
	t.Parallel()
	type pair struct {
		backend string
		caller  *host
	}
	o := newOverlay(t)
	server, callers := newHost(t, o), []*host{newHost(t, o), newHost(t, o)}
	addresses := []string{named(t, "0"), named(t, "1"), named(t, "2")}
	server.configure("expose svc=" + addresses[0])
	server.await("is published")
	model := map[pair]bool{{"0", callers[0]}: true, {"0", callers[1]}: true}
	open := map[net.Conn]pair{}
	rng := rand.New(rand.NewPCG(1, 0))
	for step := range 60 {
		var lines []string
		next := map[pair]bool{}
		for _, i := range rng.Perm(3)[:1+rng.IntN(3)] {
			line := "expose svc=" + addresses[i]
			listed := rng.IntN(4) // one bit per caller
			for j, c := range callers {
				if listed&(1<<j) != 0 {
					line += " allow=" + []string{c.id.String(), tapestry.NodeIDFromPeer(c.id).String()}[rng.IntN(2)]
				}
				next[pair{fmt.Sprint(i), c}] = listed == 0 || listed&(1<<j) != 0
			}
			lines = append(lines, line)
		}
		mistakes := []string{lines[0], "connect busy=" + addresses[0], "expose tls=1 check=https://localhost:1 check-ca=missing"}
		if i := rng.IntN(12); i >= len(mistakes) {
			server.configure(lines...)
			model = next
		} else if server.tryConfigure(append(lines, mistakes[i])...) == nil {
			t.Fatalf("step %d: %q was accepted", step, mistakes[i])
		}
		for _, caller := range callers {
			c, err := caller.dial("svc")
			if want := model[pair{"0", caller}] || model[pair{"1", caller}] || model[pair{"2", caller}]; want != (err == nil) {
				t.Fatalf("step %d: allowed: %v, error: %v", step, want, err)
			}
			if err == nil {
				open[c] = pair{ask(c), caller}
				if !model[open[c]] {
					t.Fatalf("step %d: reached backend %q with %q", step, open[c].backend, lines)
				}
			}
		}
		for c, p := range open {
			if !model[p] {
				expectReset(t, c)
				delete(open, c)
			} else if ask(c) != p.backend {
				t.Fatalf("step %d: an unaffected connection has ended", step)
			}
		}
	}
}

func TestReloadOfPorts(t *testing.T) {
	t.Parallel()
	o := newOverlay(t)
	server, client := newHost(t, o), newHost(t, o)
	busy := named(t, "a")
	server.configure("expose a="+busy, "expose b="+named(t, "b"))
	server.await("is published")
	server.await("is published")
	client.configure("connect a=0")
	address := client.await("is reachable at ")
	expect := func(when, want string) net.Conn {
		c := must(net.Dial("tcp", address))
		t.Cleanup(func() { c.Close() })
		if got := ask(c); got != want {
			t.Fatalf("%s: reached %q, want %q", when, got, want)
		}
		return c
	}
	held := expect("at first", "a")
	client.configure("connect a=0 grace=1h peer=" + server.id.String())
	if client.tryConfigure("connect b="+address, "connect c="+busy) == nil {
		t.Fatal("a port that is in use was accepted")
	}
	expect("after a failed reload", "a")
	if ask(held) != "a" {
		t.Error("a connection has not survived the reloads")
	}
	client.configure("connect a=0 peer=" + client.id.String())
	expectReset(t, held)
	client.configure("connect b=" + address)
	held = expect("after a change of name", "b")
	client.configure()
	expectReset(t, held)
}

func TestBackendsShareName(t *testing.T) {
	t.Parallel()
	h := newHost(t, newOverlay(t))
	old := named(t, "old")
	expose(t, h.Forwarder, old, "").await("is published")
	expose(t, h.Forwarder, named(t, "new"), "").await("is published")
	count := func() map[string]int {
		n := map[string]int{}
		for range 10 {
			n[ask(must(h.dial("svc")))]++
		}
		return n
	}
	if n := count(); n["old"] != 5 || n["new"] != 5 {
		t.Errorf("connections by backend: %v", n)
	}
	h.UnexposeBackend("svc", old)
	h.Unexpose("svc") // must not affect the configured backend
	h.configure()
	if n := count(); n["new"] != 10 {
		t.Errorf("connections by backend after the rollout: %v", n)
	}
}

func TestLoopsAreRefused(t *testing.T) {
	t.Parallel()
	h := newHost(t, newOverlay(t))
	check := func(what string, err error) {
		if err == nil || !strings.Contains(err.Error(), "forwarding loop") {
			t.Errorf("%s: %v", what, err)
		}
	}
	for _, lines := range []string{
		"expose a=1,connect A=1", "expose a=localhost:1,connect a=:1", "expose a=0.0.0.0:1,connect a=1",
		"expose a=[::1]:1,connect a=0.0.0.0:1", "expose a=1,connect b=1,expose b=2,connect a=2",
	} {
		check(lines, h.tryConfigure(strings.Split(lines, ",")...))
	}
	must(h.Connect(t.Context(), tunnel.ConnectSpec{Name: "a", Listen: "127.0.0.1:0"}, h.report))
	_, err := h.Expose(t.Context(), tunnel.ExposeSpec{Name: "a", Backend: h.await("is reachable at ")}, h.report)
	check("two commands", err)
}

// A chain of services works while it ends at a server, and is withdrawn when it becomes a loop.
func TestLoopThroughTwoDaemons(t *testing.T) {
	t.Parallel()
	o := newOverlay(t)
	one, two := newHost(t, o), newHost(t, o)
	two.configure("connect a=0")
	toA := two.await("is reachable at ")
	one.configure("connect b=0")
	one.configure("connect b=0", "expose a="+one.await("is reachable at "))
	one.await("a is not published")
	server := "expose b=" + named(t, "server")
	two.configure("connect a=0", server)
	one.await("a is published")
	if got := ask(must(two.dial("a"))); got != "server" {
		t.Fatalf("the chain leads to %q", got)
	}
	two.configure("connect a=0", server, "expose b="+toA)
	two.await("is published, and served by " + toA)
	two.configure("connect a=0", "expose b="+toA)
	if _, err := two.dial("a"); err == nil {
		t.Error("a connection into the loop was accepted")
	}
	one.await("a is not published")
}
