package locate

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// OnTimer handles the expiry of one of the Locator's timers.
func (l *Locator) OnTimer(e env.Env, k env.TimerKey) {
	call := env.Call(k.N)
	switch k.What {
	case timerRetry:
		l.onRetry(e, call)
		return
	case timerStep:
		if q, ok := l.iterativeQueries[call]; ok {
			q.onTimeout(e)
		}
		return
	}
	if onDeadline := l.tasks[call]; onDeadline != nil {
		onDeadline(e)
		return
	}
	a := l.lookups[call]
	if a == nil {
		return
	}
	switch k.What {
	case timerDeadline:
		l.conclude(e, a)
	case timerGather:
		l.onGatherTimer(e, a)
	case timerProbe:
		l.conclude(e, a)
	case timerHedge:
		l.stopHedging(e, a)
	case timerSite:
		l.onSiteDone(e, a)
	case timerPage:
		l.requestPages(e, a)
	default:
		panic(fmt.Sprintf("locate: unknown timer %d", k.What))
	}
}

// onGatherTimer handles timerGather, which has two uses. In the gathering phase, the timer ends the
// wait for nearer servers. If no server has been found yet, the timer means that the roots are slow
// to respond, and an iterative lookup starts.
func (l *Locator) onGatherTimer(e env.Env, a *lookup) {
	switch {
	case a.phase == gathering:
		l.measure(e, a)
	case len(a.found) == 0 && !e.Congested():
		l.startOrContinueFallback(e, a)
	}
}

// onRetry queries a root again after a timeout. After Config.Tries attempts, the lookup may finish
// without this root.
func (l *Locator) onRetry(e env.Env, call env.Call) {
	q, ok := l.queries[call]
	if !ok || q.near {
		return
	}
	if e.Congested() && e.Now().Sub(q.lookup.started) < 2*l.cfg.Retry { // The query is probably on its way.
		l.setTimer(e, timerRetry, call, e.Now().Add(l.cfg.Retry))
		return
	}
	if len(q.lookup.found) == 0 {
		l.startOrContinueFallback(e, q.lookup) // a node on the path may have dropped the query
	}
	if q.lookup.roots[q.salt].tries >= l.cfg.Tries || q.lookup.awaitsReports {
		l.evaluate(e, q.lookup)
	}
	if q.lookup.phase != finished {
		l.queryRoot(e, q.lookup, q.salt)
	}
}

// onReplicas passes on the servers that a lookup has found so far, as far as its options allow.
func (l *Locator) onReplicas(e env.Env, a *lookup) {
	if a.Fresh || !a.hasLiveServer() || l.awaitsSite(a) {
		return
	}
	l.streamReplicas(e, a)
	l.onServerFound(e, a)
	l.streamLocal(e, a)
}

// onServerFound advances a lookup that has found a server. With First set, the lookup ends
// at earliestChoice. Otherwise it waits Config.Gather for nearer servers.
func (l *Locator) onServerFound(e env.Env, a *lookup) {
	if a.phase != racing || a.All {
		return
	}
	switch {
	case a.First && l.earliestChoice(a) > e.Now():
		l.setTimer(e, timerSite, a.Call, l.earliestChoice(a))
	case a.First && !a.Explain:
		l.conclude(e, a)
	default:
		a.phase = gathering
		if !a.Explain { // with Explain set, wait for all roots instead
			l.setTimer(e, timerGather, a.Call, e.Now().Add(l.cfg.Gather))
		}
	}
}

// evaluate checks whether a lookup has enough replies, and if so probes the servers found or ends
// the lookup. Normally each root must have replied or have been queried Config.Tries times. A
// lookup with Fresh set proceeds as soon as enough roots have confirmed one server (see
// isConfirmed).
func (l *Locator) evaluate(e env.Env, a *lookup) {
	if a.phase != racing && a.phase != gathering || l.awaitsSite(a) {
		return
	}
	a.dropWithdrawn()
	all, waits := true, false
	for _, at := range a.roots {
		all = all && at.answered
		deferred := a.hedging && at.tries == 0
		awaited := !at.answered && !deferred || at.list.state == listRequested
		waits = waits || awaited && at.tries < l.cfg.Tries || at.list.state == listPending
	}
	reportsDone := a.awaitsReports && !l.expectsReports(e, a)
	if len(a.found) == 0 && (reportsDone || l.retryIsUseless(a)) {
		l.conclude(e, a)
		return
	}
	confirmed := a.Fresh && slices.ContainsFunc(a.found, func(r *replica) bool { return l.isConfirmed(a, r) })
	if waits && (!confirmed || l.isIncomplete(a)) {
		return
	}
	switch {
	case len(a.found) > 0 && !a.First && !a.All:
		l.measure(e, a)
	case len(a.found) > 0 || all || l.isAbsent(e, a):
		l.conclude(e, a)
	}
}

