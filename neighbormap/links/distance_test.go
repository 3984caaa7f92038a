package links_test

import (
	"fmt"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A sampler feeds one node's RTTs to a table.
type sampler struct {
	*links.Table
	now mono.Time
}

func newSampler(linked bool) *sampler {
	s := &sampler{Table: links.New(links.Config{}.WithDefaults())}
	if linked {
		s.Open(id(1)).Mine = wire.Use_USE_LEAF
	}
	return s
}

// add adds count samples, each after the given interval, and returns the distance.
func (s *sampler) add(count int, interval, rtt time.Duration) time.Duration {
	for range count {
		s.now = s.now.Add(interval)
		s.Answered(id(1), rtt, s.now)
	}
	distance, _ := s.Distance(id(1), s.now)
	return distance
}

// At any rate of samples, a delay counts only if it affects three in a row. It always counts if it
// also lasts for 24 s, and its end counts at once.
func TestDistanceFollowsOnlyLastingDelays(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const near, far = 10 * time.Millisecond, 200 * time.Millisecond
		s := newSampler(true)
		interval := 20 * time.Millisecond << rapid.IntRange(0, 13).Draw(t, "log interval")
		s.add(3+int(rapid.Int64Range(30, 90).Draw(t, "seconds")*int64(time.Second)/int64(interval)), interval, near)
		brief := max(2, int(15*time.Second/interval))
		if got := s.add(brief, interval, far); got != near {
			t.Fatalf("after %d slow samples, %v apart: %v", brief, interval, got)
		}
		s.add(1, interval, near)
		lasting := 3 * int((8*time.Second+interval-1)/interval)
		if got := s.add(lasting, interval, far); got != far {
			t.Fatalf("after %d slow samples, %v apart: %v", lasting, interval, got)
		}
		if got := s.add(1, interval, near); got != near {
			t.Fatalf("after the delay: %v", got)
		}
	})
}

func TestOldDistanceIsDisputedForTwoSamples(t *testing.T) {
	for idle, disputes := range map[time.Duration]int{50 * time.Second: 0, 61 * time.Second: 2, 24 * time.Hour: 2} {
		s := newSampler(true)
		s.add(3, time.Millisecond, 10*time.Millisecond)
		got := 0
		for s.add(1, idle, 80*time.Millisecond); s.IsDisputed(id(1), s.now) && got < 10; got++ {
			s.add(1, 80*time.Millisecond, 80*time.Millisecond)
		}
		if rtt, _ := s.RTT(id(1)); got != disputes || (rtt == 80*time.Millisecond) != (disputes > 0) {
			t.Errorf("after %v: %d disputes, want %d; the distance is %v", idle, got, disputes, rtt)
		}
	}
}

func TestDistanceWithoutLink(t *testing.T) {
	s := newSampler(false)
	if got := s.add(1, time.Second, 90*time.Millisecond); got != 0 {
		t.Errorf("one sample gives the distance %v", got)
	}
	if got := s.add(1, time.Second, 20*time.Millisecond); got != 20*time.Millisecond {
		t.Errorf("two samples give the distance %v", got)
	}
	if _, known := s.Distance(id(1), s.now.Add(time.Minute+1)); known {
		t.Error("the distance does not expire")
	}
	for i := range 1024 {
		if _, known := s.Distance(id(1), s.now); !known && i < 512 {
			t.Fatalf("the distance is evicted by %d others", i)
		}
		s.Answered(idspace.Hash(fmt.Append(nil, i)), time.Millisecond, s.now)
	}
	if _, known := s.Distance(id(1), s.now); known {
		t.Error("the distance is not evicted by 1,024 others")
	}
}

// No beacon notices the end of a delay, so only one that outlasts the watch may hide a server.
func TestDistanceWithoutLinkRisesAfterAMinute(t *testing.T) {
	const near, far = 20 * time.Millisecond, 200 * time.Millisecond
	s := newSampler(false)
	for i, step := range []struct {
		count          int
		interval       time.Duration
		sample, result time.Duration
	}{
		{3, 10 * time.Second, near, near},
		{2, 10 * time.Second, far, near},
		{4, 10 * time.Second, far, 0},
		{1, 10 * time.Second, far, far},
		{1, time.Second, near, near},
		{1, 5 * time.Minute, far, near},
		{1, time.Second, near, near},
		{1, 5*time.Minute + 1, far, 0},
		{1, time.Second, far, far},
	} {
		if got := s.add(step.count, step.interval, step.sample); got != step.result {
			t.Fatalf("step %d: the distance is %v, want %v", i, got, step.result)
		}
	}
}

func TestAcknowledgementsLowerDistanceOnlyToLatestBeacon(t *testing.T) {
	const rtt = 200 * time.Millisecond
	s := newSampler(true)
	ack := func(after time.Duration) time.Duration {
		for range 60 {
			s.now = s.now.Add(time.Second)
			s.Acked(id(1), after, s.now)
		}
		distance, _ := s.RTT(id(1))
		return distance
	}
	s.add(3, time.Second, rtt)
	if got := ack(0); got != rtt || !s.IsStale(id(1), s.now) {
		t.Errorf("after early ones: %v, stale: %v", got, s.IsStale(id(1), s.now))
	}
	if got := ack(2 * rtt); got != 2*rtt {
		t.Errorf("after late ones: %v", got)
	}
	if got := ack(rtt); got != rtt {
		t.Errorf("after timely ones: %v", got)
	}
	s.add(1, time.Second, 5*rtt)
	if got := ack(rtt); got != rtt {
		t.Errorf("after a slow beacon: %v", got)
	}
}

func TestSlowerLinkIsWatched(t *testing.T) {
	s := newSampler(true)
	for _, step := range []struct {
		count   int
		rtt     time.Duration
		watched bool
	}{{9, 20, false}, {1, 30, false}, {1, 100, true}, {1, 20, false}, {9, 20, false}, {11, 100, true}, {2, 100, false}} {
		s.add(step.count, 5*time.Second, step.rtt*time.Millisecond)
		if watched := len(s.Watched(s.now.Add(time.Second))) > 0; watched != step.watched {
			t.Fatalf("after %d samples of %d ms: watched is %v", step.count, step.rtt, watched)
		}
	}
}

// A link that seems to leave the site gets two more samples, but only where that is unusual.
func TestNewLinkOutsideSiteIsWatched(t *testing.T) {
	const near, far = links.SiteRTT, links.SiteRTT + time.Microsecond
	for _, c := range []struct {
		inSite  byte
		samples []time.Duration
		watched bool
	}{
		{2, nil, false},
		{2, []time.Duration{near}, false},
		{2, []time.Duration{far}, true},
		{1, []time.Duration{far}, false},
		{2, []time.Duration{far, near}, false},
		{2, []time.Duration{far, far}, true},
		{2, []time.Duration{far, far, far}, false},
	} {
		s := newSampler(true)
		for i := range c.inSite {
			s.Open(id(2 + i)).Mine = wire.Use_USE_LEAF
			s.Sample(id(2+i), near)
		}
		for _, rtt := range c.samples {
			s.add(1, 5*time.Second, rtt)
		}
		if watched := len(s.Watched(s.now.Add(time.Second))) > 0; watched != c.watched {
			t.Errorf("beside %d links in the site, after %v: watched is %v", c.inSite, c.samples, watched)
		}
	}
}
