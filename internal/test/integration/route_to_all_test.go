package integration_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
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
	// With 300 hosts, the roots cannot list all servers even at the default limit.
	for listed, hosts := range map[int]int{0: sizetest.Of(14, 14, 300), 4: 14} {
		servers := hosts - 4
		synctest.Test(t, func(t *testing.T) {
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, QUIC: true})
			nodes := nodetest.Greeters(t, net.Hosts(hosts, tapestry.HostOptions(tapestry.DefaultMaxLinks)), tapestry.WithLimits(tapestry.Limits{ServersPerGUID: listed}))
			g := tapestry.GUIDFromBytes([]byte("news"))
			s := publishNews(t, nodes, g, servers)
			time.Sleep(time.Second) // A node without a datastore refuses retransmissions from its first second.
			net.SetLoss(0.2)
			var texts []string
			for i := range 6 {
				text := fmt.Sprintf("message %d", i)
				texts = append(texts, text)
				if i%3 == 0 {
					for out := 0; out < hosts; out += 4 {
						net.Partition(out)
					}
					time.AfterFunc(5*time.Second, net.HealPartitions)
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
			began := time.Now()
			text := fmt.Sprint(i)
			r, err := nodes[7].RouteToAll(t.Context(), g, "news", []byte(text))
			if took := time.Since(began); err != nil || r.Handled != 4 || took > 10*time.Second || (i > 0 && took > time.Second) {
				t.Errorf("message %d after %v: %+v, %v", i, took, r, err)
			}
			s.check(t, text, 4)
			time.Sleep(10 * time.Second)
		}
	})
}

// withBlockedServer starts an overlay whose first four nodes serve an object. The handler of node 1
// blocks until slow is closed.
func withBlockedServer(t *testing.T) (nodes []*tapestry.Node, g tapestry.GUID, slow chan struct{}) {
	t.Helper()
	nodes = nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(6))
	g = tapestry.GUIDFromBytes([]byte("news"))
	slow = make(chan struct{})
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
		nodes, g, slow := withBlockedServer(t)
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
// as dead, and must deliver the next message as soon as that handler has returned.
func TestRouteToAllWithSlowServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, g, slow := withBlockedServer(t)
		want := tapestry.MulticastReport{Reached: 3, Handled: 3, Failed: 1}
		if r, err := nodes[5].RouteToAll(t.Context(), g, "news", []byte("slow")); err != nil || r != want {
			t.Errorf("%+v, %v", r, err)
		}
		nodes[1].Handle("news", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }))
		time.AfterFunc(500*time.Millisecond, func() { close(slow) })
		began := time.Now()
		r, err := nodes[5].RouteToAll(t.Context(), g, "news", []byte("quick"))
		if took := time.Since(began); err != nil || r != (tapestry.MulticastReport{Reached: 4, Handled: 4}) || took > time.Second {
			t.Errorf("after %v: %+v, %v", took, r, err)
		}
	})
}

var topic = tapestry.GUIDFromBytes([]byte("topic"))

// A subscriber counts the deliveries of each message.
type subscriber struct {
	mu   sync.Mutex
	got  map[uint64]int // by Message.ID
	hook func()         // if not nil, called during each delivery
}

func subscribe(t *testing.T, m *nodetest.Member, hook func()) *subscriber {
	s := &subscriber{got: make(map[uint64]int), hook: hook}
	m.Handle(app, s)
	check(t, m.PublishObject(t.Context(), topic, app))
	return s
}

func (s *subscriber) Deliver(_ context.Context, m tapestry.Message) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.got[m.ID]++
	if s.hook != nil {
		s.hook()
	}
	return nil, nil
}

// received returns the number of distinct messages, and checks that none has arrived twice.
func (s *subscriber) received(t *testing.T) int {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, times := range s.got {
		if times > 1 {
			t.Errorf("message %x was delivered %d times", id, times)
		}
	}
	return len(s.got)
}

