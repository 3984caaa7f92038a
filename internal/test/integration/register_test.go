package integration_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func openRegister(t *testing.T, m *nodetest.Member, members ...*nodetest.Member) *tapestry.Register {
	t.Helper()
	r, err := m.Register(t.Context(), "register", memberIDs(members)...)
	check(t, err)
	return r
}

func writeRegister(t *testing.T, r *tapestry.Register, value string) {
	t.Helper()
	_, _, err := r.Update(within(t, time.Minute), func([]byte) ([]byte, error) { return []byte(value), nil })
	check(t, err)
}

func checkRegister(t *testing.T, r *tapestry.Register, want string) {
	t.Helper()
	if got, _, err := r.Read(within(t, time.Minute)); err != nil || string(got) != want {
		t.Fatalf("read %q, %v; want %q", got, err, want)
	}
}

func checkMembers(t *testing.T, r *tapestry.Register, want []*nodetest.Member) {
	t.Helper()
	if got, err := r.Members(within(t, time.Minute)); err != nil || !slices.Equal(got, memberIDs(want)) {
		t.Fatalf("members %v, %v; want %v", got, err, memberIDs(want))
	}
}

func TestSetMembersRefusesUnfitMajority(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *nodetest.Cluster) {
		members, dead, full := c.Live[:3], c.Live[3], c.Live[4]
		r := openRegister(t, members[0], members...)
		writeRegister(t, r, "value")
		diskless := c.AddDiskless()
		full.Disk.Full.Store(true)
		c.Kill(dead)
		for name, unfit := range map[string]tapestry.ID{"mistyped": {2}, "dead": dead.ID(), "full disk": full.ID(), "no datastore": diskless.ID()} {
			err := r.SetMembers(within(t, time.Minute), members[0].ID(), tapestry.ID{1}, unfit)
			if !errors.Is(err, tapestry.ErrOption) || errors.Is(err, tapestry.ErrUnknown) || !nodetest.ErrorContains(err, unfit.String()) {
				t.Errorf("%s: %v", name, err)
			}
			writeRegister(t, r, name)
			checkMembers(t, r, members)
		}
	})
}

// One handle sleeps through all changes, and finds none of the members that it knows.
func TestRegisterHandleFollowsMemberChanges(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *nodetest.Cluster) {
		members := c.Live[:3]
		active, idle := openRegister(t, c.Live[3], members...), openRegister(t, c.Live[4], members...)
		writeRegister(t, idle, "first")
		for _, size := range []int{1, 5, 3} {
			var next []*nodetest.Member
			for range size {
				next = append(next, c.Add())
			}
			check(t, active.SetMembers(within(t, time.Minute), memberIDs(next)...))
			for _, m := range members {
				c.Shutdown(m)
			}
			members = next
			checkRegister(t, active, "first")
		}
		checkRegister(t, idle, "first")
		checkMembers(t, idle, members)
		writeRegister(t, idle, "second")
		checkRegister(t, active, "second")
	})
}

// Two of three members accept a value. One of them loses its disk, and the other is unreachable.
func TestMemberWithLostDiskAbstainsAndRecovers(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *nodetest.Cluster) {
		wiped, holder, behind := c.Live[0], c.Live[1], c.Live[2]
		r := openRegister(t, c.Live[3], wiped, holder, behind)
		writeRegister(t, r, "old")
		c.Shutdown(behind)
		writeRegister(t, r, "new")
		sleep(time.Second)
		c.Kill(wiped)
		c.Kill(holder)
		sleep(time.Minute)
		c.Restart(behind, behind.Disk)
		c.Restart(wiped, nodetest.NewDisk())
		if got, _, err := r.Read(within(t, 20*time.Second)); !errors.Is(err, tapestry.ErrUnknown) {
			t.Fatalf("read %q, %v without a majority that remembers", got, err)
		}
		holder = c.Restart(holder, holder.Disk)
		for range 5 {
			checkRegister(t, r, "new")
			sleep(5 * time.Second)
		}
		c.Kill(holder) // The restored member is now needed for a majority.
		checkRegister(t, r, "new")
	})
}

func TestIdleRegisterSurvivesReplacementOfEachDisk(t *testing.T) {
	withCluster(t, 4, func(t *testing.T, c *nodetest.Cluster) {
		members := c.Live[:3]
		r := openRegister(t, c.Live[3], members...)
		writeRegister(t, r, "value")
		for _, m := range members {
			sleep(10 * time.Second)
			c.Shutdown(m)
			c.Restart(m, nodetest.NewDisk())
		}
		checkRegister(t, r, "value")
	})
}

