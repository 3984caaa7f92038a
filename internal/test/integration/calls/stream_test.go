package calls_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// startStreamOverlay starts an overlay of size nodes, in which the nodes with the given indexes
// serve one object over streams.
func startStreamOverlay(t *testing.T, size int, servers ...int) (*p2ptest.Net, []*tapestry.Node, tapestry.GUID) {
	t.Helper()
	net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, QUIC: true, Latency: func(int, int) time.Duration { return 20 * time.Millisecond }})
	nodes := nodetest.Overlay(t, net.Hosts(size), nil)
	g := tapestry.GUIDFromBytes([]byte("object"))
	nodetest.Echoes(nodes)
	for _, i := range servers {
		if err := nodes[i].PublishObject(t.Context(), g, nodetest.App); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(time.Minute) // bubble: virtual time of the calling test
	return net, nodes, g
}

func TestOpenStreamUsesFirstReply(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes, g := startStreamOverlay(t, 12, 1, 2, 3)
		for i, n := range nodes {
			began := time.Now()
			s, _, err := n.OpenStream(t.Context(), g, nodetest.App)
			if err != nil {
				t.Fatal(err)
			}
			s.Reset()
			// Allow two round trips of 40 ms: one to locate a server, and one to connect to it or receive
			// its reply.
			if took := time.Since(began); took > 100*time.Millisecond {
				t.Errorf("node %d: %v", i, took)
			}
		}
	})
}

// OpenStream skips servers that crashed seconds ago, although their connections are still open and
// lookups still return them.
func TestOpenStreamSkipsDeadServers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net, nodes, g := startStreamOverlay(t, 12, 1, 2, 3)
		net.Crash(1)
		net.Crash(2)
		time.Sleep(7 * time.Second)
		for i, n := range nodes {
			if i == 1 || i == 2 || i == 3 {
				continue
			}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			s, r, err := n.OpenStream(ctx, g, nodetest.App)
			cancel()
			if err != nil {
				t.Errorf("node %d: %v", i, err)
				continue
			}
			s.SetReadDeadline(time.Now().Add(time.Second))
			text, err := io.ReadAll(s)
			if want := fmt.Sprintf("%s streams %s", nodes[3].ID().Short(), g.Short()); err != nil || string(text) != want || r.ID != nodes[3].ID() {
				t.Errorf("node %d: %q from %s, %v", i, text, r.ID.Short(), err)
			}
			s.Reset()
		}
	})
}

// startUnconnectedClient starts an overlay of six nodes in which only node 1 serves an object, and
// a client that has no connection to node 1. far is the one-way latency between the two.
func startUnconnectedClient(t *testing.T, far time.Duration, serve tapestry.Handler) (server, client host.Host, requester *tapestry.Node, g tapestry.GUID) {
	t.Helper()
	const serving, requesting = 1, 6
	net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, QUIC: true, Latency: func(from, to int) time.Duration {
		if (from == serving && to == requesting) || (from == requesting && to == serving) {
			return far
		}
		return 5 * time.Millisecond
	}})
	hosts := net.Hosts(requesting+1, hostconfig.Dedicated)
	nodes := nodetest.Overlay(t, hosts[:requesting], nil)
	nodes[serving].Handle(nodetest.App, serve)
	g = tapestry.GUIDFromBytes([]byte("object"))
	if err := nodes[serving].PublishObject(t.Context(), g, nodetest.App); err != nil {
		t.Fatal(err)
	}
	requester = nodetest.New(t, hosts[requesting], tapestry.WithMode(tapestry.ModeClient))
	if err := requester.Join(t.Context(), *host.InfoFromHost(hosts[0])); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Minute) // bubble: virtual time of the calling test
	if hosts[requesting].Network().Connectedness(hosts[serving].ID()) == network.Connected {
		t.Fatal("the client is connected to the server")
	}
	return hosts[serving], hosts[requesting], requester, g
}

// Connecting takes 1.2 s and the caller allows 2 s. OpenStream must not abandon the server after
// one second, because there is no other server to try.
func TestOpenStreamWaitsForSlowOnlyServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, _, requester, g := startUnconnectedClient(t, 600*time.Millisecond, &nodetest.Echo{})
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		began := time.Now()
		s, _, err := requester.OpenStream(ctx, g, nodetest.App)
		if err != nil {
			t.Fatalf("after %v: %v", time.Since(began), err)
		}
		t.Logf("took %v", time.Since(began))
		if _, err := io.ReadAll(s); err != nil {
			t.Error(err)
		}
		s.Reset()
	})
}

// OpenStream leaks no streams when the server resets each one because its handler does not accept
// streams.
func TestOpenStreamLeaksNoStreams(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		deliver := tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil })
		server, client, requester, g := startUnconnectedClient(t, 100*time.Millisecond, deliver)
		if err := client.Connect(t.Context(), *host.InfoFromHost(server)); err != nil {
			t.Fatal(err)
		}
		for range 20 {
			if s, _, err := requester.OpenStream(t.Context(), g, nodetest.App); err == nil {
				s.Reset()
			}
		}
		time.Sleep(20 * time.Second)
		left := 0
		for _, c := range client.Network().ConnsToPeer(server.ID()) {
			for _, s := range c.GetStreams() {
				if strings.Contains(string(s.Protocol()), "/stream/") {
					left++
				}
			}
		}
		if left > 0 {
			t.Errorf("%d direct streams leaked", left)
		}
	})
}

