// Package replicas decides which replica of an object or a service gets the next call. It asks one
// question: which replica is likeliest to respond within the call's deadline, and among the about
// equally likely, which is quickest?
//
// Results become Evidence (evidence.go) of a replica's loss rate (loss.go) and its delay
// (delay.go). For each call, the picker compares the estimates that follow from it (estimate.go),
// and spreads the calls among the nearest of the best (weight.go). Now and then, a call tests
// evidence instead (trial.go).
//
// It is a pure state machine: the caller provides the time, randomness and locking.
package replicas

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// A Policy holds the parameters of one user of the package.
type Policy struct {
	// An RTT of up to NearFactor times the best one, plus NearSlack, counts as equally near.
	NearFactor float64
	NearSlack  time.Duration
	// Hysteresis is added to NearFactor for an active replica, so that noise does not move calls.
	Hysteresis float64
	// MaxMargin bounds what NearFactor and Hysteresis each add, unless a twentieth of the best RTT is
	// more. A factor that suits a data center would waste tens of milliseconds between cities. 0 sets
	// no bound.
	MaxMargin time.Duration
	// SpillAt is the number of calls in flight that saturates a replica. 0 sets no limit.
	SpillAt int
	// PreferenceTimeout is how long calls wait for a new replica in a better zone to connect.
	PreferenceTimeout time.Duration
	// Affinity keeps calls on one replica instead of spreading them. It overrides SpillAt.
	Affinity bool
	// The first pause after a refusal or a failure lasts MinBackoff. Consecutive ones grow, up to
	// MaxBackoff. Those between trials grow further if calls are rare.
	MinBackoff, MaxBackoff time.Duration
}

// Default is the policy for messages, streams, services and their backends.
var Default = Policy{
	NearFactor: 1.5, NearSlack: time.Millisecond, Hysteresis: 0.5, MaxMargin: 3 * time.Millisecond,
	PreferenceTimeout: time.Second, MinBackoff: 100 * time.Millisecond, MaxBackoff: 5 * time.Second,
}

// LastResort is the State.Match of a replica that may be dead or out of reach.
const LastResort = -1

// A Reason says why a replica gets no new calls for now.
type Reason string

// The values of Reason.
const (
	Failing     Reason = "failing"    // its calls time out or fail
	Backlogged  Reason = "backlogged" // calls pile up there, or take too long
	Declining   Reason = "declining"  // it has refused a call
	Unreachable Reason = "unreachable"
)

// NearLimit returns the highest RTT that counts as equal to best.
func (p *Policy) NearLimit(best time.Duration) time.Duration {
	return best + p.margin(p.NearFactor-1, best) + p.NearSlack
}

func (p *Policy) margin(share float64, best time.Duration) time.Duration {
	margin := time.Duration(share * float64(best))
	if p.MaxMargin == 0 {
		return margin
	}
	return min(margin, max(p.MaxMargin, best/20))
}

// EstimateLimit returns the highest estimated RTT of a replica that may prove to be as near as
// best.
func EstimateLimit(best time.Duration) time.Duration { return best + best/2 + time.Millisecond }

// State is what a picker knows about a replica. The caller keeps the exported fields current.
type State struct {
	Match      int           // see ZoneMatch
	Latency    time.Duration // the RTT by which the replica is ranked
	Down       bool          // the replica cannot take calls
	Connecting bool          // it is down, but may be up soon
	Added      time.Time
	Score      uint64        // Affinity starts with the highest among equally near replicas
	Object     *Evidence     // from the calls for the same object as the current one; or nil
	Untried    bool          // that object has had no call here, but will have more than this one
	PathDelay  time.Duration // the network has added so much more than Latency to the calls before PathClear
	PathClear  time.Time

	weightOffset int // see Weight

	own        Evidence
	errors     float64 // smoothed share of the responses that were errors
	erred      moment  // the latest
	lateTrials int     // of all objects, since a trial was about as quick as the call that it replaced
	banned     bool
	active     bool
	failing    bool // at the last Rank, it would have been active but for its failures
	backlogged bool // likewise, but for its backlog
	inFlight   int
	capacity   capacity
	waits      uint64 // number of the latest Wait
	lastPick   uint64 // Picker.picks at the latest call
}

// Active reports whether the replica was among those that get new calls at the last Rank.
func (s *State) Active() bool { return s.active }

// InFlight returns the number of calls that have started and not ended.
func (s *State) InFlight() int { return s.inFlight }

// Done ends a call that Pick has started.
func (s *State) Done() { s.inFlight-- }

// Struggles reports whether a replica would do so badly with a call that it is worth looking for
// others. One with weight 0 does not want the call.
func (s *State) Struggles(c Call) bool {
	var e estimate
	s.estimate(&e, &c)
	e.addTimes(&c)
	hasQueue := e.timesFrom != nil && isSlower(e.time(), s.Latency+e.service.fastest+minStall)
	return e.loss > poorLoss || e.refuses() || hasQueue || s.Weight() == 0
}

func (s *State) state() *State { return s }

// A Replica is a pointer to a struct that embeds State.
type Replica interface {
	comparable
	state() *State
}

// A Picker chooses among replicas, which the caller adds and removes.
type Picker[R Replica] struct {
	Policy
	Replicas []R // best first
	// Avoided, if set, is called when a replica stops getting calls for another reason than its
	// rank.
	Avoided func(R, Reason)

	trials
	choice choice // reused by each call
}

func (p *Picker[R]) notify(r R, why Reason) {
	if p.Avoided != nil {
		p.Avoided(r, why)
	}
}

