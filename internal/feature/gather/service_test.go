package gather_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// pollCounter counts the calls of the poll handlers.
type pollCounter struct{ atomic.Int32 }

// handlePolls makes every node reply to a poll with its index. Nodes with an index below without
// get no merger, as if they ran another application. If without is positive, node 0 gets no handler
// either.
func (a *pollCounter) handlePolls(nodes []*tapestry.Node, without int) {
	for i, n := range nodes {
		n.Handle("poll", nil)
		n.HandleMerge("poll", nil)
		if i > 0 || without == 0 {
			n.Handle("poll", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
				a.Add(1)
				return aggregate.Answer(aggregate.Number(float64(i)))
			}))
		}
		if i >= without {
			n.HandleMerge("poll", aggregate.Merger[aggregate.Numbers]{})
		}
	}
}

func poll(t *testing.T, from *tapestry.Node, to tapestry.Prefix, opts ...tapestry.GatherOption) (tapestry.Gathered, aggregate.Numbers) {
	t.Helper()
	g, err := from.Gather(t.Context(), to, "poll", nil, opts...)
	if err != nil {
		t.Fatal(err)
	}
	numbers, err := aggregate.Read[aggregate.Numbers](g.Answer)
	if err != nil {
		t.Fatal(err)
	}
	return g, numbers
}

func TestGatherMergesAllReplies(t *testing.T) {
	t.Parallel()
	hosts := sizetest.Of(14, 30, 30)
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(hosts))
		for _, without := range []int{0, 8} {
			new(pollCounter).handlePolls(nodes, without)
			answer := hosts - min(without, 1)
			g, all := poll(t, nodes[hosts-1], tapestry.Everybody)
			if want := (aggregate.Numbers{Count: answer, Sum: float64(hosts * (hosts - 1) / 2), Min: float64(hosts - answer), Max: float64(hosts - 1)}); all != want {
				t.Errorf("%d without a merger: %+v, want %+v", without, all, want)
			}
			if g.Nodes != answer || g.Reached != hosts || g.Failed+len(g.Missing) > 0 {
				t.Errorf("%d without a merger: %+v", without, g)
			}
			under, err := tapestry.PrefixOf(nodes[5].ID(), 1)
			if err != nil {
				t.Fatal(err)
			}
			covered := 0
			for i, n := range nodes {
				if under.Covers(n.ID()) && (i > 0 || without == 0) {
					covered++
				}
			}
			if _, some := poll(t, nodes[hosts-1], under); some.Count != covered {
				t.Errorf("%d of %d nodes under %v have answered", some.Count, covered, under)
			}
		}
	})
}

// If a merger fails, panics, hangs or returns too much, only the replies of its subtree are lost.
func TestGatherMergerFailureLosesOnlyItsSubtree(t *testing.T) {
	t.Parallel()
	hosts := sizetest.Of(16, 24, 40)
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(hosts))
		new(pollCounter).handlePolls(nodes, 0)
		hang, release := context.WithCancel(t.Context())
		defer release()
		for how, merge := range map[string]func() ([]byte, error){
			"it will not": func() ([]byte, error) { return nil, errors.New("it will not") },
			"panicked":    func() ([]byte, error) { panic("as you wish") },
			"in time": func() ([]byte, error) {
				<-hang.Done()
				return nil, nil
			},
			"at most 65536": func() ([]byte, error) { return make([]byte, tapestry.MaxPayload+1), nil },
		} {
			for _, n := range nodes[:hosts/2] {
				n.HandleMerge("poll", mergeFunc(func([]byte, []byte) ([]byte, error) { return merge() }))
			}
			g, all := poll(t, nodes[hosts-1], tapestry.Everybody)
			if how == "in time" {
				release()
			}
			if g.Nodes != all.Count || g.Nodes == hosts || g.Nodes < hosts/4 || len(g.Missing) == 0 || g.Failed != len(g.Missing) {
				t.Errorf("%s: %d answers, %+v", how, all.Count, g)
			}
			for _, part := range g.Missing {
				if !strings.Contains(part.Reason, how) || part.Prefix.String() == "" {
					t.Errorf("%s: %v: %s", how, part.Prefix, part.Reason)
				}
			}
			if _, err := nodes[0].Gather(t.Context(), tapestry.Everybody, "poll", nil); err == nil && how != "in time" && how != "at most 65536" {
				t.Errorf("%s: Gather succeeded on a node with a failing merger", how)
			}
		}
	})
}

type mergeFunc func(a, b []byte) ([]byte, error)

func (f mergeFunc) Merge(a, b []byte) ([]byte, error) { return f(a, b) }

