package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	record "github.com/libp2p/go-libp2p-record"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// A blockedPair is two members of an overlay that cannot connect to each other.
type blockedPair struct {
	t              *testing.T
	all            []*nodetest.Member // the first is the hub
	caller, server *nodetest.Member
	name           string        // unique, for keys
	object         tapestry.GUID // published by server
}

// expect returns err, or an error if got does not print like want.
func expect(got, want any, err error) error {
	if err == nil && fmt.Sprint(got) != fmt.Sprint(want) {
		return fmt.Errorf("got %v, want %v", got, want)
	}
	return err
}

func expectError(err, want error) error {
	if !errors.Is(err, want) {
		return fmt.Errorf("got %v, want %v", err, want)
	}
	return nil
}

func (p blockedPair) locate(opts ...tapestry.LocateOption) error {
	got, err := nodetest.Replicas(p.t, p.caller.Node, p.object, opts...)
	return expect(got, []tapestry.ID{p.server.ID()}, err)
}

func (p blockedPair) delivered(d tapestry.Delivery, err error) error {
	return expect(d.Replica.ID, p.server.ID(), err)
}

// registers returns both handles of a register that does not include the hub.
func (p blockedPair) registers(ctx context.Context) (atCaller, atServer *tapestry.Register) {
	atCaller, err := p.caller.Register(ctx, p.name, p.caller.ID(), p.server.ID(), p.all[3].ID())
	check(p.t, err)
	atServer, err = p.server.Register(ctx, p.name, p.caller.ID(), p.server.ID(), p.all[3].ID())
	check(p.t, err)
	return atCaller, atServer
}