// sendWhileAway sends messages of 1 KiB during the first ten seconds that one of two subscribers is
// cut off. It returns how many of them that subscriber has received in the end.
func sendWhileAway(t *testing.T, c *nodetest.Cluster, messages int, away time.Duration) int {
	present, absent := subscribe(t, c.Live[1], nil), subscribe(t, c.Live[3], nil)
	c.Partition(c.Live[:3]...)
	time.AfterFunc(away, c.Net.HealPartitions)
	var calls sync.WaitGroup
	for i := range messages {
		calls.Go(func() {
			r, err := c.Live[0].RouteToAll(within(t, 5*time.Second), topic, app, make([]byte, 1<<10))
			if err != nil || r.Handled+r.Failed != 2 || (r.Handled > 1 && absent.received(t) == 0) {
				t.Errorf("message %d: %+v, %v", i, r, err)
			}
		})
		sleep(10 * time.Second / time.Duration(messages))
	}
	calls.Wait()
	sleep(away + 2*time.Minute)
	if got := present.received(t); got != messages {
		t.Errorf("the reachable subscriber has %d of %d messages", got, messages)
	}
	return absent.received(t)
}

func TestRouteToAllReachesServerThatWasAway(t *testing.T) {
	withCluster(t, 4, func(t *testing.T, c *nodetest.Cluster) {
		if got := sendWhileAway(t, c, 500, 15*time.Second); got != 500 {
			t.Errorf("%d of 500 messages have arrived", got)
		}
	})
}

func TestRepairBufferIsBounded(t *testing.T) {
	for _, test := range []struct {
		keep        time.Duration
		bytes       int
		least, most int
	}{
		{5 * time.Minute, 1 << 20, 40, 40},
		{5 * time.Minute, 20 << 10, 8, 12},
		{20 * time.Second, 1 << 20, 0, 0},
	} {
		t.Run(fmt.Sprint(test.keep, " ", test.bytes), func(t *testing.T) {
			withCluster(t, 4, func(t *testing.T, c *nodetest.Cluster) {
				if got := sendWhileAway(t, c, 40, 90*time.Second); got < test.least || got > test.most {
					t.Errorf("%d messages have arrived, want %d to %d", got, test.least, test.most)
				}
			}, tapestry.WithRepairBuffer(test.keep, test.bytes))
		})
	}
}

// The server is killed in its handler, so the sender gets no confirmation and retransmits.
func TestRouteToAllDeliversOnceAcrossRestart(t *testing.T) {
	for _, keepsDisk := range []bool{true, false} {
		t.Run(fmt.Sprint("disk kept: ", keepsDisk), func(t *testing.T) {
			withCluster(t, 4, func(t *testing.T, c *nodetest.Cluster) {
				server := c.Live[3]
				disk := nodetest.NewDisk()
				s := subscribe(t, server, sync.OnceFunc(func() {
					c.Net.Crash(server.Index)
					if keepsDisk {
						disk = server.Disk.Snapshot(t)
					}
				}))
				if r, err := c.Live[0].RouteToAll(within(t, 3*time.Second), topic, app, nil); err != nil || r.Failed != 1 {
					t.Errorf("without a confirmation: %+v, %v", r, err)
				}
				c.Remove(server)
				c.BeforeJoin(func(m *nodetest.Member) { m.Handle(app, s) })
				check(t, c.Restart(server, disk).PublishObject(t.Context(), topic, app))
				sleep(2 * time.Minute)
				if r, err := c.Live[0].RouteToAll(t.Context(), topic, app, nil); err != nil || r.Handled != 1 {
					t.Errorf("after the restart: %+v, %v", r, err)
				}
				if got := s.received(t); got != 2 {
					t.Errorf("%d of 2 messages have arrived", got)
				}
			})
		})
	}
}

