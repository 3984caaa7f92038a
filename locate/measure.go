package locate

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// The prober measures the RTTs to the servers that lookups have found, and so verifies that they
// are alive.
type prober struct {
	*resources
	// conclude ends a lookup whose servers have been measured, or resumes its search.
	conclude func(env.Env, *lookup)

	waiting map[idspace.ID][]*lookup // lookups awaiting an RTT probe of each server, oldest first
	routed  map[env.Call]routedProbe // see unreachable.go
}

// probeState is the prober's state for one lookup.
type probeState struct {
	servers []idspace.ID // those whose RTT probes were started
	calls   []env.Call   // the probes through the overlay
	// neighbors and others are the numbers of probes that the measuring phase may still start.
	neighbors, others int
	end               mono.Time // when the lookup stops waiting for its probes
	heldUntil         mono.Time // see holdsBack
}

// measure starts the measuring phase: it probes the most promising servers to learn their RTTs.
// Neighbors with a recent RTT are not probed.
func (p *prober) measure(e env.Env, a *lookup) {
	if a.phase == measuring || a.phase == finished {
		return
	}
	a.phase = measuring
	stopTimer(e, timerReplies, a.Call)
	a.probes.neighbors, a.probes.others = maxMeasured, maxMeasured
	p.limitProbes(e, a, probeTimeout)
	p.advance(e, a)
}

// advance starts the probes that are due, and concludes the lookup if it waits for none.
func (p *prober) advance(e env.Env, a *lookup) {
	if a.phase != measuring {
		return
	}
	p.fillKnownRTTs(e, a)
	probe := p.selectProbes(a, e.Now())
	if len(probe) == 0 && !a.awaitsProbes() {
		p.conclude(e, a)
		return
	}
	if len(probe) > 0 {
		p.limitProbes(e, a, probeTimeout)
	}
	p.limitFarProbes(e, a)
	for _, r := range probe {
		p.probe(e, a, r)
	}
	if a.Goal == env.GoalNearest {
		p.watchNearest(e, a)
	}
}

// probe starts to measure the RTT to r's server. Concurrent lookups share one probe.
func (p *prober) probe(e env.Env, a *lookup, r *replica) {
	r.probing, r.probedAt = true, e.Now()
	a.probes.servers = append(a.probes.servers, r.Server)
	if p.isKnownUnreachable(r) {
		r.unreachable = true
		p.probeThroughOverlay(e, a, r)
		return
	}
	p.waiting[r.Server] = append(p.waiting[r.Server], a)
	if len(p.waiting[r.Server]) == 1 {
		e.Post(&env.Probe{Peer: r.Server, Use: wire.Use_USE_NONE, For: env.Locate})
	}
}

func (a *lookup) awaitsProbes() bool {
	return slices.ContainsFunc(a.found, func(r *replica) bool { return r.probing })
}

// needsProbe reports whether a new probe could measure r. Clients cannot be dialed.
func (r *replica) needsProbe() bool {
	return !r.Measured && !r.probing && !r.unreachable && (r.isNeighbor || !r.node.Client)
}

// fillKnownRTTs copies into each replica the RTT of the link to its server, if there is a link. If
// the server has not been heard from for maxSilence, it may be dead. The RTT is then not marked as
// measured, so that the server may still be probed. Without a link, an earlier lookup's probe may
// serve.
func (p *prober) fillKnownRTTs(e env.Env, a *lookup) {
	for _, r := range a.found {
		if r.Server == p.cfg.Self {
			r.RTT, r.Measured = 0, true
		} else if rtt, ok := p.links.RTT(r.Server); ok && !r.verified && !r.unreachable {
			heard, healthy := p.links.Heard(r.Server)
			r.RTT, r.Measured, r.isNeighbor, r.linked = rtt, healthy && e.Now().Sub(heard) < maxSilence, true, healthy
		} else if rtt, ok := p.view.JustProbed(r.Server, e.Now()); ok && r.needsProbe() && !r.reportedDead {
			r.RTT, r.OwnRTT, r.Measured = rtt, true, true
		}
	}
}

// selectProbes chooses the replicas whose RTT to probe, lowest estimated RTT first. It takes up to
// maxMeasured neighbors and up to maxMeasured other servers. It skips a replica if another
// one, with an equal or better zone match, is already measured and clearly nearer.
//
// It marks them all as probing, so that one that ends synchronously does not conclude the lookup.
func (p *prober) selectProbes(a *lookup, now mono.Time) (probe []*replica) {
	known := func(match int) time.Duration {
		least := time.Duration(math.MaxInt64)
		for _, r := range a.found {
			if r.Measured && r.match >= match {
				least = min(least, r.RTT)
			}
		}
		return least
	}
	slices.SortFunc(a.found, byRTT)
	for _, r := range a.found {
		left := &a.probes.others
		if r.isNeighbor {
			left = &a.probes.neighbors
		}
		if r.needsProbe() && *left > 0 && r.RTT/estimateMargin <= known(r.match) && !p.mayPutOff(a, r, now) {
			*left--
			r.probing, r.probedAt = true, now
			probe = append(probe, r)
		}
	}
	if a.Goal != env.GoalNearest { // It has put off none, so there is no second round.
		a.probes.neighbors, a.probes.others = 0, 0
	}
	return probe
}

