package locate

import (
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// measure starts the measuring phase: it probes the most promising servers to learn their RTTs.
// Neighbors with a recent RTT are not probed.
func (l *Locator) measure(e env.Env, a *lookup) {
	if a.phase == measuring || a.phase == finished {
		return
	}
	a.phase = measuring
	l.stopTimer(e, timerReplies, a.Call)
	for _, r := range a.found {
		l.fillKnownRTT(e, r)
	}
	probe := l.selectProbes(a)
	if len(probe) == 0 && !a.awaitsProbes() {
		l.conclude(e, a)
		return
	}
	l.limitProbes(e, a, l.cfg.Probe)
	for _, r := range probe {
		r.probing = true // A probe that ends synchronously must not conclude the lookup early.
	}
	for _, r := range probe {
		l.probe(e, a, r)
	}
}

// probe starts to measure the RTT to r's server. Concurrent lookups share one probe.
func (l *Locator) probe(e env.Env, a *lookup, r *replica) {
	r.probing = true
	a.probed = append(a.probed, r.Server)
	if l.isKnownUnreachable(r) {
		r.unreachable = true
		l.probeThroughOverlay(e, a, r)
		return
	}
	l.probes[r.Server] = append(l.probes[r.Server], a)
	if len(l.probes[r.Server]) == 1 {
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

// fillKnownRTT copies the RTT of the link to r's server into r, if there is a link. If the server
// has not been heard from for Config.Silence, it may be dead. The RTT is then not marked as
// measured, so that the server may still be probed.
func (l *Locator) fillKnownRTT(e env.Env, r *replica) {
	if r.Server == l.cfg.Self {
		r.RTT, r.Measured = 0, true
	} else if rtt, ok := l.Links.RTT(r.Server); ok && !r.verified && !r.unreachable {
		heard, healthy := l.Links.Heard(r.Server)
		r.RTT, r.Measured, r.isNeighbor, r.linked = rtt, healthy && e.Now().Sub(heard) < l.cfg.Silence, true, healthy
	}
}

// selectProbes chooses the replicas whose RTT to probe, lowest estimated RTT first. It takes up to
// Config.Measure neighbors and up to Config.Measure other servers. It skips a replica if another
// one, with an equal or better zone match, is already measured and clearly nearer.
func (l *Locator) selectProbes(a *lookup) (probe []*replica) {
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
	left := map[bool]int{true: l.cfg.Measure, false: l.cfg.Measure} // remaining probes, for neighbors (true) and others (false)
	for _, r := range a.found {
		if r.needsProbe() && left[r.isNeighbor] > 0 && r.RTT/estimateMargin <= known(r.match) {
			left[r.isNeighbor]--
			probe = append(probe, r)
		}
	}
	return probe
}

// estimateMargin decides which replicas are too far away to be worth a probe: those whose estimated
// RTT exceeds the best measured RTT by this factor. The margin is wide because one estimate in ten
// is off by a third.
const estimateMargin = 3

// byRTT orders replicas like compareReplicas, but treats measured and estimated RTTs alike.
func byRTT(x, y *replica) int {
	a, b := *x, *y
	a.Measured, b.Measured = false, false
	return compareReplicas(&a, &b)
}

// OnVerdict passes v, the result of an RTT probe of a server, to the lookups that wait for it.
func (l *Locator) OnVerdict(e env.Env, v *env.Verdict) {
	waiting := l.probes[v.Peer]
	delete(l.probes, v.Peer)
	for _, a := range waiting {
		i := slices.IndexFunc(a.found, func(r *replica) bool { return r.Server == v.Peer && r.probing })
		if i < 0 {
			continue
		}
		r := a.found[i]
		if !v.Alive {
			l.onProbeFailed(e, a, r, v.By)
			continue
		}
		r.RTT, r.Measured, r.verified = v.RTT, true, true
		l.endProbe(e, a, r)
	}
}

// endProbe continues a lookup once the state of r's server is known.
func (l *Locator) endProbe(e env.Env, a *lookup, r *replica) {
	r.probing = false
	l.streamLocal(e, a)
	if a.phase == measuring && !a.awaitsProbes() {
		l.conclude(e, a)
	}
}

// cancelProbes stops a lookup from waiting for RTT probes.
func (l *Locator) cancelProbes(a *lookup) {
	for _, r := range a.found {
		r.probing = false
	}
	for _, server := range a.probed {
		left := slices.DeleteFunc(l.probes[server], func(o *lookup) bool { return o == a })
		if len(left) == 0 {
			delete(l.probes, server)
		} else {
			l.probes[server] = left
		}
	}
}