// guaranteedCalls has the calls in the first table of docs/library/calls.md that leave the nodes
// running, and store lookups.
var guaranteedCalls = []struct {
	name string
	run  func(context.Context, blockedPair) error
}{
	{"LocateObject", func(_ context.Context, p blockedPair) error { return p.locate() }},
	{"LocateObject First", func(_ context.Context, p blockedPair) error { return p.locate(tapestry.First()) }},
	{"LocateObject All", func(_ context.Context, p blockedPair) error { return p.locate(tapestry.All()) }},
	{"LocateObject Fresh", func(_ context.Context, p blockedPair) error { return p.locate(tapestry.Fresh()) }},
	{"PublishObjects", func(ctx context.Context, p blockedPair) error {
		var objects []tapestry.GUID
		for i := range 40 {
			objects = append(objects, tapestry.GUIDFromBytes(fmt.Append(nil, p.name, i)))
		}
		p.object = objects[0]
		return errors.Join(nodetest.ErrorOf(p.server.PublishObjects(ctx, app, slices.Values(objects))), p.locate())
	}},
	{"UnpublishObject", func(ctx context.Context, p blockedPair) error {
		return errors.Join(p.server.UnpublishObject(ctx, p.object, app), expectError(p.locate(tapestry.Fresh()), tapestry.ErrNotFound))
	}},
	{"WatchObject", func(ctx context.Context, p blockedPair) error {
		var changed time.Time
		step := 0
		for replicas, err := range p.caller.WatchObject(ctx, p.object, app) {
			if err := expect(len(replicas), 1-step%2, err); err != nil {
				return err
			}
			if step > 0 && time.Since(changed) > time.Second {
				return fmt.Errorf("change %d was reported after %v", step, time.Since(changed))
			}
			switch step {
			case 0:
				check(p.t, p.server.UnpublishObject(ctx, p.object, app))
			case 1:
				check(p.t, p.server.PublishObject(ctx, p.object, app))
			default:
				return nil
			}
			step, changed = step+1, time.Now()
		}
		return fmt.Errorf("the watch ended after %d results", step)
	}},
	{"RouteToObject", func(ctx context.Context, p blockedPair) error {
		return p.delivered(p.caller.RouteToObject(ctx, p.object, app, nil))
	}},
	{"RouteToNode", func(ctx context.Context, p blockedPair) error {
		return p.delivered(p.caller.RouteToNode(ctx, p.server.ID(), app, nil, tapestry.Exactly))
	}},
	{"Query", func(ctx context.Context, p blockedPair) error {
		key := p.server.ID()
		key[len(key)-1]++
		return p.delivered(p.caller.Query(ctx, key, app, nil))
	}},
	{"OpenStream", func(ctx context.Context, p blockedPair) error {
		s, _, err := p.caller.OpenStream(ctx, p.object, app)
		if err != nil {
			return err
		}
		defer s.Close()
		got, err := io.ReadAll(s)
		return expect(string(got), p.server.ID().Short()+" streams "+p.object.Short(), err)
	}},
	{"RouteToAll", func(ctx context.Context, p blockedPair) error {
		got, err := p.caller.RouteToAll(ctx, p.object, app, nil)
		return expect(got, tapestry.MulticastReport{Reached: 1, Handled: 1}, err)
	}},
	{"Multicast", func(ctx context.Context, p blockedPair) error {
		got, err := p.caller.Multicast(ctx, tapestry.Prefix{}, app, nil)
		return expect(got, tapestry.MulticastReport{Reached: len(p.all), Handled: len(p.all)}, err)
	}},
	{"Gather", func(ctx context.Context, p blockedPair) error {
		got, err := p.caller.Gather(ctx, tapestry.Prefix{}, app, nil)
		return expect([]int{got.Nodes, got.Failed}, []int{len(p.all), 0}, err)
	}},
	{"Nodes", func(ctx context.Context, p blockedPair) error {
		got, err := p.caller.Nodes(ctx, tapestry.Prefix{})
		return expect([]int{len(got.Nodes), len(got.Missing)}, []int{len(p.all), 0}, err)
	}},
	{"PutValue", func(ctx context.Context, p blockedPair) error {
		put := p.server.Routing().PutValue(ctx, "/test/"+p.name, []byte("value"))
		got, err := p.caller.Routing().GetValue(ctx, "/test/"+p.name)
		return expect(string(got), "value", errors.Join(put, err))
	}},
	{"MergeValue", func(_ context.Context, p blockedPair) error {
		err := errors.Join(updateSet(p.t, p.server, p.name, aggregate.Put("a", "")), updateSet(p.t, p.caller, p.name, aggregate.Put("b", "")))
		return expect(readSet(p.t, p.caller, p.name), []string{"a", "b"}, err)
	}},
	{"Counter", func(ctx context.Context, p blockedPair) error {
		_, first := p.server.Counter(p.name).Add(ctx, 1)
		got, err := p.caller.Counter(p.name).Add(ctx, 2)
		return expect(got, 3, errors.Join(first, err))
	}},
	{"Register", func(ctx context.Context, p blockedPair) error {
		atCaller, atServer := p.registers(ctx)
		writeRegister(p.t, atServer, "value")
		got, _, err := atCaller.Read(ctx)
		return expect(string(got), "value", err)
	}},
	{"Lead", func(ctx context.Context, p blockedPair) error {
		atCaller, atServer := p.registers(ctx)
		l, err := atServer.Lead(ctx, 10*time.Second)
		if err != nil {
			return err
		}
		got, _, err := atCaller.Leader(ctx)
		return expect(got, p.server.ID(), errors.Join(err, l.Resign(ctx)))
	}},
	{"store lookup", func(ctx context.Context, p blockedPair) error {
		const url = "http://store.test" // never dialed
		g := tapestry.GUIDFromBytes([]byte("stored " + p.name))
		check(p.t, nodetest.ErrorOf(stack.Of(p.server.Node).Stores.Register(ctx, "store", stores.Spec{URL: url, Check: stores.NoCheck, App: string(app)})))
		check(p.t, nodetest.ErrorOf(stack.Of(p.server.Node).Stores.Add(ctx, "store", []tapestry.GUID{g})))
		sleep(time.Second)
		var urls []string
		for r, err := range p.caller.LocateObject(ctx, g, app) {
			if err != nil {
				return err
			}
			urls = append(urls, r.URL)
		}
		return expect(urls, []string{url}, nil)
	}},
}

// concatenation is a Merger for replies whose order does not matter.
type concatenation struct{}

