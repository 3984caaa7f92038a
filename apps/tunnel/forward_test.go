package tunnel_test

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// events collects the reports of one service.
type events chan string

func (e events) report(event tunnel.Event) { e <- event.Text }

// await returns the rest of the next event that contains text.
func (e events) await(text string) string {
	for {
		if _, rest, ok := strings.Cut(<-e, text); ok {
			return rest
		}
	}
}

func newOverlay(t *testing.T) *tapestrytest.Overlay {
	o := tapestrytest.NewOverlay()
	t.Cleanup(o.Close)
	return o
}

func newForwarder(t *testing.T, o *tapestrytest.Overlay, zone string) *tunnel.Forwarder {
	f := tunnel.New(o.Add(zone), prometheus.NewRegistry(), time.Millisecond)
	t.Cleanup(f.Stop)
	return f
}

func expose(t *testing.T, f *tunnel.Forwarder, backend, check string) events {
	e := make(events, 100)
	if _, err := f.Expose(t.Context(), tunnel.ExposeSpec{Name: "svc", Backend: backend, Check: check}, e.report); err != nil {
		t.Fatal(err)
	}
	return e
}

// listen waits for the given number of replicas, and returns the local address of the service.
func listen(t *testing.T, o *tapestrytest.Overlay, replicas string) string {
	e := make(events, 100)
	spec := tunnel.ConnectSpec{Name: "svc", Listen: "127.0.0.1:0", Prefer: "preferred"}
	if _, err := newForwarder(t, o, "").Connect(t.Context(), spec, e.report); err != nil {
		t.Fatal(err)
	}
	address := e.await("is reachable at ")
	e.await("replicas available: " + replicas)
	return address
}

// connect is like listen, but returns a function that dials the service.
func connect(t *testing.T, o *tapestrytest.Overlay, replicas string) func() *net.TCPConn {
	address := listen(t, o, replicas)
	return func() *net.TCPConn {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c.(*net.TCPConn)
	}
}

// backend starts a TCP server.
func backend(t *testing.T, serve func(*net.TCPConn)) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() {
				defer c.Close()
				serve(c.(*net.TCPConn))
			}()
		}
	}()
	return l
}

// echoAtEOF replies only after the client's half-close.
func echoAtEOF(c *net.TCPConn) {
	all, _ := io.ReadAll(c)
	c.Write(all)
}

func TestRefusedConnectionGoesToNextReplica(t *testing.T) {
	t.Parallel()
	o := newOverlay(t)
	healthy := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer healthy.Close()
	closed := backend(t, func(*net.TCPConn) {})
	expose(t, newForwarder(t, o, ""), backend(t, echoAtEOF).Addr().String(), "").await("is published")
	expose(t, newForwarder(t, o, "preferred"), closed.Addr().String(), healthy.URL).await("is published")
	dial := connect(t, o, "2")
	closed.Close()
	c, data := dial(), make([]byte, 1<<20)
	rand.Read(data)
	c.Write(data)
	c.CloseWrite()
	if got, err := io.ReadAll(c); err != nil || !bytes.Equal(got, data) {
		t.Errorf("echo of %d bytes, %v", len(got), err)
	}
}

func TestPublishedOnlyWhileCheckPasses(t *testing.T) {
	t.Parallel()
	var status atomic.Int32
	status.Store(http.StatusServiceUnavailable)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(int(status.Load())) }))
	defer server.Close()
	o := newOverlay(t)
	f := newForwarder(t, o, "")
	e := expose(t, f, server.Listener.Addr().String(), server.URL)
	e.await("is not published: " + server.URL + " responds with 503")
	status.Store(http.StatusOK)
	e.await("is published")
	if _, err := f.Expose(t.Context(), tunnel.ExposeSpec{Name: "SVC", Backend: server.Listener.Addr().String()}, e.report); err == nil {
		t.Error("a backend was exposed twice")
	}
	status.Store(http.StatusInternalServerError)
	e.await("is not published")
	c, err := net.Dial("tcp", listen(t, o, "0"))
	if err == nil { // The reset may arrive before the dial returns.
		defer c.Close()
		_, err = io.ReadAll(c)
	}
	if err == nil && !ostest.InWine() { // Wine often loses the error.
		t.Error("a connection without a replica was not reset")
	}
}

func TestTruncationIsAnError(t *testing.T) {
	ostest.SkipInWine(t, "the error of a reset that has arrived before the read")
	t.Parallel()
	o := newOverlay(t)
	f := newForwarder(t, o, "")
	expose(t, f, backend(t, func(c *net.TCPConn) {
		c.Write([]byte("x"))
		c.Read(make([]byte, 1))
		c.SetLinger(0)
	}).Addr().String(), "").await("is published")
	dial := connect(t, o, "1")
	check := func(cause string, interrupt func(net.Conn)) {
		c := dial()
		if _, err := c.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		interrupt(c)
		if _, err := io.ReadAll(c); err == nil {
			t.Errorf("after %s, the client read a regular EOF", cause)
		}
	}
	check("a reset by the backend", func(c net.Conn) { c.Write([]byte("x")) })
	check("the drain timeout", func(net.Conn) { f.Unexpose("svc") })
}

func TestParseSpecs(t *testing.T) {
	const id = "12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN"
	if s, err := tunnel.ParseExpose("web=[::1]:80  check=http://h/?a=b"); err != nil || s != (tunnel.ExposeSpec{Name: "web", Backend: "[::1]:80", Check: "http://h/?a=b"}) {
		t.Errorf("%+v, %v", s, err)
	}
	if s, err := tunnel.ParseConnect("db=:5432 peer=" + id + " prefer=eu"); err != nil || len(s.Peers) != 1 || s.Prefer != "eu" || s.Listen != ":5432" {
		t.Errorf("%+v, %v", s, err)
	}
	for _, text := range []string{"", "web", "web h:80", "web=65536", "web=80 grace=0s", "web=80 affinity=ip", "web=80 allow=,", "web=80 proxy-protocol=v1", "web=80 check-ca=ca.pem", "web=h:http", "web=h:65536", "w/b=h:80", "web=h:80 peers=" + id, "web=h:80 peer", "web=80 allow", "web=80 allow= " + id, "web=h:80 peer=x", "web=h:80 check=/healthz", "web=h:80 prefer=a local-only=b"} {
		_, exposeErr := tunnel.ParseExpose(text)
		if _, connectErr := tunnel.ParseConnect(text); exposeErr == nil || connectErr == nil {
			t.Errorf("%q: errors %v and %v", text, exposeErr, connectErr)
		}
	}
}
