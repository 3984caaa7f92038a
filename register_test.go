package tapestry_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func increment(old []byte) ([]byte, error) {
	n, _ := strconv.Atoi(string(old))
	return []byte(strconv.Itoa(n + 1)), nil
}

// Nodes increment a register concurrently: with all five members up, after two members crash, and
// after the members are replaced. No increment is lost or applied twice.
func TestRegisterSurvivesCrashesAndReconfiguration(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return 10 * time.Millisecond }})
		nodes := nodetest.Greeters(t, net.Hosts(12), tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())))
		var members []tapestry.ID
		for _, n := range nodes[:5] {
			members = append(members, n.ID())
		}
		count := func(from []*tapestry.Node, members ...tapestry.ID) {
			t.Helper()
			var calls sync.WaitGroup
			for _, n := range from {
				calls.Go(func() {
					r, err := n.Register(t.Context(), "count", members...)
					if err != nil {
						t.Error(err)
						return
					}
					for range 5 {
						if _, _, err := r.Update(t.Context(), increment); err != nil {
							t.Error(err)
						}
					}
				})
			}
			calls.Wait()
		}
		count(nodes[:8], members...)
		net.Crash(3)
		net.Crash(4)
		count(nodes[5:8], members...)
		count(nodes[8:10]) // without a member list, Register looks the members up
		r, err := nodes[10].Register(t.Context(), "count")
		if err != nil {
			t.Fatal(err)
		}
		if err := r.SetMembers(t.Context(), nodes[8].ID(), nodes[9].ID(), nodes[10].ID()); err != nil {
			t.Fatal(err)
		}
		net.Crash(0)
		net.Crash(1)
		count(nodes[5:7], members...)
		value, version, err := r.Read(t.Context())
		if want := 5 * (8 + 3 + 2 + 2); err != nil || string(value) != strconv.Itoa(want) || version < uint64(want) {
			t.Errorf("%s, version %d, %v; want %d", value, version, err, want)
		}
		if _, err := nodes[7].Register(t.Context(), "nosuch"); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("a register that does not exist: %v", err)
		}
		net.Crash(8)
		net.Crash(9)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, _, err := r.Update(ctx, increment); !errors.Is(err, tapestry.ErrUnknown) {
			t.Errorf("without a majority: %v", err)
		}
		if _, err := nodes[7].Register(t.Context(), "two", members[:2]...); !errors.Is(err, tapestry.ErrOption) {
			t.Errorf("two members: %v", err)
		}
	})
}

func TestRegisterLeaderFailover(t *testing.T) {
	t.Parallel()
	const term = 2 * time.Second
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Greeters(t, net.Hosts(3), tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())))
		members := []tapestry.ID{nodes[0].ID(), nodes[1].ID(), nodes[2].ID()}
		lead := func(n *tapestry.Node) *tapestry.Leadership {
			r, err := n.Register(t.Context(), "leader", members...)
			if err != nil {
				t.Fatal(err)
			}
			l, err := r.Lead(t.Context(), term)
			if err != nil {
				t.Fatal(err)
			}
			return l
		}
		first := lead(nodes[0])
		net.Crash(0)
		began := time.Now()
		second := lead(nodes[1])
		if took := time.Since(began); took > 2*term || second.Fence() <= first.Fence() {
			t.Errorf("the next leader took over after %v, with fence %d after %d", took, second.Fence(), first.Fence())
		}
		<-first.Done()
		if err := nodes[1].Close(); err != nil {
			t.Error(err)
		}
		<-second.Done()
	})
}

