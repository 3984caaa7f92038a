// Package replicas decides which replica of an object or a service gets the next call. It ranks
// replicas by zone and round-trip time (RTT), spreads calls by load, passes over those at which
// calls pile up (backlog.go), and ejects those that fail (outlier.go) or refuse (eject.go).
//
// It is a pure state machine: the caller provides the time, randomness and locking.
package replicas

import (
	"cmp"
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
	// SpillAt is the number of calls in flight that saturates a replica. 0 sets no limit.
	SpillAt int
	// PreferenceTimeout is how long calls wait for a new replica in a better zone to connect.
	PreferenceTimeout time.Duration
	// Affinity keeps calls on one replica instead of spreading them. It overrides SpillAt.
	Affinity bool
	// The first ejection lasts MinEjection. Consecutive ones grow, up to MaxEjection. An outlier
	// stays out for longer if calls are rare.
	MinEjection, MaxEjection time.Duration
}

// Default is the policy for messages, streams, services and their backends.
var Default = Policy{
	NearFactor: 1.5, NearSlack: time.Millisecond, Hysteresis: 0.5, PreferenceTimeout: time.Second,
	MinEjection: 100 * time.Millisecond, MaxEjection: 5 * time.Second,
}

// LastResort is the State.Match of a replica that may be dead or out of reach.
const LastResort = -1

// A Reason says why a replica gets no new calls for now.
type Reason string

// The values of Reason.
const (
	Failing     Reason = "failing"    // its calls time out or fail
	Backlogged  Reason = "backlogged" // calls pile up there
	Declining   Reason = "declining"  // it has refused a call
	Unreachable Reason = "unreachable"
)

// NearLimit returns the highest RTT that counts as equal to best.
func (p *Policy) NearLimit(best time.Duration) time.Duration {
	return time.Duration(p.NearFactor*float64(best)) + p.NearSlack
}

// State is what a picker knows about a replica. The caller keeps the exported fields current.
type State struct {
	Match      int           // see ZoneMatch
	Latency    time.Duration // the RTT by which the replica is ranked
	Down       bool          // the replica cannot take calls
	Connecting bool          // it is down, but may be up soon
	Added      time.Time
	Score      uint64 // Affinity starts with the highest among equally near replicas

	active   bool
	inFlight int
	lastPick uint64 // Picker.picks at the latest call
	health
	results
	backlog
}

// Active reports whether the replica was among those that get new calls at the last Rank.
func (s *State) Active() bool { return s.active }

// InFlight returns the number of calls that have started and not ended.
func (s *State) InFlight() int { return s.inFlight }

// Done ends a call that Pick has started.
func (s *State) Done() { s.inFlight-- }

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
	// Avoided, if set, is called when a replica stops getting calls for another reason than its rank.
	Avoided func(R, Reason)

	picks    uint64
	observed int // calls of Succeeded and Failed
}

func (p *Picker[R]) notify(r R, why Reason) {
	if p.Avoided != nil {
		p.Avoided(r, why)
	}
}

// Rank sorts the replicas by zone, latency and tieBreak, and marks the active ones.
func (p *Picker[R]) Rank(now time.Time, tieBreak func(a, b R) int) {
	slices.SortFunc(p.Replicas, func(a, b R) int {
		s, t := a.state(), b.state()
		return cmp.Or(cmp.Compare(t.Match, s.Match), cmp.Compare(s.Latency, t.Latency), tieBreak(a, b))
	})
	active := p.candidates(make([]R, 0, 32), now, func(R) bool { return true })
	for _, r := range p.Replicas {
		r.state().active = slices.Contains(active, r)
	}
}

// Pick starts a call to the less loaded of two random replicas among the best eligible ones. It
// also returns the number of those, which is 0 if no replica should get the call now.
//
// With Affinity, it takes the one that it took last, and calls in flight outweigh a replica's rank.
func (p *Picker[R]) Pick(now time.Time, rng *rand.Rand, eligible func(R) bool) (r R, among int) {
	best := p.choices(make([]R, 0, 32), now, eligible) // on the stack
	switch {
	case len(best) == 0:
		return r, 0
	case p.Affinity:
		r = slices.MaxFunc(best, func(a, b R) int {
			s, t := a.state(), b.state()
			return cmp.Or(cmp.Compare(s.lastPick, t.lastPick), cmp.Compare(s.Score, t.Score))
		})
	default:
		r = lessLoaded(best, rng)
	}
	p.start(r.state(), now)
	return r, len(best)
}

