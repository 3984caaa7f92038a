package replicas

import (
	"cmp"
	"slices"
	"time"
)

const (
	// minSamples is the number of calls in a row that must be slow before a replica counts as slow.
	minSamples = 3
	// minStall is the wait that a pause of the garbage collector or a lost packet may explain.
	minStall = 100 * time.Millisecond
	// fastestTTL is how long a replica's lowest service time shows what it can do without a queue.
	fastestTTL = time.Minute
	// capacityTTL is how long calls are assumed to be of the kind that has shown a capacity.
	capacityTTL = 10 * time.Second
)

// serviceTimes holds the latest times until a response, without the replica's latency.
type serviceTimes struct {
	samples   [8]time.Duration // latest first
	added     int
	watched   int           // number of further samples of which a single one shows slowness
	latency   time.Duration // that has been subtracted from the latest
	fastestAt time.Time
	burstAt   time.Time     // when the latest call began that could raise low
	missed    time.Duration // the longest wait that has timed out, until a quicker response
	spread
}

// A spread summarizes service times. Calls may differ by their nature, so only low shows that a
// replica is slow, and only high that it is quick.
type spread struct {
	low     time.Duration // the lowest of the latest minSamples
	high    time.Duration // the highest, except for one outlier
	fastest time.Duration // the lowest within about fastestTTL, which is the time without a queue
}

// untested returns the service time that is assumed of another replica without samples. It is
// optimistic, because only a call can tell.
func (s spread) untested() time.Duration { return s.low / 4 }

func (t *serviceTimes) add(now time.Time, took, latency time.Duration) {
	if !t.holdsAt(latency) {
		t.added = 0
	}
	copy(t.samples[1:], t.samples[:])
	t.samples[0] = max(0, took-latency)
	if t.added == 0 || t.samples[0] <= t.fastest || now.Sub(t.fastestAt) > fastestTTL {
		t.fastest, t.fastestAt = t.samples[0], now
	}
	t.added = min(t.added+1, len(t.samples))
	t.latency = latency
	var highest, second time.Duration
	for _, d := range t.samples[:t.added] {
		highest, second = max(highest, d), max(second, min(highest, d))
	}
	// Calls that begin together are often of one kind, so only the first of them can show slowness.
	low, began := slices.Min(t.samples[:min(t.added, minSamples)]), now.Add(-took)
	if t.added == 1 || began.Sub(t.burstAt).Abs() >= took/8 {
		t.low, t.burstAt = low, began
	}
	t.low = min(t.low, low)
	if t.watched > 0 {
		t.watched--
		t.low = t.samples[0]
	}
	t.high = max(second, t.low)
	if took < t.missed {
		t.missed = 0
	}
}

// holdsAt reports whether there are samples that hold for a replica's current latency. If that has
// changed much, they include a part of the change.
func (t *serviceTimes) holdsAt(latency time.Duration) bool {
	return t.added > 0 && !isSlower(latency, t.latency) && !isSlower(t.latency, latency)
}

func (t *serviceTimes) isKnownAt(s *State) bool {
	return t.added >= minSamples && t.holdsAt(s.Latency) && (t.burstAt.After(s.PathClear) || t.low > s.PathDelay*4/3)
}

// capacity is the number of calls in flight that a replica has lately served without a queue.
type capacity struct {
	calls   int
	shownAt time.Time
}

func (c *capacity) at(now time.Time) int {
	if now.Sub(c.shownAt) > capacityTTL {
		return 0
	}
	return c.calls
}

// add accounts for the latest of times, whose call began with load calls in flight.
func (c *capacity) add(now time.Time, load int, times *serviceTimes) {
	if isSlower(slices.Min(times.samples[:minSamples]), times.fastest) {
		c.calls = min(c.calls, load/2)
	} else if load >= c.at(now) && !isSlower(times.samples[0], times.fastest) {
		*c = capacity{load, now}
	}
}

// A Wait is a call's wait for the first response of a replica.
type Wait struct {
	number  uint64
	began   time.Time
	timeout time.Duration
	latency time.Duration
	usual   spread
	load    int // the calls in flight when it began
}

// A backlog consists of the unanswered calls that no later call has overtaken, oldest first. It
// grows at a replica that hangs or is overloaded, long before calls time out. An overtaken call is
// merely slow, and says nothing about the next one.
type backlog struct {
	waits []Wait
	array []Wait // of which waits is a part; empty
}

func (b *backlog) add(w Wait) {
	if len(b.waits) == cap(b.waits) {
		if size := 4*len(b.waits) + 1; cap(b.array) < size/2+1 || cap(b.array) > 16*size {
			b.array = make([]Wait, 0, size)
		}
		b.waits = append(b.array, b.waits...)
	}
	b.waits = append(b.waits, w)
}

func (b *backlog) find(w Wait) (int, bool) {
	return slices.BinarySearchFunc(b.waits, w.number, func(w Wait, number uint64) int { return cmp.Compare(w.number, number) })
}

func (b *backlog) abandon(w Wait) {
	if i, found := b.find(w); found && i == 0 {
		b.waits = b.waits[1:]
	} else if found {
		b.waits = slices.Delete(b.waits, i, i+1)
	}
}

func (b *backlog) respond(w Wait) {
	if i, found := b.find(w); found {
		b.waits = b.waits[i+1:]
	}
}

// overdue returns by how much minSamples calls in a row are late, and the risk that a new call
// would time out. That risk begins at a fifth of the timeout, because the queue may still be
// growing.
func (b *backlog) overdue(now time.Time) (late time.Duration, risk float64) {
	if len(b.waits) < minSamples {
		return 0, 0
	}
	w := &b.waits[minSamples-1]
	waited := now.Sub(w.began)
	if waited <= min(minStall, w.timeout/4) {
		return 0, 0
	}
	late = max(0, waited-w.latency-w.usual.low)
	slack := max(w.timeout-w.latency-w.usual.high, w.timeout/4, 1)
	return late, min(max(float64(waited-w.latency-w.usual.high)/float64(slack)-0.2, 0)*2, 1)
}

// hasCallLike reports whether the latest call that waits has about as little time as c, or less.
func (b *backlog) hasCallLike(c *Call) bool {
	return len(b.waits) > 0 && c.hasTimeFor(b.waits[len(b.waits)-1].timeout*2/3)
}

// isRecent reports whether the backlog has had a new call within pause, or within the time that it
// took to build up. Otherwise its calls may just be long ones.
func (b *backlog) isRecent(now time.Time, pause time.Duration) bool {
	if len(b.waits) == 0 {
		return false
	}
	first, last := b.waits[0].began, b.waits[len(b.waits)-1].began
	return now.Sub(last) <= min(max(last.Sub(first), pause), maxTrialInterval)
}
