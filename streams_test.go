package tapestry_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// served makes an overlay in which some nodes serve one object over streams.
func served(t *testing.T, size int, servers ...int) (*p2ptest.Net, []*tapestry.Node, tapestry.GUID) {
	t.Helper()
	net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, QUIC: true, Latency: func(int, int) time.Duration { return 20 * time.Millisecond }})
	nodes := nodetest.Overlay(t, net.Hosts(size), nil)
	g := tapestry.GUIDFromBytes([]byte("object"))
	nodetest.Echoes(nodes)
	for _, i := range servers {
		if err := nodes[i].PublishObject(t.Context(), g, app); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(time.Minute) // bubble: that of the test
	return net, nodes, g
}

func TestOpenStreamDoesNotWaitForMoreAnswersThanOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes, g := served(t, 12, 1, 2, 3)
		for i, n := range nodes {
			began := time.Now()
			s, _, err := n.OpenStream(t.Context(), g, app)
			if err != nil {
				t.Fatal(err)
			}
			s.Reset()
			// Round trips of 40 ms: to find a server, and to connect or to have an answer.
			if took := time.Since(began); took > 100*time.Millisecond {
				t.Errorf("node %d: %v", i, took)
			}
		}
	})
}

// TestOpenStreamPassesDeadServers: they were heard of some seconds ago, connections to them are
// open, and the overlay still names them.
func TestOpenStreamPassesDeadServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, nodes, g := served(t, 12, 1, 2, 3)
		net.Crash(1)
		net.Crash(2)
		time.Sleep(7 * time.Second)
		for i, n := range nodes {
			if i == 1 || i == 2 || i == 3 {
				continue
			}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			s, r, err := n.OpenStream(ctx, g, app)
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

// stranger makes an overlay of six nodes in which node 1 alone serves an object, and a client that
// has no connection to it. A packet between these two takes far.
func stranger(t *testing.T, far time.Duration, serve tapestry.Handler) (server, client host.Host, asker *tapestry.Node, g tapestry.GUID) {
	t.Helper()
	const serving, asking = 1, 6
	net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, QUIC: true, Latency: func(from, to int) time.Duration {
		if from == serving && to == asking || from == asking && to == serving {
			return far
		}
		return 5 * time.Millisecond
	}})
	hosts := net.Hosts(asking + 1)
	nodes := nodetest.Overlay(t, hosts[:asking], nil)
	nodes[serving].Handle(app, serve)
	g = tapestry.GUIDFromBytes([]byte("object"))
	if err := nodes[serving].PublishObject(t.Context(), g, app); err != nil {
		t.Fatal(err)
	}
	asker, err := tapestry.New(hosts[asking], tapestry.WithMode(tapestry.ModeClient))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { asker.Close() })
	if err := asker.Join(t.Context(), *host.InfoFromHost(hosts[0])); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Minute) // bubble: that of the test
	if hosts[asking].Network().Connectedness(hosts[serving].ID()) == network.Connected {
		t.Fatal("the client is connected to the server")
	}
	return hosts[serving], hosts[asking], asker, g
}

// TestOpenStreamReachesTheOnlyServerInTime: connecting takes 1.2 s, and the caller has 2 s. There
// is no other server for which it would be worth giving up the first one after a second.
func TestOpenStreamReachesTheOnlyServerInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, asker, g := stranger(t, 600*time.Millisecond, &nodetest.Echo{})
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		began := time.Now()
		s, _, err := asker.OpenStream(ctx, g, app)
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

// TestOpenStreamLeavesNoStreamBehind: the server resets each stream at once, because its
// application serves none.
func TestOpenStreamLeavesNoStreamBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		deliver := tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil })
		server, client, asker, g := stranger(t, 100*time.Millisecond, deliver)
		if err := client.Connect(t.Context(), *host.InfoFromHost(server)); err != nil {
			t.Fatal(err)
		}
		for range 20 {
			if s, _, err := asker.OpenStream(t.Context(), g, app); err == nil {
				s.Reset()
			}
		}
		time.Sleep(20 * time.Second)
		left := 0
		for _, c := range client.Network().ConnsToPeer(server.ID()) {
			for _, s := range c.GetStreams() {
				if strings.HasSuffix(string(s.Protocol()), "/stream/1.0.0") {
					left++
				}
			}
		}
		if left > 0 {
			t.Errorf("%d direct streams are left", left)
		}
	})
}