// A member loses its disk, starts an overlay of its own, and uses the register there. Later it
// meets the member that has missed the last write.
func TestMemberWithLostDiskDoesNotVoteAlone(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *nodetest.Cluster) {
		members := c.Live[:3]
		wiped, holder, behind := members[0], members[1], members[2]
		c.Shutdown(behind)
		writeRegister(t, openRegister(t, c.Live[3], members...), "value")
		sleep(time.Second)
		c.Kill(wiped)
		c.Kill(holder)
		sleep(time.Minute)
		r := openRegister(t, c.RestartWithoutSeeds(wiped, nodetest.NewDisk()), members...)
		for range 2 {
			if got, _, err := r.Read(within(t, 10*time.Second)); err == nil {
				t.Fatalf("read %q without a majority that remembers", got)
			}
			if behind != nil {
				c.Restart(behind, behind.Disk)
				behind = nil
				sleep(3 * time.Minute)
			}
		}
	})
}

// The retired members return without datastores, and so refuse the requests of a stale handle.
func TestStaleHandleSurvivesRefusalsOfFormerMembers(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *nodetest.Cluster) {
		old, next := c.Live[:3], c.Live[3:4]
		writeRegister(t, openRegister(t, next[0], old...), "value")
		stale := openRegister(t, c.Live[4])
		check(t, openRegister(t, next[0]).SetMembers(t.Context(), memberIDs(next)...))
		for _, m := range old {
			c.Shutdown(m)
			c.Restart(m, nil)
		}
		sleep(time.Minute)
		checkRegister(t, stale, "value")
	})
}

func memberIDs(members []*nodetest.Member) (all []tapestry.ID) {
	for _, m := range members {
		all = append(all, m.ID())
	}
	return all
}

func TestCandidateRespectsTermOfLeader(t *testing.T) {
	const long, short = time.Minute, 2 * time.Second
	withCluster(t, 5, func(t *testing.T, c *nodetest.Cluster) {
		members, leader := c.Live[:3], c.Live[3]
		first, err := openRegister(t, leader, members...).Lead(t.Context(), long)
		check(t, err)
		r := openRegister(t, c.Live[4], members...)
		if _, err := r.Lead(within(t, 2*long), short); err == nil || first.Context().Err() != nil {
			t.Fatalf("beside a healthy leader: %v; the leader: %v", err, first.Context().Err())
		}
		c.Net.Crash(leader.Index)
		second, err := r.Lead(within(t, 2*long), short)
		check(t, err)
		if first.Context().Err() == nil || second.Fence() <= first.Fence() {
			t.Errorf("fence %d follows %d, whose context has the error %v", second.Fence(), first.Fence(), first.Context().Err())
		}
	})
}

func TestLeaseIsReleasedHoweverLeadershipEnds(t *testing.T) {
	const term = time.Hour
	for name, end := range map[string]func(*testing.T, *nodetest.Member, *tapestry.Leadership) error{
		"resign":   func(t *testing.T, _ *nodetest.Member, l *tapestry.Leadership) error { return l.Resign(t.Context()) },
		"leave":    func(t *testing.T, m *nodetest.Member, _ *tapestry.Leadership) error { return m.Leave(t.Context()) },
		"shutdown": func(t *testing.T, m *nodetest.Member, _ *tapestry.Leadership) error { return m.Shutdown(t.Context()) },
		"close":    func(_ *testing.T, m *nodetest.Member, _ *tapestry.Leadership) error { return m.Close() },
		"resign without waiting": func(t *testing.T, _ *nodetest.Member, l *tapestry.Leadership) error {
			_ = l.Resign(within(t, 0))
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
				r := openRegister(t, c.Live[1], c.Live...)
				l, err := openRegister(t, c.Live[0], c.Live...).Lead(t.Context(), term)
				check(t, err)
				if id, fence, err := r.Leader(t.Context()); err != nil || id != c.Live[0].ID() || fence != l.Fence() {
					t.Errorf("the leader is %v with fence %d, %v", id, fence, err)
				}
				check(t, end(t, c.Live[0], l))
				if l.Context().Err() == nil {
					t.Error("the leader's context is not done")
				}
				sleep(time.Second)
				if id, _, err := r.Leader(t.Context()); !errors.Is(err, tapestry.ErrNoLeader) {
					t.Errorf("the leader is %v, %v", id, err)
				}
				_, err = r.Lead(within(t, time.Second), term)
				check(t, err)
			})
		})
	}
}

// Lead is canceled at each step of its exchange with the members.
func TestCanceledCandidateLeavesNoClaim(t *testing.T) {
	withCluster(t, 4, func(t *testing.T, c *nodetest.Cluster) {
		members := c.Live[:3]
		observer := openRegister(t, members[0], members...)
		failed := 0
		for timeout := time.Millisecond; timeout < 100*time.Millisecond; timeout += 4 * time.Millisecond {
			if l, err := openRegister(t, c.Live[3], members...).Lead(within(t, timeout), time.Hour); err == nil {
				check(t, l.Resign(t.Context()))
			} else {
				failed++
			}
			sleep(time.Second)
			if id, _, err := observer.Leader(t.Context()); !errors.Is(err, tapestry.ErrNoLeader) {
				t.Fatalf("after a timeout of %v the leader is %v, %v", timeout, id, err)
			}
		}
		if failed < 3 {
			t.Errorf("only %d calls were canceled in time", failed)
		}
	})
}
