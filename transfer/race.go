package transfer

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

// A race compares challengers with the sources that a download uses.
type race struct {
	turn    int               // the tracker's permission, or 0 if the download has begun it itself
	before  float64           // the download's rate at the start
	entered time.Time         // when the latest challenger was added
	started time.Time         // when a challenger began to send; zero until then
	bytes   map[*server]int64 // what each source had sent at that time, or when it was added
}

// dropOvertaken drops the servers whose chunks a much faster one has had to deliver.
func (r *run) dropOvertaken() {
	var best float64
	for _, s := range r.sources {
		best = max(best, s.meter.rate())
	}
	for _, s := range slices.Clone(r.sources) {
		if s.overtaken && !s.member && s.role == primary && peerPrice.beats(best, s.meter.rate()) {
			r.History.setRate(s.name(), s.meter.rate())
			r.drop(s.server, ErrSlow)
		}
		s.overtaken = false
	}
}

// silent reports whether nothing has arrived for much longer than usual.
func (r *run) silent() bool {
	limit := r.overall.horizon()
	if len(r.sources) > 0 {
		limit += startRTTs * r.sources[0].RTT
	}
	if r.following() { // The tracker decides who acts first.
		limit = stallTimeout
	}
	// A download that its sink has blocked has not waited for any source.
	waiting := func(s *source) bool { return !s.open || s.meter.silence >= limit/2 }
	return r.overall.silence >= limit && slices.ContainsFunc(r.sources, waiting)
}

// updateRace begins, extends or ends a race.
func (r *run) updateRace() {
	if r.race == nil {
		r.beginRace()
		return
	}
	challengers := r.withRole(challenger)
	if len(challengers) == 0 {
		r.endRace(0, 0, false)
		return
	}
	duration := max(raceTime(challengers[len(challengers)-1].RTT), r.overall.horizon())
	sends := func(s *source) bool { return s.meter.total > r.race.bytes[s.server] }
	switch {
	case !r.race.started.IsZero():
		if time.Since(r.race.started) >= duration {
			r.judge()
		}
	case slices.ContainsFunc(challengers, sends):
		r.race.started = time.Now()
		for _, s := range slices.Concat(r.servers, r.members) {
			r.race.bytes[s] = s.meter.total
		}
	case r.silent():
		if time.Since(r.race.entered) >= duration {
			r.locate()
			r.enter(r.race, r.outlasts)
		}
	case time.Since(r.race.entered) > 2*duration && len(r.withRole(primary)) > 0:
		r.endRace(0, 0, false)
	}
}

func (r *run) beginRace() {
	primaries := r.withRole(primary)
	if len(primaries) == 0 {
		return
	}
	next := &race{before: r.overall.rate(), bytes: map[*server]int64{}}
	incumbent := primaries[0]
	switch {
	case r.silent():
		r.locate()
		r.enter(next, r.outlasts)
	case r.following():
		r.raceInCrowd(next, incumbent.server)
	case time.Since(incumbent.began) >= raceTime(incumbent.RTT) && r.overall.total > 0:
		r.challenge(next, incumbent.server)
	}
}

// raceInCrowd begins the download's own race if that is due, or else the one in the plan.
func (r *run) raceInCrowd(next *race, predecessor *server) {
	if elapsed := time.Since(r.began); elapsed >= stallTimeout {
		own := *next
		own.before = max(own.before, float64(r.overall.total)/elapsed.Seconds()) // The rate dips whenever the chain changes.
		r.challenge(&own, predecessor)
	}
	plan := r.crowd.plan
	if r.race != nil || plan.Turn <= r.crowd.verdict.Turn {
		return
	}
	next.turn = plan.Turn
	for _, s := range r.upstream() {
		if s.Peer.ID == plan.Rival && s != predecessor {
			r.addChallenger(next, s)
			return
		}
	}
	r.enter(next, func(s *server) bool { return s == r.crowd.tracker })
}

// challenge begins a race with a server that may be much faster than the sources in use.
func (r *run) challenge(next *race, incumbent *server) {
	now, left := time.Now(), r.queue.left()
	if !r.pacer.due(now, peerPrice, next.before, 0, left) {
		return
	}
	r.enter(next, func(s *server) bool {
		// The tracker paces the races against itself. Those against others guard against its lies.
		isTracker := r.following() && s == r.crowd.tracker
		return !isTracker && r.outlasts(s) && r.pacer.due(now, priceOf(s, incumbent), next.before, r.History.rate(s.name()), left)
	})
	if r.race == nil && !r.locating {
		if r.lookups > 1 {
			r.pacer.lost(now, next.before)
		}
		r.locate()
	}
}

// priceOf returns the price of a server. That of a distant one is higher, so that data stays local.
func priceOf(s, incumbent *server) price {
	if incumbent.member || !s.isNear(incumbent) {
		return originPrice
	}
	return peerPrice
}

// enter adds the best eligible server to a race.
func (r *run) enter(race *race, eligible func(*server) bool) {
	candidates := r.candidates()
	if i := slices.IndexFunc(candidates, eligible); i >= 0 && r.freeStream() {
		r.addChallenger(race, candidates[i])
	}
}

// addChallenger adds s to a race, and makes that the current one.
func (r *run) addChallenger(race *race, s *server) {
	r.connect(s, challenger)
	race.entered = time.Now()
	race.bytes[s] = s.meter.total
	r.race = race
}

// judge keeps the best challenger if it has beaten each primary source, and ends the race.
func (r *run) judge() {
	rate := func(s *source) float64 {
		return float64(s.meter.total-r.race.bytes[s.server]) / time.Since(r.race.started).Seconds()
	}
	byRate := func(a, b *source) int { return cmp.Compare(rate(a), rate(b)) }
	best := slices.MaxFunc(r.withRole(challenger), byRate)
	r.History.setRate(best.name(), rate(best))
	primaries := r.withRole(primary)
	won := len(primaries) == 0
	var incumbentRate float64
	if !won {
		incumbent := slices.MaxFunc(primaries, byRate)
		incumbentRate = rate(incumbent)
		for _, s := range r.withRole(spare) {
			incumbentRate += rate(s)
		}
		won = priceOf(best.server, incumbent.server).beats(rate(best), max(incumbentRate, r.race.before/float64(len(primaries))))
	}
	if won && r.race.turn == 0 {
		if r.following() {
			r.leaveCrowd()
		}
		best.role = primary
		// Equal servers that send in bursts win in turn. If each displaced the other, with its partial
		// chunk, the download would never advance.
		displaces := rate(best) > r.race.before && !errors.Is(best.err, ErrSlow)
		best.err = nil
		for _, s := range r.withRole(primary) {
			if s != best && displaces { // Otherwise they are needed too.
				r.drop(s.server, ErrSlow)
			}
		}
	}
	r.endRace(incumbentRate, rate(best), won)
}

// endRace disconnects the remaining challengers.
func (r *run) endRace(incumbentRate, challengerRate float64, won bool) {
	for _, s := range r.withRole(challenger) {
		policy.Report(&s.State, time.Now(), replicas.Failure) // Another one races next.
		r.disconnect(s.server)
	}
	switch {
	case r.race.turn == 0 && !won:
		r.pacer.lost(time.Now(), r.race.before)
	case r.race.turn != 0 && r.crowd != nil:
		r.crowd.verdict = verdict{r.race.turn, r.race.before, incumbentRate, challengerRate}
		r.crowd.reported = time.Time{}
	}
	r.race = nil
}