// isAbsent reports whether enough roots have no pointer to declare the object absent.
func (l *Locator) isAbsent(e env.Env, a *lookup) bool {
	return max(a.votes(), l.corroboratedVotes(e, a)) >= l.cfg.absentQuorum()
}

// retryIsUseless reports whether querying the roots again would yield nothing new in the next few
// seconds. This is the case if every root has reported no pointer or refused as unsure, and one of
// the following holds:
//   - The object's last server is known to be unresponsive.
//   - This node has no neighbors, and so is the root of every key.
func (l *Locator) retryIsUseless(a *lookup) bool {
	alone := a.For == env.Application // a lookup for a message keeps waiting for a server
	for _, at := range a.roots {
		if !at.answered && !at.unsure || at.list.state == listPending || at.list.state == listRequested && !at.unsure {
			return false
		}
		alone = alone && at.isSelf && (at.answered || at.tries > 1)
	}
	return alone || !l.unresponsiveServer(a).Server.IsZero()
}

// measure starts the measuring phase: it probes the most promising servers to learn their RTTs.
// Neighbors with a recent RTT are not probed.
func (l *Locator) measure(e env.Env, a *lookup) {
	if a.phase == measuring || a.phase == finished {
		return
	}
	a.phase = measuring
	l.stopTimer(e, timerGather, a.Call)
	for _, r := range a.found {
		l.fillKnownRTT(e, r)
	}
	probe := l.selectProbes(a)
	if len(probe) == 0 && !a.awaitsProbes() {
		l.conclude(e, a)
		return
	}
	l.setTimer(e, timerProbe, a.Call, min(e.Now().Add(l.cfg.Probe), a.Deadline))
	for _, r := range probe {
		l.probe(e, a, r)
	}
}

// probe starts to measure the RTT to r's server. Concurrent lookups share one probe.
func (l *Locator) probe(e env.Env, a *lookup, r *replica) {
	r.probing = true
	a.probed = append(a.probed, r.Server)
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
	return !r.Measured && !r.probing && !r.dead && (r.isNeighbor || !r.node.Client)
}

// fillKnownRTT copies the RTT of the link to r's server into r, if there is a link. If the server
// has not been heard from for Config.Silence, it may be dead. The RTT is then not marked as
// measured, so that the server may still be probed.
func (l *Locator) fillKnownRTT(e env.Env, r *replica) {
	if r.Server == l.cfg.Self {
		r.RTT, r.Measured = 0, true
	} else if rtt, ok := l.Links.RTT(r.Server); ok && !r.verified && !r.dead {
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
		r.probing = false
		if v.Alive {
			r.RTT, r.Measured, r.verified = v.RTT, true, true
		} else {
			r.dead = true
		}
		l.streamLocal(e, a)
		if a.phase == measuring && !a.awaitsProbes() {
			l.conclude(e, a)
		}
	}
}

// conclude ends a lookup with the information gathered so far. If no usable server was found, it
// may instead continue as an iterative lookup.
func (l *Locator) conclude(e env.Env, a *lookup) {
	l.cancelProbes(a)
	a.dropWithdrawn()
	hadPointer := len(a.found) > 0
	a.found = slices.DeleteFunc(a.found, func(r *replica) bool {
		if r.dead {
			a.unresponsive.Server = r.Server
			a.dead = append(a.dead, r.Server)
		}
		return r.dead
	})
	a.found = slices.DeleteFunc(a.found, func(r *replica) bool { return !l.isConfirmed(a, r) })
	if len(a.found) > 0 {
		l.end(e, a, env.OK)
		return
	}
	a.phase = racing // no server found so far is usable, so resume the search
	l.stopTimer(e, timerGather, a.Call)
	l.stopTimer(e, timerProbe, a.Call)
	if a.hedging && e.Now() < a.Deadline {
		l.stopHedging(e, a)
		return
	}
	if l.startOrContinueFallback(e, a) || a.phase == finished {
		return
	}
	if !hadPointer && len(a.dead) == 0 && l.isAbsent(e, a) && l.mergingUntil <= e.Now() {
		l.end(e, a, env.Absent)
	} else {
		// The object cannot be declared absent. In particular, one pointer to an unreachable server
		// outweighs any number of roots that have no pointer.
		l.end(e, a, env.Unknown)
	}
}

// isConfirmed reports whether replica r may be returned to the caller. This is always true unless
// the lookup has Fresh set. Such a lookup needs replies from more than Roots-Acks roots, so that at
// least one of them would know if r had been withdrawn. A reply does not count if it may have been
// truncated and does not list r's server.
func (l *Locator) isConfirmed(a *lookup, r *replica) bool {
	confirmations := 0
	for _, at := range a.roots {
		if at.answered && (at.listed == nil || slices.Contains(at.listed, r.Server)) {
			confirmations++
		}
	}
	return !a.Fresh || confirmations+l.cfg.Acks > l.cfg.Roots
}

