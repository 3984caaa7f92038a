package locate

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/routing"
)

// lookup is a running search for an object's servers. This file carries out the steps that
// decide.go chooses.
type lookup struct {
	env.LocateRequest
	evidence
	key     pointers.Key
	started mono.Time
	phase   phase

	onlyRoots   bool // see plan
	site        siteState
	near        []env.Call       // queries sent to nodes other than the roots
	asked       []idspace.ID     // those nodes
	probed      []idspace.ID     // the servers whose RTT probes were started
	probesEnd   mono.Time        // when the lookup stops waiting for them
	pagingAt    mono.Time        // when paging begins at the latest; see requestPages
	fallback    *iterativeLookup // nil unless the lookup has fallen back to an iterative one
	otherTraces []env.Way        // route traces of replies from nodes other than roots
}

func (a *lookup) zone() zone { return zone{a.Zone, a.Local} }

type phase uint8

const (
	racing    phase = iota // no server found yet
	gathering              // a server was found; waiting briefly for nearer ones
	measuring
	finished
)

// rootQuery is the progress of the queries to one root.
type rootQuery struct {
	calls     []env.Call // the last Config.Tries queries; late replies to them are accepted
	tries     int
	linked    idspace.ID // the presumed root, if it is a neighbor
	rootOnly  bool       // ask the root itself, because earlier hops know only some servers
	congested bool       // the last query was refused locally because of congestion
	trace     env.Way
}

// situation returns the input of the decisions about a.
func (l *Locator) situation(e env.Env, a *lookup) situation {
	s := situation{
		cfg: &l.cfg, request: &a.LocateRequest, evidence: &a.evidence, phase: a.phase,
		doubt: l.Absence.Doubt(e.Now(), absence.Query{Requester: true}), recentDeath: l.hasRecentDeath(e.Now()),
		overdue: e.Now().Sub(a.started) >= l.cfg.Retry, expired: e.Now() >= a.Deadline,
	}
	if a.fallbackIsReliable() {
		s.fallback = fallbackResult{reliable: true, votes: a.fallbackVotes()}
	}
	if s.votes() < l.cfg.absentQuorum() { // Otherwise it is not worth its cost.
		s.fallback.corroborated = l.corroboratedVotes(e, a)
	}
	return s
}

// take carries out a step.
func (l *Locator) take(e env.Env, a *lookup, next step) {
	switch next {
	case wait:
	case waitBriefly:
		a.lastRoots = waitingForLast
		l.setTimer(e, timerLastRoots, a.Call, l.lastRootsDeadline(e, a))
	case askOtherRoots:
		a.forgetOwnReplies(l.cfg.Self)
		l.endDeferral(e, a)
		l.evaluate(e, a) // This node may be the root of all salts.
	case askClosestNodes:
		l.startOrContinueFallback(e, a)
	case measure:
		l.measure(e, a)
	case conclude:
		l.conclude(e, a)
	case answerFound:
		l.end(e, a, env.OK)
	case answerAbsent:
		l.end(e, a, env.Absent)
	case answerUnknown:
		l.end(e, a, env.Unknown)
	}
}

// forgetOwnReplies lets the race include the salts for which the local store has replied, because
// none of its servers is of use.
func (a *lookup) forgetOwnReplies(self idspace.ID) {
	for salt, at := range a.roots {
		if at.by == self && !at.isSelf {
			a.roots[salt] = rootState{}
		}
	}
}

// lastRootsDeadline returns the time until which a lookup that has just reached a quorum waits for
// the other roots: twice as long as the quorum has taken, or as other nodes usually take to reply.
func (l *Locator) lastRootsDeadline(e env.Env, a *lookup) mono.Time {
	usual := cmp.Or(l.remoteReplyTime, l.cfg.Retry/4)
	return a.started.Add(2 * max(e.Now().Sub(a.started), usual))
}

// OnTimer handles the expiry of one of the Locator's timers.
func (l *Locator) OnTimer(e env.Env, k env.TimerKey) {
	call := env.Call(k.N)
	switch k.What {
	case timerRetry:
		l.onRetry(e, call)
		return
	case timerPostponed:
		for _, r := range l.witness.takePostponed() {
			l.OnHop(e, r, routing.At{Root: true})
		}
		return
	case timerStep:
		if q, ok := l.iterativeQueries[call]; ok {
			q.onTimer(e, call)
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
	case timerDeadline, timerProbe:
		l.conclude(e, a)
	case timerReplies:
		l.take(e, a, l.situation(e, a).afterTimeout(e.Congested()))
	case timerLastRoots:
		a.lastRoots = waitedForLast
		l.evaluate(e, a)
	case timerDeferral:
		l.endDeferral(e, a)
	case timerSite:
		l.onSiteDone(e, a)
		l.evaluate(e, a)
	case timerPage:
		l.requestPages(e, a)
	default:
		panic(fmt.Sprintf("locate: unknown timer %d", k.What))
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
			l.setTimer(e, timerReplies, a.Call, e.Now().Add(l.cfg.Gather))
		}
	}
}

// conclude discards the servers that may not be returned. It then ends the lookup, or resumes the
// search if none is left.
func (l *Locator) conclude(e env.Env, a *lookup) {
	l.cancelProbes(a)
	a.dropWithdrawn()
	hadPointer, before := len(a.found) > 0, l.situation(e, a)
	a.found = slices.DeleteFunc(a.found, func(r *replica) bool {
		if r.dead {
			a.dead = append(a.dead, r.Server)
		}
		return r.dead || !before.isConfirmed(r) || (a.Fresh && before.doubt.IsPartition() && l.isBeyondPartition(r.node))
	})
	if len(a.found) == 0 {
		a.phase = racing
		l.stopTimer(e, timerReplies, a.Call)
		l.stopTimer(e, timerProbe, a.Call)
	}
	next := l.situation(e, a).conclusion(hadPointer)
	if next == askClosestNodes {
		if l.startOrContinueFallback(e, a) || a.phase == finished {
			return
		}
		next = l.situation(e, a).withoutServer(hadPointer)
	}
	l.take(e, a, next)
}

// dropWithdrawn removes the replicas that their servers have withdrawn: those for which the lookup
// has seen a tombstone with the same or a higher sequence number.
func (a *lookup) dropWithdrawn() {
	a.found = slices.DeleteFunc(a.found, func(r *replica) bool {
		at, withdrawn := a.tombstones[r.Server]
		return withdrawn && !r.sequence.Above(at)
	})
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
	for _, what := range [...]uint8{timerDeadline, timerReplies, timerProbe, timerDeferral, timerPage, timerSite, timerLastRoots} {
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
