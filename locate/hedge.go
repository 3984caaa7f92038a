package locate

import (
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Hedged lookups: parallel queries hide slow paths and malicious nodes. Where there are neither,
// they only cost CPU time, so a lookup first queries one root. It queries the others, and then
// proceeds as usual, unless that root promptly returns a convincing list of servers. A hedged
// lookup therefore never reports "absent" or "unknown" on the word of one root.

// maxHedgeRTT is the highest unloaded RTT to any neighbor at which lookups are hedged.
const maxHedgeRTT = 10 * time.Millisecond

// mayHedge reports whether a lookup may start with one root.
func (l *Locator) mayHedge(e env.Env, a *lookup) bool {
	needsAllServers := a.All && !a.Hedged
	filtersServers := a.Zone != "" || (len(a.Without) > 0 && !a.First)
	needsAllRoots := needsAllServers || filtersServers || a.Fresh || a.Explain
	// After a death or a merge, a new root may have the pointers of only some servers.
	unsettled := l.nodeDoubt(e) != absence.None || l.hasRecentDeath(e.Now())
	return l.cfg.Trusting && len(a.roots) > 1 && !needsAllRoots && !unsettled && a.Deadline.Sub(e.Now()) > l.cfg.Retry &&
		l.Vicinity != nil && l.Vicinity.AllWithin(maxHedgeRTT)
}

// queryOneRoot starts a hedged lookup. Unless this node is a root itself, the call number selects
// the root, which spreads the load of a popular object.
func (l *Locator) queryOneRoot(e env.Env, a *lookup) {
	a.hedging = true
	if salt := l.ownSalt(e, a); salt >= 0 {
		a.roots[salt] = rootState{rootQuery: rootQuery{tries: 1}, reply: somePointer, by: l.cfg.Self, isSelf: true, list: rootList{state: listComplete}}
		l.evaluate(e, a)
		return
	}
	salt := int(uint64(a.Call) % uint64(len(a.roots)))
	a.roots[salt].rootOnly = !a.First // a node on the path may know only some servers
	l.setTimer(e, timerHedge, a.Call, e.Now().Add(l.hedgeDelay()))
	l.queryRoot(e, a, salt)
}

// ownSalt returns a salt for which this node is the root, if the servers from the local store can
// stand for that root's reply. Otherwise it returns -1.
func (l *Locator) ownSalt(e env.Env, a *lookup) int {
	if l.Vicinity == nil || !a.hasLiveServer() {
		return -1
	}
	truncated := len(a.found) >= wire.MaxFound || (a.Paged && l.Store.Overflowed(a.key, e.Now()))
	if truncated {
		return -1
	}
	for salt := range a.roots {
		if key := l.saltedKey(a.GUID, salt); l.Vicinity.IsRoot(key) && l.rootDoubt(e, a.key, key) == absence.None {
			return salt
		}
	}
	return -1
}

// hedgeDelay returns how long to wait for the first root. Normally the others then have the second
// half of Config.Gather. The delay grows if all replies are slow, because more queries would only
// add to the load.
func (l *Locator) hedgeDelay() time.Duration {
	return max(l.cfg.Gather/2, min(3*l.replyTime, l.cfg.Retry/4))
}

// sampleReplyTime records that a root has just replied to a.
func (l *Locator) sampleReplyTime(e env.Env, a *lookup, remote bool) {
	took := min(e.Now().Sub(a.started), l.cfg.Retry/4)
	l.replyTime += (took - l.replyTime) / 16
	if remote {
		usual := cmp.Or(l.remoteReplyTime, took)
		l.remoteReplyTime = usual + (took-usual)/16
	}
}

// reviewHedging sends the deferred queries, unless the reply m makes them unnecessary.
func (l *Locator) reviewHedging(e env.Env, a *lookup, m *wire.LocateReply) {
	if a.hedging && l.listsAllFound(a, m) {
		l.stopTimer(e, timerHedge, a.Call)
	} else {
		l.stopHedging(e, a)
	}
}

// listsAllFound reports whether m, the reply to the only query of a hedged lookup, has a live
// server and omits none that the local store has, unless for lack of room. A lookup
// for all servers also needs a list that was not truncated.
func (l *Locator) listsAllFound(a *lookup, m *wire.LocateReply) bool {
	a.dropWithdrawn()
	listed := len(m.Replicas) - len(a.tombstones)
	truncated := a.All && len(m.Replicas) >= l.queryLimit(&a.LocateRequest)
	return a.hasLiveServer() && !truncated && listed >= min(len(a.found), l.queryLimit(&a.LocateRequest))
}

// stopHedging sends the queries that a hedged lookup has deferred, if any. The lookup may have
// finished when it returns.
func (l *Locator) stopHedging(e env.Env, a *lookup) {
	if !a.hedging || a.phase == finished {
		return
	}
	a.hedging = false
	l.stopTimer(e, timerHedge, a.Call)
	l.queryNear(e, a)
	for salt := range a.roots {
		if a.phase != finished && a.roots[salt].tries == 0 {
			l.queryRoot(e, a, salt)
		}
	}
}
