package durability_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func (m *member) register(t *testing.T, members ...*member) *tapestry.Register {
	t.Helper()
	r, err := m.Register(t.Context(), "register", ids(members)...)
	check(t, err)
	return r
}

func write(t *testing.T, r *tapestry.Register, value string) {
	t.Helper()
	_, _, err := r.Update(within(t, time.Minute), func([]byte) ([]byte, error) { return []byte(value), nil })
	check(t, err)
}

func checkValue(t *testing.T, r *tapestry.Register, want string) {
	t.Helper()
	if got, _, err := r.Read(within(t, time.Minute)); err != nil || string(got) != want {
		t.Fatalf("read %q, %v; want %q", got, err, want)
	}
}

func checkMembers(t *testing.T, r *tapestry.Register, want []*member) {
	t.Helper()
	if got, err := r.Members(within(t, time.Minute)); err != nil || !slices.Equal(got, ids(want)) {
		t.Fatalf("members %v, %v; want %v", got, err, ids(want))
	}
}

func TestSetMembersRefusesUnfitMajority(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *cluster) {
		members, dead, full := c.live[:3], c.live[3], c.live[4]
		r := members[0].register(t, members...)
		write(t, r, "value")
		diskless := c.start(c.net.Host(), nil, c.seeds())
		full.disk.Full.Store(true)
		c.kill(dead)
		for name, unfit := range map[string]tapestry.ID{"mistyped": {2}, "dead": dead.ID(), "full disk": full.ID(), "no datastore": diskless.ID()} {
			err := r.SetMembers(within(t, time.Minute), members[0].ID(), tapestry.ID{1}, unfit)
			if !errors.Is(err, tapestry.ErrOption) || errors.Is(err, tapestry.ErrUnknown) || !nodetest.ErrorContains(err, unfit.String()) {
				t.Errorf("%s: %v", name, err)
			}
			write(t, r, name)
			checkMembers(t, r, members)
		}
	})
}

// One handle sleeps through all changes, and finds none of the members that it knows.
func TestRegisterHandleFollowsMemberChanges(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *cluster) {
		members := c.live[:3]
		active, idle := c.live[3].register(t, members...), c.live[4].register(t, members...)
		write(t, idle, "first")
		for _, size := range []int{1, 5, 3} {
			var next []*member
			for range size {
				next = append(next, c.add())
			}
			check(t, active.SetMembers(within(t, time.Minute), ids(next)...))
			for _, m := range members {
				c.shutdown(m)
			}
			members = next
			checkValue(t, active, "first")
		}
		checkValue(t, idle, "first")
		checkMembers(t, idle, members)
		write(t, idle, "second")
		checkValue(t, active, "second")
	})
}

// Two of three members accept a value. One of them loses its disk, and the other is unreachable.
func TestMemberWithLostDiskAbstainsAndRecovers(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *cluster) {
		wiped, holder, behind := c.live[0], c.live[1], c.live[2]
		r := c.live[3].register(t, wiped, holder, behind)
		write(t, r, "old")
		c.shutdown(behind)
		write(t, r, "new")
		sleep(time.Second)
		c.kill(wiped)
		c.kill(holder)
		sleep(time.Minute)
		c.restart(behind, behind.disk)
		c.restart(wiped, nodetest.NewDisk())
		if got, _, err := r.Read(within(t, 20*time.Second)); !errors.Is(err, tapestry.ErrUnknown) {
			t.Fatalf("read %q, %v without a majority that remembers", got, err)
		}
		holder = c.restart(holder, holder.disk)
		for range 5 {
			checkValue(t, r, "new")
			sleep(5 * time.Second)
		}
		c.kill(holder) // The restored member is now needed for a majority.
		checkValue(t, r, "new")
	})
}

func TestIdleRegisterSurvivesReplacementOfEachDisk(t *testing.T) {
	withCluster(t, 4, func(t *testing.T, c *cluster) {
		members := c.live[:3]
		r := c.live[3].register(t, members...)
		write(t, r, "value")
		for _, m := range members {
			sleep(10 * time.Second)
			c.shutdown(m)
			c.restart(m, nodetest.NewDisk())
		}
		checkValue(t, r, "value")
	})
}

// A member loses its disk, starts an overlay of its own, and uses the register there. Later it
// meets the member that has missed the last write.
func TestMemberWithLostDiskDoesNotVoteAlone(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *cluster) {
		members := c.live[:3]
		wiped, holder, behind := members[0], members[1], members[2]
		c.shutdown(behind)
		write(t, c.live[3].register(t, members...), "value")
		sleep(time.Second)
		c.kill(wiped)
		c.kill(holder)
		sleep(time.Minute)
		r := c.startAgain(wiped, nodetest.NewDisk(), nil).register(t, members...)
		for range 2 {
			if got, _, err := r.Read(within(t, 10*time.Second)); err == nil {
				t.Fatalf("read %q without a majority that remembers", got)
			}
			if behind != nil {
				c.restart(behind, behind.disk)
				behind = nil
				sleep(3 * time.Minute)
			}
		}
	})
}

// The retired members return without datastores, and so refuse the requests of a stale handle.
func TestStaleHandleSurvivesRefusalsOfFormerMembers(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *cluster) {
		old, next := c.live[:3], c.live[3:4]
		write(t, next[0].register(t, old...), "value")
		stale := c.live[4].register(t)
		check(t, next[0].register(t).SetMembers(t.Context(), ids(next)...))
		for _, m := range old {
			c.shutdown(m)
			c.restart(m, nil)
		}
		sleep(time.Minute)
		checkValue(t, stale, "value")
	})
}
