package replicas

import (
	"testing"
	"time"
)

// Whatever has kept calls from a replica must end without a call to it.

// respond makes a call that takes the replica's latency plus work, and returns the replica.
func (c *client) respond(timeout time.Duration, work func(*server) time.Duration) *server {
	s, _ := c.Pick(Call{Now: c.now, Deadline: c.now.Add(timeout)}, c.rng, anyServer)
	w := s.Await(c.now, timeout)
	c.now = c.now.Add(s.Latency + work(s))
	c.Responded(s, w, c.now, false)
	c.Succeeded(s, c.now)
	s.Done()
	return s
}

func nearAndFar() (c *client, near, far *server) {
	c = newClient(0, 0, 1, 0, 0)
	near, far = c.Replicas[0], c.Replicas[1]
	near.Latency, far.Latency = 20*time.Millisecond, 80*time.Millisecond
	return c, near, far
}

func TestRefusalEndsAlthoughDeadlinesAreTight(t *testing.T) {
	c, near, _ := nearAndFar()
	c.Declined(near, c.now, Call{Now: c.now})
	ends := c.now.Add(c.MinBackoff + c.MaxBackoff + time.Second)
	var last *server
	for c.now.Before(ends) {
		last = c.respond(110*time.Millisecond, func(*server) time.Duration { return 0 })
	}
	if last != near {
		t.Error("the near replica is still avoided")
	}
}

func TestOldErrorsKeepNoCallsAtASlowReplica(t *testing.T) {
	c, near, far := nearAndFar()
	for range 3 {
		c.Responded(far, far.Await(c.now, time.Second), c.now, true)
	}
	work := map[*server]time.Duration{near: 2 * time.Second}
	slow := 0
	for range 5 * callsPerTrial {
		if c.respond(5*time.Second, func(s *server) time.Duration { return work[s] }) == near {
			slow++
		}
	}
	if slow > callsPerTrial+20 {
		t.Errorf("the slow replica got %d calls", slow)
	}
}

func TestCallsSpillAgainAfterAFailure(t *testing.T) {
	c, _, far := nearAndFar()
	c.SpillAt = 1
	c.Failed(far, c.now, c.now)
	c.Pick(Call{Now: c.now}, c.rng, anyServer) // It saturates the near replica.
	var last *server
	for range 20 {
		last = c.respond(time.Second, func(*server) time.Duration { return 0 })
	}
	if last != far {
		t.Error("calls no longer spill over")
	}
}

func TestAffinityFollowsAnOpenTrial(t *testing.T) {
	c, near, _ := nearAndFar()
	c.Affinity = true
	for range affinityFailures {
		c.Failed(near, c.now, c.now)
	}
	for range 3 {
		c.now = c.now.Add(c.MinBackoff)
		if s, _ := c.Pick(Call{Now: c.now}, c.rng, anyServer); s != near {
			t.Fatal("related calls were separated")
		}
	}
}

func TestDeadlineThatNoReplicaCanMeetCountsAgainstNone(t *testing.T) {
	c, near, far := nearAndFar()
	for timeout, counts := range map[time.Duration]bool{far.Latency: false, far.Latency + 1: true} {
		near.own = Evidence{}
		c.TimedOut(near, c.now, c.now.Add(timeout))
		if near.IsPoor() != counts {
			t.Errorf("a timeout of %v counts: %v", timeout, near.IsPoor())
		}
	}
}

func TestBetterZoneIsLeftForItsQueueButNotForItsSpeed(t *testing.T) {
	for growth, leaves := range map[time.Duration]bool{0: false, 50 * time.Millisecond: true} {
		c, near, far := nearAndFar()
		near.Match = 1
		work := map[*server]time.Duration{near: 500 * time.Millisecond}
		left := false
		for range 20 {
			left = left || c.respond(10*time.Second, func(s *server) time.Duration { return work[s] }) == far
			work[near] += growth
		}
		if left != leaves {
			t.Errorf("with a queue that grows by %v, calls have left the zone: %v", growth, left)
		}
	}
}

func TestSlownessRulesOutOnlyADeadlineThatWasMissed(t *testing.T) {
	const timeout = 200 * time.Millisecond
	c, near, far := nearAndFar()
	for range minSamples {
		c.respond(10*time.Second, func(*server) time.Duration { return time.Second })
	}
	for _, want := range []*server{near, far} {
		began := c.now
		s, _ := c.Pick(Call{Now: began, Deadline: began.Add(timeout)}, c.rng, anyServer)
		if s != want {
			t.Fatalf("the call went to %d, want %d", s.id, want.id)
		}
		c.now = began.Add(timeout)
		c.TimedOut(s, began, c.now)
		s.Done()
	}
}

func TestSlowReplicaGetsOneShortCallAtATime(t *testing.T) {
	c, near, _ := nearAndFar()
	for range minSamples {
		c.respond(10*time.Second, func(*server) time.Duration { return 2 * time.Second })
	}
	atNear := 0
	for range 90 {
		s, _ := c.Pick(Call{Now: c.now, Deadline: c.now.Add(time.Second)}, c.rng, anyServer)
		w := s.Await(c.now, time.Second)
		if s == near {
			atNear++
		} else {
			c.Responded(s, w, c.now.Add(s.Latency), false)
			c.Succeeded(s, c.now)
			s.Done()
		}
		c.now = c.now.Add(10 * time.Millisecond)
	}
	if atNear != 1 {
		t.Errorf("%d calls wait at the slow replica, want 1", atNear)
	}
}

// The optimism that makes a timeout count must not excuse a refusal. The untested replica would get
// only calls that the detour has left too little time, and so stay untested.
func TestRefusalCountsIfItLeavesTooLittleTimeForUsualWork(t *testing.T) {
	const work = 10 * time.Millisecond
	c, near, far := nearAndFar()
	for range minSamples {
		c.respond(time.Second, func(*server) time.Duration { return work })
	}
	c.Declined(near, c.now.Add(-near.Latency), Call{Now: c.now, Deadline: c.now.Add(far.Latency + work)})
	if near.own.failures != 1 {
		t.Errorf("got %d failures, want 1", near.own.failures)
	}
}
