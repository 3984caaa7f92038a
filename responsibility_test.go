package tapestry_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// A scribe is one node's part of a multicast tree, as in Scribe. A join travels toward the topic's
// root, and ends at the first node that is in the tree already.
type scribe struct {
	node *tapestry.Node

	mu       sync.Mutex
	joined   bool
	children map[tapestry.ID]bool
	received int
}

func (s *scribe) join(ctx context.Context, topic tapestry.ID) error {
	s.mu.Lock()
	joined := s.joined
	s.joined = true
	s.mu.Unlock()
	if joined || s.node.Responsibility().IsRoot(topic) {
		return nil
	}
	d, err := s.node.Query(ctx, topic, "scribe", []byte("join"))
	if err == nil && (d.Hops != 1 || string(d.Reply) != d.Replica.ID.String()) {
		return fmt.Errorf("the parent %s is not the first hop, or not the node of the delivery %+v", d.Reply, d)
	}
	return err
}

// Forward intercepts whatever it may.
func (s *scribe) Forward(_ context.Context, m tapestry.Message) tapestry.Verdict {
	if s.node.Responsibility().IsRoot(m.Key) {
		return tapestry.Stop
	}
	return tapestry.Intercept
}

func (s *scribe) Deliver(ctx context.Context, m tapestry.Message) (_ []byte, err error) {
	self := []byte(s.node.ID().String())
	if m.EnRoute == s.node.Responsibility().IsRoot(m.Key) {
		return nil, fmt.Errorf("EnRoute is %v", m.EnRoute)
	}
	switch string(m.Payload) {
	case "join":
		s.mu.Lock()
		s.children[m.From] = true
		s.mu.Unlock()
		return self, s.join(ctx, m.Key)
	case "news":
		s.mu.Lock()
		s.received++
		children := maps.Clone(s.children)
		s.mu.Unlock()
		for child := range children {
			_, sendErr := s.node.RouteToNode(ctx, child, "scribe", m.Payload, tapestry.Exactly)
			err = errors.Join(err, sendErr)
		}
	}
	return self, err
}

func TestScribeTree(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay(tapestry.WithTrustedMembers())
		defer o.Close()
		var all []*scribe
		for range 64 {
			s := &scribe{node: o.Add(""), children: map[tapestry.ID]bool{}}
			s.node.Handle("scribe", s)
			all = append(all, s)
		}
		time.Sleep(time.Second)
		parents, topics := 0, 4
		for i := range topics {
			topic := tapestry.GUIDFromBytes(fmt.Append(nil, i))
			var joining sync.WaitGroup
			for _, s := range all {
				joining.Go(func() {
					if err := s.join(t.Context(), topic); err != nil {
						t.Error(err)
					}
					if d, err := s.node.RouteToNode(t.Context(), topic, "scribe", nil, tapestry.Surrogate); err != nil || !slices.ContainsFunc(all, func(s *scribe) bool {
						return s.node.ID() == d.Replica.ID && s.node.Responsibility().IsRoot(topic)
					}) {
						t.Errorf("a message that is delivered at most once has missed the root: %+v, %v", d, err)
					}
				})
			}
			joining.Wait()
			if _, err := all[i].node.RouteToNode(t.Context(), topic, "scribe", []byte("news"), tapestry.Surrogate); err != nil {
				t.Fatal(err)
			}
			for _, s := range all {
				s.mu.Lock()
				if parents += min(len(s.children), 1); s.received != 1 {
					t.Errorf("topic %d: %s has received the news %d times", i, s.node.ID(), s.received)
				}
				s.joined, s.received, s.children = false, 0, map[tapestry.ID]bool{}
				s.mu.Unlock()
			}
		}
		if parents <= topics {
			t.Error("only the roots have children")
		}
	})
}

// A slowInterceptor takes longer than a handler may without a poll from its sender.
type slowInterceptor struct{}

func (slowInterceptor) Forward(context.Context, tapestry.Message) tapestry.Verdict {
	return tapestry.Intercept
}

func (slowInterceptor) Deliver(ctx context.Context, m tapestry.Message) ([]byte, error) {
	select {
	case <-time.After(4 * time.Minute): // bubble: the calling test's
	case <-ctx.Done():
	}
	return fmt.Append(nil, m.EnRoute), ctx.Err()
}

func TestInterceptorMayTakeUntilTheDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		members := []*tapestry.Node{o.Add(""), o.Add(""), o.Add("")}
		client := o.Add("", tapestry.WithMode(tapestry.ModeClient))
		time.Sleep(5 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		for _, n := range members {
			n.Handle("slow", slowInterceptor{})
		}
		var intercepted atomic.Bool // One of the members is no router of the client.
		var calls sync.WaitGroup
		for _, n := range members {
			calls.Go(func() {
				d, err := client.Query(ctx, n.ID(), "slow", nil)
				if intercepted.CompareAndSwap(false, string(d.Reply) == "true"); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		if r := client.Responsibility(); !intercepted.Load() || r.IsRoot(client.ID()) || len(r.ReplicaSet(client.ID(), 1)) > 0 {
			t.Errorf("intercepted: %v; the client's replica set: %v", intercepted.Load(), r.ReplicaSet(client.ID(), 1))
		}
		for count, want := range map[int]int{-1: 0, 0: 0, 1: 1, 3: 3, 4: 3, math.MaxInt: 3} {
			if got := members[0].Responsibility().ReplicaSet(client.ID(), count); len(got) != want {
				t.Errorf("count %d: %v", count, got)
			}
		}
	})
}

func TestQuickRestartChangesResponsibility(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		all := []*tapestry.Node{o.Add(""), o.Add(""), o.Add(""), o.Add("")}
		time.Sleep(time.Minute)
		var before []tapestry.Responsibility
		for _, n := range all[:3] {
			before = append(before, n.Responsibility())
		}
		o.Kill(all[3])
		restarted := o.Restart(all[3]).ID()
		time.Sleep(time.Second)
		for i, was := range before {
			select {
			case <-was.Changed():
			default:
				t.Errorf("node %d is not notified", i)
			}
			for _, n := range all {
				if changed := all[i].Responsibility().Generation(n.ID()) != was.Generation(n.ID()); changed != (n.ID() == restarted) {
					t.Errorf("node %d: the generation of %s has changed: %v", i, n.ID(), changed)
				}
			}
		}
	})
}

// Each node's claims are those of the last Responsibility of which it was notified.
func TestRandomResponsibilityHistories(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(1, 2, 30)), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			type member struct {
				*tapestry.Node
				host   int
				claims tapestry.Responsibility
			}
			random, net := rand.New(rand.NewPCG(seed, 104)), p2ptest.NewNet(t, p2ptest.Config{Seed: seed})
			var live []*member
			hosts := 0
			add := func() {
				var opts []tapestry.Option
				if len(live) > 0 {
					opts = append(opts, tapestry.WithSeeds(nodetest.Seeds(live[random.IntN(len(live))].Host())))
				}
				n := nodetest.Start(t, net.Host(), opts...)
				n.Handle("key", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }))
				live, hosts = append(live, &member{n, hosts, n.Responsibility()}), hosts+1
			}
			for range 7 + random.IntN(sizetest.Of(6, 16, 40)) {
				add()
			}
			before := map[tapestry.ID][]tapestry.ID{}
			for step := range 7 {
				var gone tapestry.ID
				if action, i := random.IntN(3), random.IntN(len(live)); step == 0 || action == 0 {
					add()
				} else {
					m := live[i]
					gone, live = m.ID(), slices.Delete(live, i, i+1)
					if action == 1 {
						net.Crash(m.host)
					} else if err := m.Shutdown(t.Context()); err != nil {
						t.Fatal(err)
					}
					if m.Close(); m.Responsibility().IsRoot(gone) {
						t.Fatalf("step %d: a closed node claims a key", step)
					}
				}
				time.Sleep(45 * time.Second)
				for _, m := range live {
					select {
					case <-m.claims.Changed():
						m.claims = m.Responsibility()
					default:
					}
				}
				for i := range 60 {
					key := tapestry.GUIDFromBytes(fmt.Append(nil, seed, i))
					roots := slices.DeleteFunc(slices.Clone(live), func(m *member) bool { return !m.claims.IsRoot(key) })
					d, err := live[random.IntN(len(live))].Query(t.Context(), key, "key", nil)
					if err != nil || len(roots) != 1 || roots[0].ID() != d.Replica.ID {
						t.Fatalf("step %d: %d nodes claim %s, and a query reaches %s; %v", step, len(roots), key, d.Replica.ID, err)
					}
					was, set := before[key], roots[0].claims.ReplicaSet(key, 2)
					if before[key] = set; set[0] != d.Replica.ID || (was != nil && was[0] == gone && was[1] != set[0]) {
						t.Fatalf("step %d: the replica set of %s is %v, and was %v", step, key, set, was)
					}
				}
			}
		})
	})
}
