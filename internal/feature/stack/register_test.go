package stack_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func withCluster(t *testing.T, size int, test func(*testing.T, *nodetest.Cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.NewCluster(t)
		for range size {
			c.Add()
		}
		time.Sleep(5 * time.Second) // bubble: virtual time of the calling test
		test(t, c)
	})
}

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func idsOf(members []*nodetest.Member) (ids []tapestry.ID) {
	for _, m := range members {
		ids = append(ids, m.ID())
	}
	return ids
}

func openAt(t *testing.T, at *nodetest.Member, members ...*nodetest.Member) *tapestry.Register {
	t.Helper()
	r, err := at.Register(t.Context(), "register", idsOf(members)...)
	check(t, err)
	return r
}

func write(t *testing.T, r *tapestry.Register, value string) error {
	_, _, err := r.Update(within(t, 20*time.Second), func([]byte) ([]byte, error) { return []byte(value), nil })
	return err
}

func expectValue(t *testing.T, r *tapestry.Register, want string) {
	t.Helper()
	if got, _, err := r.Read(within(t, 20*time.Second)); err != nil || string(got) != want {
		t.Fatalf("read %.20q, %v; want %.20q", got, err, want)
	}
}

func TestRegisterIsDiscoveredOnceItExists(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		member, other := c.Live[0], c.Live[1]
		if _, err := other.Register(t.Context(), "register"); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("before the first update: %v", err)
		}
		check(t, write(t, openAt(t, member, member), "value"))
		expectValue(t, openAt(t, other), "value")
		expectValue(t, openAt(t, other, other), "value") // The members that it names are ignored.
		c.Shutdown(member)
		c.Restart(member, member.Disk)
		time.Sleep(5 * time.Second) // bubble: started by withCluster
		r := openAt(t, other)
		expectValue(t, r, "value")
		other.Close()
		_, openErr := other.Register(t.Context(), "register", member.ID())
		if err := write(t, r, "late"); !errors.Is(err, tapestry.ErrClosed) || !errors.Is(openErr, tapestry.ErrClosed) {
			t.Errorf("after Close: %v, and %v", err, openErr)
		}
	})
}

// The member is far from all others, so a lookup can overtake its advertisement.
func TestRegisterIsDiscoveredWhenItsCreationReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.NewClusterOn(t, p2ptest.Config{Seed: 1, Latency: func(from, to int) time.Duration {
			if min(from, to) == 0 {
				return 100 * time.Millisecond
			}
			return time.Millisecond
		}})
		for range 8 {
			c.Add()
		}
		time.Sleep(5 * time.Second)
		member, other := c.Live[0], c.Live[1]
		for i := range 12 {
			name := fmt.Sprint(i)
			r, err := member.Register(t.Context(), name, member.ID())
			check(t, err)
			switch i % 3 {
			case 0:
				err = write(t, r, "value")
			case 1:
				_, err = r.Lead(t.Context(), 100*time.Millisecond)
			case 2:
				err = r.SetMembers(t.Context(), member.ID())
			}
			check(t, err)
			if _, err := other.Register(t.Context(), name); err != nil {
				t.Error(err)
			}
		}
	})
}

// Whatever the term, the wait for the advertisement must not use it up.
func TestFirstLeaderKeepsItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const latency = 50 * time.Millisecond
		c := nodetest.NewClusterOn(t, p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return latency }})
		for range 6 {
			c.Add()
		}
		time.Sleep(5 * time.Second)
		for term := 9 * latency; term < 16*latency; term += latency / 2 {
			r, err := c.Live[0].Register(t.Context(), term.String(), c.Live[1].ID())
			check(t, err)
			l, err := r.Lead(t.Context(), term)
			check(t, err)
			time.Sleep(3 * term)
			if l.Context().Err() != nil {
				t.Errorf("a lease of %v has ended", term)
			}
		}
	})
}

