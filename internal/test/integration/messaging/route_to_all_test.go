package messaging_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// subscribers counts how many times each node has received each message.
type subscribers struct {
	mu  sync.Mutex
	got map[string]map[int]int
}

func publishNews(t *testing.T, nodes []*tapestry.Node, g tapestry.GUID, servers int) *subscribers {
	t.Helper()
	s := &subscribers{got: make(map[string]map[int]int)}
	for i, n := range nodes {
		n.Handle("news", tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.got[string(m.Payload)] == nil {
				s.got[string(m.Payload)] = make(map[int]int)
			}
			s.got[string(m.Payload)][i]++
			if m.GUID != g || !m.Multicast {
				t.Errorf("%+v", m)
			}
			return nil, nil
		}))
		if i < servers {
			if err := n.PublishObject(t.Context(), g, "news"); err != nil {
				t.Fatalf("server %d: %v", i, err)
			}
		}
	}
	return s
}

// check checks that each of the first servers nodes has received text exactly once, and that no
// other node has received it.
func (s *subscribers) check(t *testing.T, text string, servers int) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, times := range s.got[text] {
		if times != 1 || i >= servers {
			t.Errorf("%q: node %d of %d servers has it %d times", text, i, servers, times)
		}
	}
	if len(s.got[text]) != servers {
		t.Errorf("%q: %d of %d servers have it", text, len(s.got[text]), servers)
	}
}

// Each server receives a message exactly once, whether or not the roots can list all servers.
func TestRouteToAllDeliversExactlyOnce(t *testing.T) {
	t.Parallel()
	hosts := sizetest.Of(14, 24, 24)
	for _, listed := range []int{0, 4} {
		synctest.Test(t, func(t *testing.T) {
			nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(hosts), tapestry.WithLimits(tapestry.Limits{ServersPerGUID: listed}))
			for _, servers := range []int{1, 3, hosts - 4} {
				g := tapestry.GUIDFromBytes(fmt.Appendf(nil, "news of %d servers", servers))
				if r, err := nodes[3].RouteToAll(t.Context(), g, "news", nil); !errors.Is(err, tapestry.ErrNotFound) {
					t.Errorf("without servers: %+v, %v", r, err)
				}
				s := publishNews(t, nodes, g, servers)
				for from, text := range map[int]string{0: "from a server", hosts - 1: "from another node"} {
					r, err := nodes[from].RouteToAll(t.Context(), g, "news", []byte(text))
					if want := (tapestry.MulticastReport{Reached: servers, Handled: servers}); err != nil || r != want {
						t.Errorf("%d servers, %d listed: %+v, %v", servers, listed, r, err)
					}
					s.check(t, text, servers)
				}
			}
		})
	}
}

// Each server receives every message exactly once, although the network drops 20 % of the packets
// and a quarter of the hosts are disconnected for five seconds during delivery.
func TestRouteToAllWithPacketLossAndOutages(t *testing.T) {
	t.Parallel()
	hosts := sizetest.Of(14, 24, 300)
	servers := hosts - 4
	for _, listed := range []int{0, 4} {
		synctest.Test(t, func(t *testing.T) {
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, QUIC: true})
			var open []host.Host
			for range hosts {
				open = append(open, net.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks)))
			}
			nodes := nodetest.Greeters(t, open, tapestry.WithLimits(tapestry.Limits{ServersPerGUID: listed}))
			g := tapestry.GUIDFromBytes([]byte("news"))
			s := publishNews(t, nodes, g, servers)
			time.Sleep(time.Second) // A node without a datastore refuses retransmissions from its first second.
			net.SetLoss(0.2)
			around := func(do func(from, to int)) {
				for out := 0; out < hosts; out += 4 {
					for other := range hosts {
						if other != out {
							do(out, other)
							do(other, out)
						}
					}
				}
			}
			var texts []string
			for i := range 6 {
				text := fmt.Sprintf("message %d", i)
				texts = append(texts, text)
				if i%3 == 0 {
					around(net.Cut)
					time.AfterFunc(5*time.Second, func() { around(net.Heal) })
				}
				r, err := nodes[hosts-1].RouteToAll(t.Context(), g, "news", []byte(text))
				if err != nil || r.Handled < servers*3/5 { // the remaining servers receive it after the call returns
					t.Errorf("%+v, %v", r, err)
				}
			}
			time.Sleep(time.Minute)
			for _, text := range texts {
				s.check(t, text, servers)
			}
		})
	}
}