func (concatenation) Merge(a, b []byte) ([]byte, error) { return slices.Concat(a, b), nil }

// Each call is made in both directions between two members that cannot connect, at several times
// after the block has begun.
func TestGuaranteesHoldWithoutDirectLinks(t *testing.T) {
	t.Parallel()
	const size = 5
	for name, topology := range map[string]struct {
		spokes     int // the members from 1 to spokes cannot connect to each other
		beforeJoin bool
	}{
		"star": {size - 1, true}, "later star": {size - 1, false}, "pair": {2, true}, "later pair": {2, false},
	} {
		t.Run(name, func(t *testing.T) {
			sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(1, 1, 6)), func(t *testing.T, seed uint64) {
				synctest.Test(t, func(t *testing.T) {
					c := nodetest.NewClusterOn(t, p2ptest.Config{Seed: seed}, tapestry.WithValidator(record.NamespacedValidator{"test": nodetest.Greatest{}}))
					c.HostOptions = []libp2p.Option{libp2p.EnableRelay(), nodetest.HostWithoutAutoNAT}
					c.BeforeJoin(func(m *nodetest.Member) {
						nodetest.Echoes([]*tapestry.Node{m.Node})
						m.HandleMerge(app, concatenation{})
						m.HandleMerge(setApp, aggregate.Merger[aggregate.Entries]{})
					})
					if topology.beforeJoin {
						blockSpokes(c, topology.spokes)
					}
					for range size {
						c.Add()
					}
					sleep(nodetest.SettleTime)
					early := blockedPair{t: t, caller: c.Live[1], server: c.Live[2], object: tapestry.GUID{1}}
					check(t, early.server.PublishObject(t.Context(), early.object, app))
					blockSpokes(c, topology.spokes)
					for _, delay := range []time.Duration{30 * time.Second, time.Minute, 11 * time.Minute} {
						sleep(delay)
						check(t, early.locate())
						checkGuaranteedCalls(blockedPair{t: t, all: c.Live, caller: c.Live[1], server: c.Live[2], name: fmt.Sprint("1 to 2 after ", delay)})
						checkGuaranteedCalls(blockedPair{t: t, all: c.Live, caller: c.Live[2], server: c.Live[1], name: fmt.Sprint("2 to 1 after ", delay)})
					}
					checkShutdownAndClose(c, early)
				})
			})
		})
	}
}

func blockSpokes(c *nodetest.Cluster, spokes int) {
	for i := 1; i <= spokes; i++ {
		for j := 1; j < i; j++ {
			c.Net.Cut(i, j)
			c.Net.Cut(j, i)
		}
	}
}

func checkGuaranteedCalls(round blockedPair) {
	for _, call := range guaranteedCalls {
		p := round
		p.name = call.name + ", " + round.name
		p.object = tapestry.GUIDFromBytes([]byte(p.name))
		err := p.server.PublishObject(p.t.Context(), p.object, app)
		if err == nil {
			err = call.run(within(p.t, 10*time.Second), p)
		}
		if err != nil {
			p.t.Errorf("%s: %v", p.name, err)
		}
	}
}

// checkShutdownAndClose stops the server under load while its object has a second server, and then
// closes the caller.
func checkShutdownAndClose(c *nodetest.Cluster, p blockedPair) {
	ctx := within(p.t, time.Minute)
	check(p.t, p.delivered(p.caller.RouteToObject(ctx, p.object, app, nil)))
	check(p.t, c.Live[3].PublishObject(ctx, p.object, app))
	stopped := make(chan error, 1)
	go func() { stopped <- p.server.Shutdown(ctx) }()
	for i := range 50 {
		if _, err := p.caller.RouteToObject(p.t.Context(), p.object, app, nil); err != nil {
			p.t.Errorf("Shutdown: request %d: %v", i, err)
			break
		}
		sleep(100 * time.Millisecond)
	}
	check(p.t, <-stopped)
	began := time.Now()
	check(p.t, p.caller.Close())
	if took := time.Since(began); took > time.Second {
		p.t.Errorf("Close took %v", took)
	}
}