// Some topics have all their roots on the far side of the partition, so no root on the sender's
// side has heard of the far subscriber.
func TestRouteToAllCountsServerBehindPartition(t *testing.T) {
	withCluster(t, 16, func(t *testing.T, c *nodetest.Cluster) {
		sender := c.Live[0]
		topics := nodetest.GUIDs(40)
		subscribe(t, c.Live[1], nil)
		far := subscribe(t, c.Live[15], nil)
		for _, g := range topics {
			check(t, errors.Join(c.Live[1].PublishObject(t.Context(), g, app), c.Live[15].PublishObject(t.Context(), g, app)))
		}
		sendAll := func(want tapestry.MulticastReport) {
			var calls sync.WaitGroup
			for _, g := range topics {
				calls.Go(func() {
					if r, err := sender.RouteToAll(t.Context(), g, app, nil); err != nil || r != want {
						t.Errorf("%+v, %v; want %+v", r, err, want)
					}
				})
			}
			calls.Wait()
		}
		sendAll(tapestry.MulticastReport{Reached: 2, Handled: 2})
		c.Partition(c.Live[:2]...)
		sleep(15 * time.Second)
		for range 2 {
			sendAll(tapestry.MulticastReport{Reached: 1, Handled: 1, Failed: 1})
		}
		c.Net.HealPartitions()
		sleep(2 * time.Minute)
		if got := far.received(t); got != 3*len(topics) {
			t.Errorf("%d of %d messages have arrived", got, 3*len(topics))
		}
	})
}

func TestRouteToAllWithoutRepairBufferSkipsNoServer(t *testing.T) {
	withCluster(t, 4, func(t *testing.T, c *nodetest.Cluster) {
		subscribe(t, c.Live[3], nil)
		check(t, nodetest.ErrorOf(c.Live[0].RouteToAll(t.Context(), topic, app, nil)))
		c.Partition(c.Live[0])
		_, _ = c.Live[0].RouteToAll(within(t, 5*time.Second), topic, app, nil) // fails in some way
		c.Net.HealPartitions()
		sleep(30 * time.Second)
		if r, err := c.Live[0].RouteToAll(t.Context(), topic, app, nil); err != nil || r.Handled != 1 {
			t.Errorf("%+v, %v", r, err)
		}
	}, tapestry.WithRepairBuffer(0, 0))
}

// A server is some of the roots of its own topic, and is cut off as soon as it has subscribed. The
// sender replaces it as a root, and so answers a quorum of its own queries.
func TestRouteToAllKnowsServerThatWasItsOwnRoot(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ roots, acks, own int }{{1, 1, 1}, {2, 1, 1}, {2, 2, 1}, {4, 3, 2}} {
		synctest.Test(t, func(t *testing.T) {
			o := tapestrytest.NewOverlay(tapestry.WithRoots(c.roots, c.acks))
			defer o.Close()
			nodes := []*tapestry.Node{o.Add(""), o.Add(""), o.Add("")}
			time.Sleep(10 * time.Second)
			server, g := ownTopic(t, nodes, c.roots, c.own)
			s := &subscriber{got: make(map[uint64]int)}
			server.Handle(app, s)
			check(t, server.PublishObject(t.Context(), g, app))
			o.Partition(server)
			time.Sleep(40 * time.Second)
			for _, n := range nodes {
				if n == server {
					continue
				}
				if r, err := n.RouteToAll(t.Context(), g, app, nil); err != nil || r.Failed != 1 {
					t.Errorf("%+v: %+v, %v", c, r, err)
				}
			}
			o.Heal()
			time.Sleep(time.Minute)
			s.mu.Lock()
			defer s.mu.Unlock()
			if len(s.got) != 2 {
				t.Errorf("%+v: got %d of 2 messages", c, len(s.got))
			}
		})
	}
}

// ownTopic returns a node and an object for which the node is the given number of roots.
func ownTopic(t *testing.T, nodes []*tapestry.Node, roots, own int) (*tapestry.Node, tapestry.GUID) {
	for i := range 1000 {
		g := tapestry.GUIDFromBytes(fmt.Append(nil, i))
		counts := map[*tapestry.Node]int{}
		for salt := range roots {
			root := nodes[0]
			for _, n := range nodes {
				if idspace.Hex.Closer(n.ID(), root.ID(), idspace.Hex.Salted(g, salt, roots)) {
					root = n
				}
			}
			counts[root]++
		}
		if n := nodes[i%len(nodes)]; counts[n] == own {
			return n, g
		}
	}
	t.Fatalf("no node is %d of %d roots", own, roots)
	return nil, tapestry.GUID{}
}