// The report counts servers whose handler fails, panics, hangs or is missing as reached but not
// handled.
func TestRouteToAllReport(t *testing.T) {
	t.Parallel()
	for _, listed := range []int{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(6), tapestry.WithLimits(tapestry.Limits{ServersPerGUID: listed}))
			g := tapestry.GUIDFromBytes([]byte("news"))
			publishNews(t, nodes, g, len(nodes))
			nodes[1].Handle("news", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, errors.New("no") }))
			nodes[2].Handle("news", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { panic("no") }))
			nodes[3].Handle("news", tapestry.HandlerFunc(func(ctx context.Context, _ tapestry.Message) ([]byte, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			}))
			nodes[4].Handle("news", nil)
			if r, err := nodes[0].RouteToAll(t.Context(), g, "news", nil); err != nil || r != (tapestry.MulticastReport{Reached: 6, Handled: 2}) {
				t.Errorf("%d listed: %+v, %v", listed, r, err)
			}
			if _, err := nodes[0].RouteToAll(t.Context(), g, "news", make([]byte, tapestry.MaxPayloadToAll)); err != nil {
				t.Error(err)
			}
			if _, err := nodes[0].RouteToAll(t.Context(), g, "news", make([]byte, tapestry.MaxPayloadToAll+1)); !errors.Is(err, tapestry.ErrPayloadTooLarge) {
				t.Error(err)
			}
			if _, err := nodes[0].RouteToAll(t.Context(), g, "", nil); !errors.Is(err, tapestry.ErrOption) {
				t.Error(err)
			}
			if err := nodes[5].UnpublishObject(t.Context(), g, "news"); err != nil {
				t.Error(err)
			}
			if r, err := nodes[5].RouteToAll(t.Context(), g, "news", nil); err != nil || r.Reached != 5 {
				t.Errorf("%d listed, after a withdrawal: %+v, %v", listed, r, err)
			}
		})
	}
}

// A crashed server delays only the first message, although the roots keep listing it until its
// pointers expire.
func TestRouteToAllWithDeadServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Greeters(t, net.Hosts(8))
		g := tapestry.GUIDFromBytes([]byte("news"))
		s := publishNews(t, nodes, g, 5)
		net.Crash(4)
		for i := range 12 {
			began, text := time.Now(), fmt.Sprint(i)
			r, err := nodes[7].RouteToAll(t.Context(), g, "news", []byte(text))
			if took := time.Since(began); err != nil || r.Handled != 4 || took > 10*time.Second || i > 0 && took > time.Second {
				t.Errorf("message %d after %v: %+v, %v", i, took, r, err)
			}
			s.check(t, text, 4)
			time.Sleep(10 * time.Second)
		}
	})
}

// slowServer starts an overlay whose first four nodes serve an object. The handler of node 1 blocks
// until slow is closed.
func slowServer(t *testing.T) (nodes []*tapestry.Node, g tapestry.GUID, slow chan struct{}) {
	t.Helper()
	nodes, g, slow = nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(6)), tapestry.GUIDFromBytes([]byte("news")), make(chan struct{})
	publishNews(t, nodes, g, 4)
	nodes[1].Handle("news", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
		<-slow
		return nil, nil
	}))
	return nodes, g, slow
}

// A server refuses messages while its handler has hundreds pending. The sender must not treat it as
// dead, and must reach it as soon as the backlog clears.
func TestRouteToAllWithOverloadedServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, g, slow := slowServer(t)
		var calls sync.WaitGroup
		for i := range 400 {
			calls.Go(func() {
				if _, err := nodes[5].RouteToAll(t.Context(), g, "news", fmt.Append(nil, i)); err != nil && !errors.Is(err, tapestry.ErrBusy) {
					t.Error(err)
				}
			})
		}
		time.Sleep(time.Second)
		if r, err := nodes[5].RouteToAll(t.Context(), g, "news", []byte("one too many")); err != nil || r.Failed != 1 {
			t.Errorf("while it is busy: %+v, %v", r, err)
		}
		nodes[1].Handle("news", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }))
		close(slow)
		calls.Wait()
		began := time.Now()
		r, err := nodes[5].RouteToAll(t.Context(), g, "news", []byte("quick"))
		if took := time.Since(began); err != nil || r != (tapestry.MulticastReport{Reached: 4, Handled: 4}) || took > time.Second {
			t.Errorf("after %v: %+v, %v", took, r, err)
		}
	})
}

// A server's handler takes longer than the sender's timeout. The sender must not treat the server
// as dead, and must deliver the next message without delay.
func TestRouteToAllWithSlowServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, g, slow := slowServer(t)
		want := tapestry.MulticastReport{Reached: 3, Handled: 3, Failed: 1}
		if r, err := nodes[5].RouteToAll(t.Context(), g, "news", []byte("slow")); err != nil || r != want {
			t.Errorf("%+v, %v", r, err)
		}
		nodes[1].Handle("news", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }))
		began := time.Now()
		r, err := nodes[5].RouteToAll(t.Context(), g, "news", []byte("quick"))
		if took := time.Since(began); err != nil || r != (tapestry.MulticastReport{Reached: 4, Handled: 4}) || took > time.Second {
			t.Errorf("after %v: %+v, %v", took, r, err)
		}
		close(slow)
	})
}
