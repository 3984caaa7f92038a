package tunnel_test

import (
	"io"
	"net"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
)

// A caller is a host that reaches the service svc in every way.
type caller struct {
	*host
	port, proxy string
}

func newCaller(h *host) caller {
	c := caller{host: h}
	h.configure("proxy 0")
	c.proxy = h.await("proxy at ")
	c.reload()
	c.port = h.await("is reachable at ")
	return c
}

// reload keeps the proxy and the port, which have no options of their own.
func (c caller) reload(lines ...string) {
	c.configure(append([]string{"proxy 0", "connect svc=0"}, lines...)...)
}

// send dials address, sends request, and returns the first n bytes of the response.
func (c caller) send(address, request string, n int64) (net.Conn, string) {
	conn, err := net.Dial("tcp", address)
	if err != nil { // A reset may overtake the end of the dial.
		conn, _ = net.Pipe()
		conn.Close()
	}
	c.t.Cleanup(func() { conn.Close() })
	io.WriteString(conn, request)
	response, _ := io.ReadAll(io.LimitReader(conn, n))
	return conn, string(response)
}

const socksRequest = "\x05\x01\x00\x05\x01\x00\x03\x03svc\x00\x16"

func (c caller) pipe(options string) net.Conn {
	near, far := net.Pipe()
	go func() {
		defer far.Close()
		c.Pipe(c.t.Context(), must(tunnel.ParseConnect("svc=0 "+options)), func() (net.Conn, error) { return pipeConn{far}, nil })
	}()
	return near
}

// expect opens a connection in each way, and checks the name of its server.
func (c caller) expect(server string) map[string]net.Conn {
	c.t.Helper()
	conns := map[string]net.Conn{"pipe": c.pipe("")}
	conns["port"], _ = c.send(c.port, "", 0)
	conns["proxy"], _ = c.send(c.proxy, socksRequest, 12)
	for way, conn := range conns {
		if got := ask(conn); got != server {
			c.t.Fatalf("the %s reaches %q, want %q", way, got, server)
		}
	}
	return conns
}

func awaitEnd(conns map[string]net.Conn) {
	for _, c := range conns {
		io.Copy(io.Discard, c)
	}
}

func TestPinsHoldForEveryWay(t *testing.T) {
	t.Parallel()
	o := newOverlay(t)
	pin := map[string]string{}
	for _, name := range []string{"a", "b"} {
		h := newHost(t, o)
		expose(t, h.Forwarder, named(t, name), "").await("is published")
		pin[name] = " peer=" + h.id.String()
	}
	c := newCaller(newHost(t, o))
	own := c.pipe(pin["a"])
	must(c.Connect(t.Context(), must(tunnel.ParseConnect("svc=0"+pin["b"])), c.report))
	if got := ask(c.pipe("")); got != "b" {
		t.Errorf("beside a command, a pipe reaches %q", got)
	}
	var open map[string]net.Conn
	for _, entry := range []string{"name SVC", "connect svc=0"} {
		for _, server := range []string{"a", "b"} {
			c.reload(entry + pin[server])
			awaitEnd(open)
			open = c.expect(server)
			c.reload(entry + pin["a"] + pin["b"])
			for way, conn := range open {
				if ask(conn) != server {
					t.Errorf("a further pin has ended a connection of the %s", way)
				}
			}
		}
	}
	c.reload("name svc peer=[]")
	awaitEnd(open)
	c.expect("")
	if ask(own) != "a" {
		t.Error("the settings have overridden the pin of a pipe")
	}
}

func TestRemovedCallerIsToldWhy(t *testing.T) {
	t.Parallel()
	o := newOverlay(t)
	server, c := newHost(t, o), newCaller(newHost(t, o))
	entry := "expose svc=" + named(t, "a") + " allow="
	server.configure(entry + c.id.String())
	server.await("is published")
	open := c.expect("a")
	server.configure(entry + tunnel.EmptyList)
	awaitEnd(open)
	c.send(c.port, "", 1)
	c.await("access denied")
	if err := c.Pipe(t.Context(), tunnel.ConnectSpec{Name: "svc"}, nil); !strings.Contains(err.Error(), "access denied") {
		t.Errorf("pipe: %v", err)
	}
	for request, want := range map[string]string{
		socksRequest:                       "\x05\x00\x05\x02",
		"CONNECT svc:1 HTTP/1.0\r\n\r\n":   "HTTP/1.0 403",
		"GET http://svc/ HTTP/1.0\r\n\r\n": "HTTP/1.0 403",
	} {
		if _, got := c.send(c.proxy, request, int64(len(want))); got != want {
			t.Errorf("%q: got %q, want %q", request, got, want)
		}
	}
}