// dropWithdrawn removes the replicas that their servers have withdrawn: those for which the lookup
// has seen a tombstone with the same or a higher sequence number.
func (a *lookup) dropWithdrawn() {
	a.found = slices.DeleteFunc(a.found, func(r *replica) bool {
		at, withdrawn := a.tombstones[r.Server]
		return withdrawn && !r.sequence.Above(at)
	})
}

// votes counts the roots that have no pointer. If an iterative lookup has run and is reliable, its
// results replace the roots' own replies.
func (a *lookup) votes() (n int) {
	if a.fallbackIsReliable() {
		return a.fallbackVotes()
	}
	for _, at := range a.roots {
		if at.empty {
			n++
		}
	}
	return n
}

// unresponsiveServer explains a lookup that found no live server: it returns the object's last
// known server, which has stopped responding, or the zero value.
//
// A server that failed this lookup's probe takes precedence. Otherwise the result is the most
// recently active of the servers that the roots report as unresponsive. More than Roots-Acks roots
// must report one, so that at least one of them would know if the object had been withdrawn.
func (l *Locator) unresponsiveServer(a *lookup) (last env.Silent) {
	if !a.unresponsive.Server.IsZero() {
		return a.unresponsive
	}
	reports := 0
	for _, at := range a.roots {
		if at.unresponsive.Server.IsZero() {
			continue
		}
		reports++
		if reports == 1 || at.unresponsive.For < last.For {
			last = at.unresponsive
		}
	}
	if reports+l.cfg.Acks <= l.cfg.Roots {
		return env.Silent{}
	}
	return last
}

// end removes a lookup and reports its result.
func (l *Locator) end(e env.Env, a *lookup, status env.Status) {
	l.remove(e, a)
	l.report(e, a, status)
}

// remove deletes a lookup, together with its timers, queries and probes.
func (l *Locator) remove(e env.Env, a *lookup) {
	a.phase = finished
	delete(l.lookups, a.Call)
	for _, what := range [...]uint8{timerDeadline, timerGather, timerProbe, timerHedge, timerPage, timerSite} {
		l.stopTimer(e, what, a.Call)
	}
	for i := range a.roots {
		l.closeCalls(e, &a.roots[i])
	}
	for _, call := range a.near {
		delete(l.queries, call)
	}
	if a.fallback != nil {
		a.fallback.close(e)
	}
	l.cancelProbes(a)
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

// streamReplicas delivers newly found replicas to an application that has set All, sorted by
// expected time to the first response. Fresh lookups do not stream, because their replicas are
// confirmed only at the end.
func (l *Locator) streamReplicas(e env.Env, a *lookup) {
	if !a.All || a.Fresh || a.For != env.Application {
		return
	}
	a.dropWithdrawn()
	var some []env.Replica
	for _, r := range a.found {
		l.fillKnownRTT(e, r)
	}
	slices.SortFunc(a.found, compareFirstResponse)
	for _, r := range a.found {
		if !r.streamed {
			r.streamed = true
			some = append(some, r.Replica)
		}
	}
	if len(some) > 0 {
		e.Deliver(&env.Found{Call: a.Call, Replicas: some})
	}
}

// report passes the result of a lookup to its caller, which is the application or a local state
// machine. If an application has set First, the replicas are sorted by expected time to the first
// response.
func (l *Locator) report(e env.Env, a *lookup, status env.Status) {
	order := compareReplicas
	if a.First && a.For == env.Application {
		order = compareFirstResponse
		for _, r := range a.found {
			l.fillKnownRTT(e, r)
		}
	}
	slices.SortFunc(a.found, order)
	var replicas []env.Replica
	for i, r := range a.found {
		if i < a.Limit || a.All {
			replicas = append(replicas, r.Replica)
		}
	}
	ways, silent := a.traces(), env.Silent{}
	if status == env.Absent || status == env.Unknown {
		silent = l.unresponsiveServer(a)
	}
	if a.For == env.Application {
		o := &env.Outcome{Call: a.Call, Status: status, Replicas: replicas, Ways: ways, Silent: silent, Incomplete: l.isIncomplete(a)}
		if status == env.Busy {
			o.RetryAfter = l.Router.RetryAfter(e)
			o.Error = "too many concurrent lookups for this node's congestion window"
			if l.running() >= l.cfg.Asks {
				o.Error = fmt.Sprintf("this node has reached its limit of %d concurrent lookups", l.cfg.Asks)
			}
		}
		e.Deliver(o)
	} else {
		e.Post(&env.Located{Call: a.Call, Status: status, Replicas: replicas, Ways: ways, Silent: silent, Iterative: a.fallback != nil})
	}
}

// traces returns the route traces of the replies, if the caller has set Explain or Traced.
func (a *lookup) traces() (traces []env.Way) {
	if a.Explain || a.Traced {
		for _, at := range a.roots {
			traces = append(traces, at.trace)
		}
	}
	if a.Traced {
		traces = append(traces, a.otherTraces...)
	}
	return traces
}