// Sort sorts the replicas by zone, latency and tieBreak.
func (p *Picker[R]) Sort(tieBreak func(a, b R) int) {
	slices.SortFunc(p.Replicas, func(a, b R) int {
		s, t := a.state(), b.state()
		if order := cmp.Or(cmp.Compare(t.Match, s.Match), cmp.Compare(s.Latency, t.Latency)); order != 0 {
			return order
		}
		return tieBreak(a, b)
	})
}

// Rank sorts the replicas, and marks the active ones. It ignores backlogs and service times, which
// change from call to call.
func (p *Picker[R]) Rank(now time.Time, tieBreak func(a, b R) int) {
	p.Sort(tieBreak)
	c := p.begin(Call{Now: now}, func(R) bool { return true })
	c.all.judge(c.Policy, &c.Call)
	c.findNearest(0)
	p.MarkActive()
}

// MarkActive makes the replicas active among which the latest Pick has chosen. It spares the Rank
// of a caller whose replicas differ from call to call.
func (p *Picker[R]) MarkActive() {
	c := &p.choice
	for _, r := range p.Replicas {
		r.state().active, r.state().failing, r.state().backlogged = false, false, false
	}
	for i := range c.all {
		e := &c.all[i]
		if e.avoided != "" && (len(c.best) == 0 || c.outranks(e, c.best[0])) {
			e.failing, e.backlogged = e.avoided == Failing, e.avoided == Backlogged
		}
	}
	for _, e := range c.best {
		e.active = true
	}
}

// begin estimates what the eligible replicas would do with a call, except for the time they take.
func (p *Picker[R]) begin(call Call, eligible func(R) bool) *choice {
	call.isSticky = call.isSticky || p.Affinity
	c := &p.choice
	*c = choice{Policy: &p.Policy, Call: call, all: c.all[:0], best: c.best[:0], awaited: math.MinInt}
	for i, r := range p.Replicas {
		s := r.state()
		if s.own.hasSurvived(call.Now) || (s.Object != nil && s.Object.hasSurvived(call.Now)) {
			p.Succeeded(r, call.Now)
		}
		if (s.usable() || s.Connecting) && eligible(r) {
			c.add(s, i, p.picks)
		}
	}
	return c
}

// Pick starts a call to the less loaded of two random replicas among the best eligible ones, as
// their weights allow. It also returns the number of those, which is 0 if no replica should get the
// call now.
//
// With Affinity, it takes the one that it took last, and calls in flight outweigh a replica's rank.
func (p *Picker[R]) Pick(call Call, rng *rand.Rand, eligible func(R) bool) (r R, among int) {
	if !p.Affinity {
		return p.pick(call, eligible, func(best []*estimate) *estimate { return lessLoaded(best, rng) })
	}
	return p.pick(call, eligible, func(best []*estimate) *estimate {
		return slices.MaxFunc(best, func(a, b *estimate) int {
			return cmp.Or(cmp.Compare(a.lastPick, b.lastPick), cmp.Compare(a.weightedScore(), b.weightedScore()))
		})
	})
}

// PickByScore is like Pick, but takes the replica with the highest score instead of a less loaded
// one. It provides affinity where several clients share the picker.
func (p *Picker[R]) PickByScore(call Call, score func(R) uint64, eligible func(R) bool) (r R, among int) {
	call.isSticky = true
	return p.pick(call, eligible, func(best []*estimate) *estimate {
		return slices.MaxFunc(best, func(a, b *estimate) int {
			return cmp.Compare(score(p.Replicas[a.index]), score(p.Replicas[b.index]))
		})
	})
}

func (p *Picker[R]) pick(call Call, eligible func(R) bool, among func([]*estimate) *estimate) (r R, count int) {
	c := p.begin(call, eligible)
	e := c.choose(&p.trials, among)
	if e == nil {
		return r, 0
	}
	for i := range c.all {
		if why := c.news(&c.all[i], e); why != "" {
			p.notify(p.Replicas[c.all[i].index], why)
		}
	}
	e.lastPick = p.picks
	e.inFlight++
	return p.Replicas[e.index], len(c.best)
}

func (p *Policy) asNear(s, best *State) bool {
	limit := p.NearLimit(best.Latency)
	if s.active {
		limit += p.margin(p.Hysteresis, best.Latency)
	}
	return s.Match == best.Match && s.Latency <= limit
}

// Healthy returns the healthy replicas, for a caller that uses several at once. Those that have
// backed off come last, in the order of their return, so that a failing one cannot keep others out.
func Healthy[R Replica](all []R, now time.Time) []R {
	all = slices.DeleteFunc(slices.Clone(all), func(r R) bool { return !r.state().Healthy(now) })
	slices.SortStableFunc(all, func(a, b R) int { return a.state().own.backoff.ends.Compare(b.state().own.backoff.ends) })
	return all
}

// ZoneMatch returns the number of leading components that zone shares with the label want, and
// whether zone lies within want. It ignores letter case, and slashes at either end.
func ZoneMatch(want, zone string) (match int, within bool) {
	want, zone = strings.Trim(want, "/"), strings.Trim(zone, "/")
	if want == "" {
		return 0, true
	}
	for {
		var a, b string
		var wantsMore, hasMore bool
		a, want, wantsMore = strings.Cut(want, "/")
		b, zone, hasMore = strings.Cut(zone, "/")
		if !strings.EqualFold(a, b) {
			return match, false
		}
		match++
		if !wantsMore || !hasMore {
			return match, !wantsMore
		}
	}
}
