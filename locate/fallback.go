package locate

import (
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A malicious node on the path to a root can drop a query or reply in place of the root. So an
// object lookup that has found no server falls back to an iterative lookup of all salted keys,
// which either finds a pointer or confirms that the object is absent.

// startOrContinueFallback advances the iterative fallback of a, starting it if necessary. It
// reports whether the fallback is still in progress.
func (l *Locator) startOrContinueFallback(e env.Env, a *lookup) bool {
	if a.Fresh || a.Deadline <= e.Now() {
		return false
	}
	if a.fallback == nil {
		if !l.mayIterate() {
			return false
		}
		l.startFallback(e, a)
	}
	a.fallback.advance(e)
	return a.phase != finished && !l.fallbackDone(a)
}

// startFallback creates the iterative lookup of a, with one key for each salt, in salt order.
func (l *Locator) startFallback(e env.Env, a *lookup) {
	a.fallback = l.newIterativeLookup(iterativeConfig{
		request: &a.LocateRequest,
		closest: defaultClosest,
		onResponse: func(e env.Env, c *contact, r *wire.Routed, m *wire.LocateReply) []idspace.ID {
			l.onFallbackResponse(e, a, c, r, m)
			return l.memberIDs(m.Nearest)
		},
		onProgress:  func(e env.Env) { l.onFallbackProgress(e, a) },
		paused:      func() bool { return a.phase != racing },
		parallelism: a.fallbackParallelism,
	})
	for salt := range a.roots {
		a.fallback.addKey(e, l.saltedKey(a.GUID, salt), salt)
	}
}

// fallbackParallelism returns the number of concurrent iterative queries per key. If the object is
// probably absent, all of the closest nodes must be queried anyway, so they are queried together.
func (a *lookup) fallbackParallelism() int {
	if a.likelyAbsent {
		return defaultClosest
	}
	return 1
}

// onEmptyRoot handles a root's reply that has no pointer. If the sender is plausibly the true root,
// the object is probably absent, and the fallback starts without waiting for the other roots.
func (l *Locator) onEmptyRoot(e env.Env, a *lookup, salt int) {
	if l.cfg.Trusting || a.phase != racing || len(a.found) > 0 {
		return
	}
	a.likelyAbsent = a.likelyAbsent || !l.Directory.Doubts(e, a.roots[salt].by, l.saltedKey(a.GUID, salt))
	switch {
	case a.fallback != nil:
		l.onFallbackProgress(e, a) // fallbackDone may have been waiting for this root
	case a.likelyAbsent && !a.Explain: // with Explain set, wait for all roots first
		l.startOrContinueFallback(e, a)
	}
}

// onFallbackResponse adds the replicas in the response of node c to the results of a.
func (l *Locator) onFallbackResponse(e env.Env, a *lookup, c *contact, r *wire.Routed, m *wire.LocateReply) {
	empty, _ := l.addReplicas(e, a, m, via(r), true)
	c.unsure = c.unsure || !empty // only an empty response is evidence of absence
	a.otherTraces = append(a.otherTraces, env.Way{Hops: r.Notes, Answered: e.Now()})
	if a.hasLiveServer() {
		l.streamReplicas(e, a)
		l.onServerFound(e, a)
	}
}

// onFallbackProgress advances the fallback of a. Once the fallback is done, the lookup ends if
// there is a quorum for "absent". Otherwise it waits for the roots that have not replied.
func (l *Locator) onFallbackProgress(e env.Env, a *lookup) {
	a.fallback.advance(e)
	if a.phase != racing || !l.fallbackDone(a) {
		return
	}
	if a.votes() >= l.cfg.absentQuorum() {
		l.conclude(e, a)
	} else {
		l.evaluate(e, a)
	}
}

// fallbackDone reports whether the fallback of a has queried enough nodes. Normally all keys must
// be done. The very last response often comes from a distant node that must be dialed, so it is not
// awaited if there is a quorum without it and the root of its key has reported no pointer.
func (l *Locator) fallbackDone(a *lookup) bool {
	open := 0
	for _, k := range a.fallback.keys {
		if k.done {
			continue
		}
		open++
		if open > 1 || !k.almostDone || !a.roots[k.salt].empty {
			return false
		}
	}
	return open == 0 || len(a.dead) == 0 && a.votes() >= l.cfg.absentQuorum()
}

// fallbackIsReliable reports whether a has a fallback whose votes replace those of the roots. Nodes
// of the first release return no other nodes, so an iterative lookup makes no progress where they
// are the majority.
func (a *lookup) fallbackIsReliable() bool {
	if a.fallback == nil {
		return false
	}
	current, legacy := 0, 0
	for _, k := range a.fallback.keys {
		for _, c := range k.contacts { // unordered: only counts
			switch {
			case c.responded && c.listsNodes:
				current++
			case c.responded:
				legacy++
			}
		}
	}
	return current > legacy
}

// fallbackVotes counts the keys whose closest nodes conclusively have no pointer. A key does not
// count if this node is its root and is unsure, for example after losing all its neighbors.
func (a *lookup) fallbackVotes() (n int) {
	for _, k := range a.fallback.keys {
		if root := a.roots[k.salt]; k.conclusive && !(root.isSelf && root.unsure) {
			n++
		}
	}
	return n
}

// corroboratedVotes counts the plausible roots that have no pointer and for whose key at least one
// other node has responded to the fallback. These votes hold even if many nodes were unresponsive.
func (l *Locator) corroboratedVotes(e env.Env, a *lookup) (n int) {
	if a.fallback == nil {
		return 0
	}
	for _, k := range a.fallback.keys {
		if root := a.roots[k.salt]; root.empty && k.remoteResponses() > 0 && !l.Directory.Doubts(e, root.by, k.key) {
			n++
		}
	}
	return n
}

// remoteResponses counts the nodes other than this one that have responded for k.
func (k *keyLookup) remoteResponses() (n int) {
	for _, c := range k.contacts { // unordered: only counts
		if c.responded {
			n++
		}
	}
	return n - 1
}