// With MaxAge, each handler runs once for all requesters, and again only after MaxAge has passed.
func TestGatherMaxAgeSharesCachedReplies(t *testing.T) {
	t.Parallel()
	const maxAge = 5 * time.Second
	hosts := sizetest.Of(14, 30, 30)
	synctest.Test(t, func(t *testing.T) {
		var a pollCounter
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(hosts))
		a.handlePolls(nodes, 0)
		for _, n := range nodes {
			if g, all := poll(t, n, tapestry.Everybody, tapestry.MaxAge(maxAge)); all.Count != hosts || g.Age > 2*time.Second {
				t.Errorf("%+v", g)
			}
		}
		if int(a.Load()) != hosts {
			t.Errorf("%d nodes have answered %d times", hosts, a.Load())
		}
		time.Sleep(2 * maxAge)
		if g, _ := poll(t, nodes[3], tapestry.Everybody, tapestry.MaxAge(maxAge)); g.Age > 2*time.Second || int(a.Load()) != 2*hosts {
			t.Errorf("after MaxAge: %+v, %d answers", g, a.Load())
		}
		if _, err := nodes[3].Gather(t.Context(), tapestry.Everybody, "other", nil); !errors.Is(err, tapestry.ErrNoHandler) {
			t.Errorf("without a merger: %v", err)
		}
	})
}

// A node crashes after it has forwarded the request, and before it returns its subtree's replies.
// Only its own reply may be missing from the result.
func TestGatherSurvivesForwarderCrash(t *testing.T) {
	t.Parallel()
	hosts := sizetest.Of(20, 30, 40)
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Greeters(t, net.Hosts(hosts))
		time.Sleep(nodetest.SettleTime)
		new(pollCounter).handlePolls(nodes, 0)
		live := hosts
		for _, i := range []int{3, 8, 13} {
			nodes[i].Handle("poll", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
				time.Sleep(100 * time.Millisecond)
				net.Crash(i)
				return nil, nil
			}))
			live--
			g, all := poll(t, nodes[0], tapestry.Everybody)
			if all.Count != live || g.Nodes != live {
				t.Errorf("%d of %d nodes have answered when node %d died: %+v", all.Count, live, i, g)
			}
			for _, part := range g.Missing {
				if !part.Prefix.Covers(nodes[i].ID()) {
					t.Errorf("%v is missing, and %v has died: %s", part.Prefix, nodes[i].ID(), part.Reason)
				}
			}
		}
	})
}

// A client is linked only to its two routers, so one of them must forward its request to all
// members.
func TestGatherAndMulticastFromClient(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const members = 12
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 3})
		hosts := net.Hosts(members+1, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		net.Firewall(members)
		nodes := append(nodetest.Overlay(t, hosts[:members], nil), nodetest.Start(t, hosts[members],
			tapestry.WithMode(tapestry.ModeClient), tapestry.WithSeeds(nodetest.Seeds(hosts[0]))))
		nodetest.Echoes(nodes)
		time.Sleep(nodetest.SettleTime)
		new(pollCounter).handlePolls(nodes, 0)
		g, all := poll(t, nodes[members], tapestry.Everybody)
		if all.Count != members+1 || g.Reached != members+1 || g.Failed+len(g.Missing) > 0 {
			t.Errorf("%d of %d nodes have answered the client: %+v", all.Count, members+1, g)
		}
		under, err := tapestry.PrefixOf(nodes[5].ID(), 40)
		if err != nil {
			t.Fatal(err)
		}
		if _, one := poll(t, nodes[members], under); one.Count != 1 || one.Sum != 5 {
			t.Errorf("Gather for one member returned %+v", one)
		}
		r, err := nodes[members].Multicast(t.Context(), tapestry.Everybody, nodetest.App, nil)
		if want := (tapestry.MulticastReport{Reached: members + 1, Handled: members + 1}); err != nil || r != want {
			t.Errorf("Multicast from the client: %+v, error %v", r, err)
		}
	})
}

func TestGatherOmitsAndNamesMalformedReply(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(12))
		for i, bad := range nodes {
			new(pollCounter).handlePolls(nodes, 0)
			bad.Handle("poll", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return []byte("{"), nil }))
			g, all := poll(t, nodes[0], tapestry.Everybody)
			if g.Nodes != len(nodes)-1 || all.Count != g.Nodes || len(g.Missing) != 1 || g.Missing[0].Prefix.String() != bad.ID().String() {
				t.Errorf("node %d replies with garbage: %d replies, %+v", i, all.Count, g)
			}
		}
	})
}

func TestGatherWithMergerThatModifiesItsArguments(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(4))
		for _, n := range nodes {
			n.Handle("sum", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return []byte{1}, nil }))
			n.HandleMerge("sum", mergeFunc(func(a, b []byte) ([]byte, error) {
				a[0] += b[0]
				return a, nil
			}))
		}
		if g, err := nodes[0].Gather(t.Context(), tapestry.Everybody, "sum", nil); err != nil || !slices.Equal(g.Answer, []byte{4}) {
			t.Errorf("%+v, %v", g, err)
		}
	})
}