// PickByScore is like Pick, but takes the replica with the highest score instead of a less loaded
// one. It provides affinity where several clients share the picker.
func (p *Picker[R]) PickByScore(now time.Time, score func(R) uint64, eligible func(R) bool) (r R, among int) {
	best := p.choices(nil, now, eligible)
	if len(best) == 0 {
		return r, 0
	}
	r = slices.MaxFunc(best, func(a, b R) int { return cmp.Compare(score(a), score(b)) })
	p.start(r.state(), now)
	return r, len(best)
}

func (p *Picker[R]) start(s *State, now time.Time) {
	p.picks++
	s.lastPick = p.picks
	s.inFlight++
	s.piledUp = false
	p.startTrial(s, now)
}

func lessLoaded[R Replica](all []R, rng *rand.Rand) R {
	i := rng.IntN(len(all))
	if len(all) > 1 {
		other := all[(i+1+rng.IntN(len(all)-1))%len(all)]
		if s, t := all[i].state(), other.state(); t.inFlight < s.inFlight && !t.errsMore(&s.backlog) {
			return other
		}
	}
	return all[i]
}

// choices fills the empty slice buf with the replicas among which Pick chooses.
func (p *Picker[R]) choices(buf []R, now time.Time, eligible func(R) bool) []R {
	works := func(r R) bool { return !r.state().outlier(now) && !r.state().onTrial(now) && eligible(r) }
	trusted := func(r R) bool { return works(r) && !p.pilesUp(r, now, works) }
	switch {
	case p.Affinity:
		for _, r := range p.Replicas {
			if s := r.state(); s.inFlight > 0 && s.usable() && trusted(r) {
				buf = append(buf, r)
			}
		}
	case p.SpillAt > 0:
		buf = p.candidates(buf, now, func(r R) bool {
			s := r.state()
			return s.inFlight < p.SpillAt && (s.Healthy(now) || s.Connecting) && trusted(r)
		})
	}
	if len(buf) == 0 {
		buf = p.candidates(buf, now, trusted)
	}
	if len(buf) == 0 {
		buf = p.candidates(buf, now, eligible)
	}
	return buf
}

// candidates fills the empty slice buf with the eligible replicas that should share the next calls.
func (p *Picker[R]) candidates(buf []R, now time.Time, eligible func(R) bool) []R {
	near := p.nearest(buf, func(r R) bool { return r.state().Healthy(now) && eligible(r) })
	if len(near) == 0 || near[0].state().Match == LastResort { // An ejected replica is better.
		near = p.nearest(buf, func(r R) bool { return r.state().usable() && eligible(r) })
	}
	awaited := func(r R) bool {
		s := r.state()
		return s.Connecting && s.Match > near[0].state().Match &&
			now.Sub(s.Added) < p.PreferenceTimeout && eligible(r)
	}
	if len(near) > 0 && slices.ContainsFunc(p.Replicas, awaited) {
		return buf
	}
	return near
}

// nearest fills the empty slice buf with the best eligible replica, and those about as near.
func (p *Picker[R]) nearest(buf []R, eligible func(R) bool) []R {
	for _, r := range p.Replicas {
		if eligible(r) && (len(buf) == 0 || p.asNear(r.state(), buf[0].state())) {
			buf = append(buf, r)
		}
	}
	return buf
}

func (p *Policy) asNear(s, best *State) bool {
	limit := p.NearLimit(best.Latency)
	if s.active {
		limit += time.Duration(p.Hysteresis * float64(best.Latency))
	}
	return s.Match == best.Match && s.Latency <= limit
}

// Healthy returns the healthy replicas, for a caller that uses several at once. Those that were
// ejected come last, in the order of their return, so that a failing one cannot keep others out.
func Healthy[R Replica](all []R, now time.Time) []R {
	all = slices.DeleteFunc(slices.Clone(all), func(r R) bool { return !r.state().Healthy(now) })
	slices.SortStableFunc(all, func(a, b R) int { return a.state().ejectedUntil.Compare(b.state().ejectedUntil) })
	return all
}

// ZoneMatch returns the number of leading components that zone shares with the label want, and
// whether zone lies within want.
func ZoneMatch(want, zone string) (match int, within bool) {
	if want == "" {
		return 0, true
	}
	for {
		var a, b string
		var wantsMore, hasMore bool
		a, want, wantsMore = strings.Cut(want, "/")
		b, zone, hasMore = strings.Cut(zone, "/")
		if a != b {
			return match, false
		}
		match++
		if !wantsMore || !hasMore {
			return match, !wantsMore
		}
	}
}
