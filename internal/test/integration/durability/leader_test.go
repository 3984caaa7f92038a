package durability_test

import (
	"errors"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

func TestCandidateRespectsTermOfLeader(t *testing.T) {
	const long, short = time.Minute, 2 * time.Second
	withCluster(t, 5, func(t *testing.T, c *cluster) {
		members, leader := c.live[:3], c.live[3]
		first, err := leader.register(t, members...).Lead(t.Context(), long)
		check(t, err)
		r := c.live[4].register(t, members...)
		if _, err := r.Lead(within(t, 2*long), short); err == nil || first.Context().Err() != nil {
			t.Fatalf("beside a healthy leader: %v; the leader: %v", err, first.Context().Err())
		}
		c.net.Crash(leader.index)
		second, err := r.Lead(within(t, 2*long), short)
		check(t, err)
		if first.Context().Err() == nil || second.Fence() <= first.Fence() {
			t.Errorf("fence %d follows %d, whose context has the error %v", second.Fence(), first.Fence(), first.Context().Err())
		}
	})
}

func TestLeaseIsReleasedHoweverLeadershipEnds(t *testing.T) {
	const term = time.Hour
	for name, end := range map[string]func(*testing.T, *member, *tapestry.Leadership) error{
		"resign":   func(t *testing.T, _ *member, l *tapestry.Leadership) error { return l.Resign(t.Context()) },
		"leave":    func(t *testing.T, m *member, _ *tapestry.Leadership) error { return m.Leave(t.Context()) },
		"shutdown": func(t *testing.T, m *member, _ *tapestry.Leadership) error { return m.Shutdown(t.Context()) },
		"close":    func(_ *testing.T, m *member, _ *tapestry.Leadership) error { return m.Close() },
		"resign without waiting": func(t *testing.T, _ *member, l *tapestry.Leadership) error {
			_ = l.Resign(within(t, 0))
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, 3, func(t *testing.T, c *cluster) {
				r := c.live[1].register(t, c.live...)
				l, err := c.live[0].register(t, c.live...).Lead(t.Context(), term)
				check(t, err)
				if id, fence, err := r.Leader(t.Context()); err != nil || id != c.live[0].ID() || fence != l.Fence() {
					t.Errorf("the leader is %v with fence %d, %v", id, fence, err)
				}
				check(t, end(t, c.live[0], l))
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
	withCluster(t, 4, func(t *testing.T, c *cluster) {
		members := c.live[:3]
		observer, failed := members[0].register(t, members...), 0
		for timeout := time.Millisecond; timeout < 100*time.Millisecond; timeout += 4 * time.Millisecond {
			if l, err := c.live[3].register(t, members...).Lead(within(t, timeout), time.Hour); err == nil {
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