// estimateMargin decides which replicas are too far away to be worth a probe: those whose estimated
// RTT exceeds the best measured RTT by this factor. The margin is wide because one estimate in ten
// is off by a third.
const estimateMargin = 3

// byRTT orders replicas like compareReplicas, but treats measured and estimated RTTs alike.
func byRTT(a, b *replica) int {
	return cmp.Or(compareShown(a, b), idspace.Compare(a.Server, b.Server))
}

// onVerdict passes v, the result of an RTT probe of a server, to the lookups that wait for it.
func (p *prober) onVerdict(e env.Env, v *env.Verdict) {
	lookups := p.waiting[v.Peer]
	if v.Alive && p.view.IsDisputed(v.Peer, e.Now()) {
		e.Post(&env.Probe{Peer: v.Peer, Use: wire.Use_USE_NONE, For: env.Locate})
		if slices.ContainsFunc(lookups, (*lookup).hasChoice) {
			return
		}
	}
	delete(p.waiting, v.Peer)
	for _, a := range lookups {
		i := slices.IndexFunc(a.found, func(r *replica) bool { return r.Server == v.Peer && r.probing })
		if i < 0 {
			continue
		}
		r := a.found[i]
		if !v.Alive {
			p.onProbeFailed(e, a, r, v.By)
			continue
		}
		r.RTT, r.OwnRTT, r.Measured, r.verified = v.RTT, true, true, true
		p.endProbe(e, a, r)
	}
}

// endProbe continues a lookup once the state of r's server is known.
func (p *prober) endProbe(e env.Env, a *lookup, r *replica) {
	r.probing = false
	p.streamLocal(e, a)
	p.advance(e, a)
}

// cancel stops a lookup from waiting for RTT probes.
func (p *prober) cancel(a *lookup) {
	for _, r := range a.found {
		r.probing = false
	}
	for _, server := range a.probes.servers {
		left := slices.DeleteFunc(p.waiting[server], func(o *lookup) bool { return o == a })
		if len(left) == 0 {
			delete(p.waiting, server)
		} else {
			p.waiting[server] = left
		}
	}
}

// forget is like cancel, for a lookup that has ended. It reports the stale distances on which the
// lookup has relied, for the benefit of the next.
func (p *prober) forget(e env.Env, a *lookup) {
	p.cancel(a)
	for _, call := range a.probes.calls {
		delete(p.routed, call)
	}
	var stale []*replica
	for i, r := range a.found {
		mayChange := i == 0 || r.RTT > links.SiteRTT // Another server of the site can become no nearer.
		if a.hasChoice() && mayChange && p.view.IsStale(r.Server, e.Now()) {
			stale = append(stale, r)
		}
	}
	for i, r := range firstN(stale, maxMeasured) {
		if i == maxMeasured-1 { // Any of the others gets the last turn, since it may only seem to be far.
			r = stale[i+int(uint64(a.Call)%uint64(len(stale)-i))]
		}
		e.Post(&env.Ranked{Peer: r.Server})
	}
}

func (a *lookup) hasChoice() bool { return len(a.found) > 1 }

// holdsBack reports whether the live local servers wait for the probes of the others, because a
// caller that chooses by weight must get them together. A dead one costs gatherTime.
func (a *lookup) holdsBack(e env.Env, isLocal func(*replica) bool) bool {
	differs := func(r *replica) bool { return r.node.Weight() != a.found[0].node.Weight() }
	isOpen := func(r *replica) bool { return isLocal(r) && (r.probing || r.needsProbe()) }
	if !slices.ContainsFunc(a.found, differs) || !slices.ContainsFunc(a.found, isOpen) {
		return false
	}
	if a.probes.heldUntil == 0 {
		a.probes.heldUntil = e.Now().Add(gatherTime)
		setTimer(e, timerHeld, a.Call, a.probes.heldUntil)
	}
	return e.Now() < a.probes.heldUntil
}

// streamLocal delivers the live servers that no other can meaningfully beat, if the caller has set
// Early. It probes those that appear to be that near, but are not known to be alive.
func (p *prober) streamLocal(e env.Env, a *lookup) {
	comparing := a.phase == gathering || a.phase == measuring
	if !a.Early || a.site.view == nil || a.site.awaited || !comparing {
		return
	}
	a.dropWithdrawn()
	p.fillKnownRTTs(e, a)
	slices.SortFunc(a.found, byRTT)
	localRTT := a.site.view.LocalRTT()
	bestMatch, _ := a.zone().match(a.Zone)
	isLocal := func(r *replica) bool {
		return !r.streamed && !r.dead && !r.reportedDead && r.match >= bestMatch && r.RTT <= localRTT && !a.isBeyond(r)
	}
	waits := a.holdsBack(e, isLocal)
	var local []env.Replica
	for _, r := range a.found {
		if !isLocal(r) {
			continue
		}
		if r.Measured && !waits {
			r.streamed = true
			local = append(local, r.Replica)
		} else if a.phase == gathering && r.needsProbe() && !p.isKnownUnreachable(r) && len(a.probes.servers) < maxMeasured {
			p.probe(e, a, r)
		}
	}
	if len(local) > 0 {
		e.Deliver(&env.Found{Call: a.Call, Replicas: local})
	}
}