func TestRejectedUpdateChangesNothing(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		r, largest := openAt(t, c.Live[0], c.Live[1]), strings.Repeat("x", wire.MaxRegister)
		check(t, write(t, r, largest))
		if err := write(t, r, largest+"x"); err == nil || errors.Is(err, tapestry.ErrUnknown) {
			t.Errorf("one byte too many: %v", err)
		}
		errRejected := errors.New("rejected")
		if _, _, err := r.Update(t.Context(), func([]byte) ([]byte, error) { return []byte("new"), errRejected }); !errors.Is(err, errRejected) {
			t.Errorf("an update that fails: %v", err)
		}
		expectValue(t, r, largest)
	})
}

func TestRegisterMovesOnlyToMembersWithADatastore(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		old, next, diskless := c.Live[0], c.Live[1], c.AddDiskless()
		r := openAt(t, diskless, old)
		check(t, write(t, r, "value"))
		if err := r.SetMembers(t.Context(), diskless.ID()); !errors.Is(err, tapestry.ErrOption) || !nodetest.ErrorContains(err, diskless.ID().String()) {
			t.Errorf("a member without a datastore: %v", err)
		}
		check(t, openAt(t, old).SetMembers(t.Context(), next.ID()))
		time.Sleep(time.Second) // bubble: started by withCluster
		c.Shutdown(old)
		expectValue(t, r, "value")
		if got, err := r.Members(t.Context()); err != nil || !slices.Equal(got, []tapestry.ID{next.ID()}) {
			t.Errorf("the members are %v, %v", got, err)
		}
	})
}

// Only the members that lose a disk or are off have accepted the latest value.
func TestMemberWithoutItsDiskVotesOnlyAfterRecovery(t *testing.T) {
	withCluster(t, 4, func(t *testing.T, c *nodetest.Cluster) {
		wiped, holder, behind := c.Live[0], c.Live[1], c.Live[2]
		r := openAt(t, c.Live[3], wiped, holder, behind)
		check(t, write(t, r, "old"))
		c.Shutdown(behind)
		check(t, write(t, r, "new"))
		time.Sleep(time.Second) // bubble: started by withCluster
		c.Shutdown(wiped)
		c.Shutdown(holder)
		c.Restart(behind, behind.Disk)
		c.Restart(wiped, nodetest.NewDisk())
		if got, _, err := r.Read(within(t, 10*time.Second)); !errors.Is(err, tapestry.ErrUnknown) {
			t.Fatalf("read %q, %v without a majority that remembers", got, err)
		}
		holder = c.Restart(holder, holder.Disk)
		for range 5 {
			expectValue(t, r, "new")
			time.Sleep(5 * time.Second) // bubble: started by withCluster
		}
		c.Shutdown(holder)
		expectValue(t, r, "new")
	})
}

func TestLeadershipPassesOnWhenTheLeaderCloses(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		member, leader := c.Live[0], c.Live[1]
		first, err := openAt(t, leader, member).Lead(t.Context(), time.Hour)
		check(t, err)
		r := openAt(t, member, member)
		if _, err := r.Lead(within(t, 5*time.Second), time.Hour); err == nil {
			t.Fatal("there are two leaders")
		}
		if id, fence, err := r.Leader(t.Context()); err != nil || id != leader.ID() || fence != first.Fence() {
			t.Errorf("the leader is %v with fence %d, %v", id, fence, err)
		}
		check(t, leader.Close())
		second, err := r.Lead(within(t, 5*time.Second), time.Hour)
		check(t, err)
		if first.Context().Err() == nil || second.Fence() <= first.Fence() {
			t.Errorf("fence %d follows %d, whose context has the error %v", second.Fence(), first.Fence(), first.Context().Err())
		}
	})
}