// Misuse of a register fails within five seconds with a one-line explanation, even if the context
// has no deadline.
func TestRegisterMisuseFailsFast(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := net.Hosts(3)
		nodes := nodetest.Greeters(t, hosts, tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())))
		noDatastore := nodetest.Start(t, net.Host(), tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])}))
		notJoined := nodetest.New(t, net.Host())
		began := time.Now()
		expectError := func(err error, want string) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") || time.Since(began) > 5*time.Second {
				t.Errorf("after %v: %v; want: %s", time.Since(began), err, want)
			}
			began = time.Now()
		}
		update := func(n *tapestry.Node, name string, members ...tapestry.ID) error {
			r, err := n.Register(t.Context(), name, members...)
			if err != nil {
				return err
			}
			_, _, err = r.Update(t.Context(), increment)
			return err
		}
		expectError(update(nodes[0], "none"), `there is no register "none" yet`)
		expectError(update(nodes[0], "new", noDatastore.ID()), "needs a datastore")
		expectError(update(notJoined, "new", nodes[0].ID()), tapestry.ErrNotJoined.Error())

		leader, err := nodes[0].Register(t.Context(), "leader", nodes[1].ID())
		if err != nil {
			t.Fatal(err)
		}
		leading, err := leader.Lead(t.Context(), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		expectError(update(nodes[2], "leader", nodes[1].ID()), "elects a leader")
		if err := leading.Resign(t.Context()); err != nil {
			t.Error(err)
		}
		if err := update(nodes[0], "value", nodes[1].ID()); err != nil {
			t.Fatal(err)
		}
		value, err := nodes[0].Register(t.Context(), "value", nodes[1].ID())
		if err == nil {
			_, err = value.Lead(t.Context(), time.Minute)
		}
		expectError(err, "another value")
	})
}

// Concurrent updates make progress when one of three members is dead, so that each update needs
// both remaining members.
func TestRegisterContentionWithDeadMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return 10 * time.Millisecond }})
		nodes := nodetest.Greeters(t, net.Hosts(6), tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())))
		members := []tapestry.ID{nodes[0].ID(), nodes[1].ID(), nodes[5].ID()}
		time.Sleep(3 * time.Second) // A register is created without a member only if the others have met it.
		net.Crash(5)
		time.Sleep(10 * time.Second)
		const each = 10
		began := time.Now()
		var calls sync.WaitGroup
		for _, n := range nodes[:5] {
			calls.Go(func() {
				r, err := n.Register(t.Context(), "count", members...)
				for i := 0; i < each && err == nil; i++ {
					_, _, err = r.Update(t.Context(), increment)
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		if took := time.Since(began); took > 30*time.Second {
			t.Errorf("%d updates took %v", 5*each, took)
		} else {
			t.Log(took)
		}
	})
}

func TestRegisterIsCreatedWithoutMemberThatHasManyOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := net.Hosts(3)
		store := tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore()))
		nodes := nodetest.Greeters(t, hosts[:2], store)
		create := func(n *tapestry.Node, name string, members ...tapestry.ID) {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			r, err := n.Register(ctx, name, members...)
			if err == nil {
				_, _, err = r.Update(ctx, increment)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		for i := range 257 {
			create(nodes[1], strconv.Itoa(i), nodes[1].ID())
		}
		newcomer := nodetest.New(t, hosts[2], store)
		if err := newcomer.Join(t.Context(), nodetest.Seeds(hosts[0])...); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		net.Crash(1)
		time.Sleep(time.Minute)
		create(newcomer, "new", nodes[0].ID(), nodes[1].ID(), newcomer.ID())
	})
}

// An update function that rejects the caller's stale cached value is run again on the latest value.
func TestRegisterConditionSeesLatestValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(3), tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())))
		var callers []*tapestry.Register
		for _, n := range nodes[:2] {
			r, err := n.Register(t.Context(), "door", nodes[0].ID(), nodes[1].ID(), nodes[2].ID())
			if err != nil {
				t.Fatal(err)
			}
			callers = append(callers, r)
		}
		set := func(r *tapestry.Register, value string) error {
			_, _, err := r.Update(t.Context(), func(old []byte) ([]byte, error) {
				if string(old) == "locked" && value != "free" {
					return nil, errors.New("locked")
				}
				return []byte(value), nil
			})
			return err
		}
		if err := errors.Join(set(callers[0], "locked"), set(callers[1], "free"), set(callers[0], "locked")); err != nil {
			t.Errorf("after it was free again: %v", err)
		}
		if err := set(callers[1], "locked"); err == nil || !strings.Contains(err.Error(), "locked") {
			t.Errorf("a condition that does not hold: %v", err)
		}
	})
}