func TestOpenStreamSkipsServersWithoutStreamHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes, g := startStreamOverlay(t, 4, 1, 2, 3)
		for _, server := range nodes[1:] {
			nodes[1].Handle(nodetest.App, nil)
			nodes[2].Handle(nodetest.App, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }))
			nodes[3].Handle(nodetest.App, nil)
			if _, _, err := nodes[0].OpenStream(t.Context(), g, nodetest.App); !errors.Is(err, tapestry.ErrNoHandler) {
				t.Errorf("without any stream handler: %v", err)
			}
			server.Handle(nodetest.App, &nodetest.Echo{ID: server.ID()})
			s, r, err := nodes[0].OpenStream(t.Context(), g, nodetest.App)
			if err != nil {
				t.Fatal(err)
			}
			b, err := io.ReadAll(s)
			s.Reset()
			if err != nil || string(b) != server.ID().Short()+" streams "+g.Short() || r.ID != server.ID() {
				t.Errorf("stream from %+v: %q, %v", r, b, err)
			}
		}
	})
}

// sink reads its streams to the end.
type sink struct{ tapestry.HandlerFunc }

func (sink) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) {
	io.Copy(io.Discard, s)
	s.Close()
}

func TestOpenStreamWaitsForRoom(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		n, server := o.Add(""), o.Add("")
		g := tapestry.GUIDFromBytes([]byte("object"))
		server.Handle(nodetest.App, sink{})
		if err := server.PublishObject(t.Context(), g, nodetest.App); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		hold := func(d time.Duration) error {
			s, _, err := n.OpenStream(t.Context(), g, nodetest.App)
			if err == nil {
				time.AfterFunc(d, func() { s.Close() })
			}
			return err
		}
		for i := range 31 {
			if err := hold(21 * time.Second); err != nil {
				t.Fatalf("stream %d: %v", i, err)
			}
		}
		began := time.Now()
		_, toNode := n.OpenStreamTo(t.Context(), *host.InfoFromHost(o.Host(server)), g, nodetest.App)
		for _, err := range []error{toNode, hold(0)} {
			if !errors.Is(err, tapestry.ErrBusy) || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "default 31") {
				t.Errorf("above the limit: %v", err)
			}
		}
		if took := time.Since(began); took != 2*tapestry.DefaultTimeout {
			t.Errorf("two calls have waited for %v", took)
		}
		var calls sync.WaitGroup
		for range 150 {
			calls.Go(func() {
				if err := hold(time.Second); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
	})
}

func TestNewStreamDoesNotOvertakeQueuedOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		n, server := o.Add(""), o.Add("")
		server.Handle(nodetest.App, sink{})
		objects := nodetest.GUIDs(2)
		for _, g := range objects {
			if err := server.PublishObject(t.Context(), g, nodetest.App); err != nil {
				t.Fatal(err)
			}
		}
		s, _, err := n.OpenStream(t.Context(), objects[0], nodetest.App)
		if err != nil {
			t.Fatal(err)
		}
		var calls sync.WaitGroup
		defer calls.Wait()
		var opened atomic.Int32
		for range 31 { // The last one has to wait.
			calls.Go(func() {
				if _, _, err := n.OpenStream(t.Context(), objects[0], nodetest.App); err == nil {
					opened.Add(1)
				}
			})
		}
		time.Sleep(5 * time.Second)
		s.Reset()
		if _, _, err := n.OpenStream(t.Context(), objects[1], nodetest.App); !errors.Is(err, tapestry.ErrBusy) || opened.Load() != 31 {
			t.Errorf("%d earlier calls have succeeded; the new one: %v", opened.Load(), err)
		}
	})
}

// spanCounter is a tracer provider that counts the spans of lookups.
type spanCounter struct {
	noop.TracerProvider
	tracer countingTracer
}

func (c *spanCounter) Tracer(string, ...trace.TracerOption) trace.Tracer { return &c.tracer }

type countingTracer struct {
	noop.Tracer
	spans atomic.Int32
}

func (c *countingTracer) Start(ctx context.Context, name string, opts ...trace.SpanStartOption) (context.Context, trace.Span) {
	if strings.Contains(name, "locate") {
		c.spans.Add(1)
	}
	return c.Tracer.Start(ctx, name, opts...)
}

func TestStreamsToOneServerShareTheirRetries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		var lookups spanCounter
		n, server := o.Add("", tapestry.WithTracerProvider(&lookups)), o.Add("")
		server.Handle(nodetest.App, sink{})
		objects := nodetest.GUIDs(100)
		for _, g := range objects {
			if err := server.PublishObject(t.Context(), g, nodetest.App); err != nil {
				t.Fatal(err)
			}
		}
		var calls sync.WaitGroup
		defer calls.Wait()
		release := time.Now().Add(8 * time.Second)
		for _, g := range objects {
			calls.Go(func() {
				s, _, err := n.OpenStream(t.Context(), g, nodetest.App)
				if err != nil {
					t.Error(err)
					return
				}
				time.Sleep(time.Until(release))
				s.Close()
			})
		}
		time.Sleep(2 * time.Second)
		lookups.tracer.spans.Store(0)
		time.Sleep(5 * time.Second)
		if count := lookups.tracer.spans.Load(); count == 0 || count > 100 {
			t.Errorf("%d lookups in 5 s", count)
		}
	})
}

func TestLookupLimitIsNamed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		o.Add("")
		n := o.Add("", tapestry.WithMode(tapestry.ModeClient))
		var refused atomic.Int32
		var calls sync.WaitGroup
		for _, g := range nodetest.GUIDs(1025) {
			calls.Go(func() {
				if _, err := nodetest.Replicas(t, n, g); errors.Is(err, tapestry.ErrBusy) {
					refused.Add(1)
					if !nodetest.ErrorContains(err, "concurrent lookups") {
						t.Errorf("the error names no limit: %v", err)
					}
				}
			})
		}
		calls.Wait()
		if refused.Load() == 0 {
			t.Error("no lookup was refused")
		}
	})
}