// The members have just met, so they must clear each other. Their distances differ, and the first
// may be seconds away. With an odd seed, the register begins with that member, and gets the others
// when they have joined.
func TestNewMembersSurviveTheCrashOfAMinority(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, 40) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			delays := make([]time.Duration, 3+2*rng.IntN(2))
			for i := range delays {
				delays[i] = time.Millisecond << rng.IntN(8)
			}
			delays[0] += time.Duration(rng.IntN(2)) * 512 * time.Millisecond
			c := nodetest.NewClusterOn(t, p2ptest.Config{Seed: seed, Latency: func(from, to int) time.Duration { return delays[from] + delays[to] }})
			first, grows := c.Add(), seed%2 == 1
			if grows {
				check(t, write(t, openAt(t, first, first), "alone"))
			}
			for range delays[1:] {
				c.Add()
			}
			members := slices.Clone(c.Live)
			for members[0] == first {
				rng.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
			}
			r := openAt(t, members[0], members...)
			if grows {
				check(t, r.SetMembers(t.Context(), idsOf(members)...))
			} else {
				check(t, write(t, r, "first"))
			}
			for _, m := range members[len(members)/2+1:] {
				c.Kill(m)
			}
			if err := write(t, r, "second"); err != nil {
				t.Errorf("seed %d, delays %v: %v", seed, delays, err)
			}
		})
	}
}

// The caller's direct queries time out, so it cannot always confirm an absence in the usual way.
func TestRegisterIsCreatedFromFarAway(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, 12) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			delays := slices.Repeat([]time.Duration{time.Millisecond}, 3+rng.IntN(6))
			delays[0] = time.Duration(500+rng.IntN(500)) * time.Millisecond
			c := nodetest.NewClusterOn(t, p2ptest.Config{Seed: seed, Latency: func(from, to int) time.Duration { return delays[from] + delays[to] }})
			for range delays {
				c.Add()
			}
			time.Sleep(20 * time.Second) // bubble: virtual time
			r := openAt(t, c.Live[0], c.Live[:3]...)
			if _, _, err := r.Update(within(t, time.Minute), func([]byte) ([]byte, error) { return []byte("value"), nil }); err != nil {
				t.Errorf("seed %d, delays %v: %v", seed, delays, err)
			}
		})
	}
}

// Two of the members have never met the third, so they cannot rule out that it has the register.
func TestCreationWaitsForAMemberThatNobodyHasMet(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		first, late := c.Live[0], c.Live[1]
		c.Shutdown(late)
		second := c.Add()
		r := openAt(t, first, first, second, late)
		if err := write(t, r, "early"); !errors.Is(err, tapestry.ErrUnknown) {
			t.Fatalf("without the third member: %v", err)
		}
		late = c.Restart(late, late.Disk)
		check(t, write(t, r, "value"))
		c.Shutdown(late)
		expectValue(t, r, "value")
	})
}

// What the members know of each other survives restarts.
func TestMemberThatMissedTheCreationVotesAtOnce(t *testing.T) {
	withCluster(t, 4, func(t *testing.T, c *nodetest.Cluster) {
		members, late := c.Live[:3], c.Live[2]
		c.Shutdown(late)
		r := openAt(t, c.Live[2], members...)
		check(t, write(t, r, "value"))
		c.Shutdown(members[0])
		c.Restart(late, late.Disk)
		expectValue(t, r, "value")
		check(t, write(t, r, "next"))
	})
}

func TestRouterStoresRegistersOnlyIfItsProgramUsesThem(t *testing.T) {
	withCluster(t, 1, func(t *testing.T, c *nodetest.Cluster) {
		disk := nodetest.NewDisk()
		router, err := tapestry.NewRouting(c.Net.Host(), tapestry.WithDatastore(disk), tapestry.WithSeeds(tapestry.SeedList(nodetest.Seeds(c.Live[0].Host))))
		check(t, err)
		defer router.Close()
		time.Sleep(20 * time.Second) // bubble: started by withCluster
		own, err := c.Live[0].Register(t.Context(), "own", c.Live[0].ID())
		check(t, err)
		check(t, write(t, own, "value"))
		r, err := c.Live[0].Register(t.Context(), "foreign", router.Node().ID())
		check(t, err)
		if err := write(t, r, "value"); !nodetest.ErrorContains(err, "NewRouting") {
			t.Errorf("before the program uses registers: %v", err)
		}
		for e, err := range datastore.QueryIter(t.Context(), disk, query.Query{}) {
			check(t, err)
			if strings.Contains(e.Key, "/registers/") || strings.Contains(e.Key, "/votes/") {
				t.Errorf("the router stores %s", e.Key)
			}
		}
		_, err = router.Node().Register(t.Context(), "own")
		check(t, err)
		check(t, write(t, r, "value"))
	})
}
