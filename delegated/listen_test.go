package delegated

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"time"
)

const maxConnsPerClient = maxConns / 4 // default connection limit per client

// A client at its connection limit cannot open another connection until it closes one.
func TestListenLimitsConnectionsPerClient(t *testing.T) {
	l, err := Limits{PerClient: maxConnsPerClient}.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	accepted := make(chan net.Conn, 2*maxConnsPerClient)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			accepted <- c
		}
	}()
	dial := func() net.Conn {
		t.Helper()
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	var far []net.Conn
	for range maxConnsPerClient {
		dial()
		far = append(far, <-accepted)
	}
	expectRejected := func(when string) {
		t.Helper()
		c, closed := dial(), make(chan error, 1)
		go func() {
			_, err := c.Read(make([]byte, 1))
			closed <- err
		}()
		select {
		case extra := <-accepted:
			extra.Close()
			t.Errorf("%s: a connection over the limit was accepted", when)
		case err := <-closed:
			if !errors.Is(err, io.EOF) && !isReset(err) {
				t.Errorf("%s: %v, want the connection closed", when, err)
			}
		}
	}
	expectRejected("at the limit")
	far[0].Close()
	far[0].Close() // a second Close must not free a second slot
	dial()
	select {
	case c := <-accepted:
		far[0] = c
	case <-time.After(2 * time.Minute): // realtime: limits the wait for a socket
		t.Error("no connection was accepted after one was closed")
	}
	expectRejected("after a double close")
	for _, c := range far {
		c.Close()
	}
}

// With the per-client limit disabled, as behind a proxy, one address may use all connections.
func TestListenWithoutPerClientLimit(t *testing.T) {
	l, err := Limits{Connections: maxConnsPerClient + 10, PerClient: -1}.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for range maxConnsPerClient + 10 {
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		accepted, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer accepted.Close()
	}
}

func isReset(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && !op.Timeout()
}

// The listener is full of connections that send nothing, and of one with a request in progress. The
// server has no timeouts, so only eviction can make room.
func TestFullListenerEvictsIdleConnections(t *testing.T) {
	l, err := Limits{Connections: 3, PerClient: -1}.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	entered, release := make(chan struct{}), make(chan struct{})
	server := NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			close(entered)
			<-release
		}
	}))
	server.ReadHeaderTimeout, server.ReadTimeout, server.WriteTimeout = 0, 0, 0
	go server.Serve(l)
	defer server.Close()
	get := func(path string) error {
		r, err := http.Get("http://" + l.Addr().String() + path)
		if err != nil {
			return err
		}
		return r.Body.Close()
	}
	slow := make(chan error)
	go func() { slow <- get("/slow") }()
	<-entered
	for range 2 {
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	if err := get("/healthz"); err != nil {
		t.Errorf("the probe: %v", err)
	}
	close(release)
	if err := <-slow; err != nil {
		t.Errorf("the request in progress: %v", err)
	}
}

// By default, a client may use the connections that others do not need.
func TestSpareConnectionsAreShared(t *testing.T) {
	l := &perClientListener{limit: 2, spare: 6, open: map[netip.Prefix]int{}}
	for _, c := range []struct {
		client string
		want   int
	}{{"192.0.2.1:1", 6}, {"192.0.2.2:1", 2}, {"127.0.0.1:1", 10}} {
		got := 0
		for got < 10 && l.acquire(networkOf(c.client)) {
			got++
		}
		if got != c.want {
			t.Errorf("%s gets %d connections, want %d", c.client, got, c.want)
		}
	}
}
