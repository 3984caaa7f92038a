package locate

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// This file is the object location of the Tapestry paper (JSAC §III-B):
//
//	requester ──► hop ──► hop with a pointer ┄┄► root of a salted key
//	    ▲                  │                      │
//	    ├──── servers ─────┘                      │
//	    └──── servers, or "no pointer" ───────────┘
//
//  1. The requester routes a query toward each salted root of the object (race).
//  2. The first node on a path that has a pointer ends the route (OnHop).
//  3. That node replies with the servers, sorted by latency (nearest).
//  4. A root without a pointer replies with an empty list (OnHop).
//  5. The requester returns the nearest servers, or "absent" if a quorum of the roots has no
//     pointer (OnReply, evaluate, results).
//
// In the paper, the node with the pointer forwards a message to the nearest server. Here it returns
// the servers, and internal/core/messages sends the message.
//
// Lines marked "Addition" are not in the paper, and can be skipped on a first reading.

// OnLocate starts a lookup of an object's servers. This node is the first on every path, so it
// checks its own pointers before it queries the roots.
func (l *Locator) OnLocate(e env.Env, m *env.LocateRequest) {
	a := l.startLookup(e, m)
	if a == nil {
		return
	}
	if deferred := l.followPlan(e, a); !deferred { // Addition: one node may suffice (plan.go).
		l.race(e, a)
	}
}

// race queries the roots of all salted keys at once.
func (l *Locator) race(e env.Env, a *lookup) {
	for salt := range a.roots {
		if a.phase != finished && a.roots[salt].tries == 0 { // A reply may come synchronously.
			l.queryRoot(e, a, salt)
		}
	}
	l.scheduleFallback(e, a) // Addition: fallback.go.
}

// queryRoot routes a query toward the root of one salted key.
func (l *Locator) queryRoot(e env.Env, a *lookup, salt int) {
	call, m := l.openRootQuery(e, a, salt)
	l.sendToRoot(e, a, salt, l.newQuery(e, &a.LocateRequest, call, l.saltedKey(a.GUID, salt), m))
}

// saltedKey returns the key of the object's root for the given salt.
func (l *Locator) saltedKey(guid idspace.ID, salt int) idspace.ID {
	return l.cfg.Space.Salted(guid, salt, l.cfg.Roots)
}

// OnHop replies to a lookup request if this node has pointers to the object or is the root.
// Otherwise the request is forwarded.
func (l *Locator) OnHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	m, ok := l.unpackRequest(e, r, at.From)
	if !ok {
		return routing.Consumed
	}
	if m.Fresh && !at.Root { // Addition: the requester wants the root's own reply.
		return routing.Continue
	}
	key := pointers.Key{GUID: wire.ID(m.Guid), App: m.App}
	l.Placement.Sought(e, key) // Addition: see Placement.
	live := l.nearest(e, key, requesterOf(r, m), int(min(max(m.Limit, 1), wire.MaxFound)))
	if at.Note != nil {
		at.Note.Pointers = uint32(len(live))
	}
	if (m.Here || m.Salts != 0) && at.From != l.cfg.Self { // Addition: plan.go, iterative.go.
		l.replyToDirectQuery(e, r, m, live)
		return routing.Consumed
	}

	switch {
	case !at.Root && noLiveServer(live): // No pointer: on toward the root.
		return routing.Continue
	case !at.Root && l.isOwnQuery(r, at.From): // OnLocate has checked these pointers.
		return routing.Continue
	case len(live) > 0: // A pointer: the route ends here.
		if at.Note != nil {
			at.Note.Rule = wire.Rule_RULE_POINTER
		}
		l.replyFromStore(e, r, m, live, at.Root)
	default: // The root has no pointer: its empty list says "absent", unless it has a doubt.
		l.replyWithoutPointer(e, r, m)
	}
	return routing.Consumed
}

// nearest returns up to limit live pointers for key from the local store, nearest server first. The
// paper sorts by the latency from this node; here it is the estimated RTT from the requester
// (distance.go).
func (l *Locator) nearest(e env.Env, key pointers.Key, by requester, limit int) []offer {
	var offers []offer
	for _, p := range l.Store.Live(key, e.Now(), l.Store.Len()) {
		if match, ok := by.zone.match(p.Server.Zone()); ok { // Addition: zone.go.
			c := l.serverCoord(p)
			offers = append(offers, offer{p, c, l.estimateRTT(p, c, by), match})
		}
	}
	slices.SortFunc(offers, func(a, b offer) int {
		return cmp.Or(
			cmp.Compare(deadRank(a), deadRank(b)), // Addition: servers reported dead come last.
			cmp.Compare(b.match, a.match),         // Addition: the requested zone comes first.
			cmp.Compare(a.rtt, b.rtt),
			idspace.Compare(a.Server.ID, b.Server.ID),
		)
	})
	return by.take(e, offers, limit)
}

// OnReply handles the reply to a lookup query. The reply is a list of replicas, an empty list
// (which counts toward declaring the object absent), or a refusal.
func (l *Locator) OnReply(e env.Env, r *wire.Routed) {
	q, ok := l.queries[env.Call(r.Call)]
	if !ok || q.near { // Addition: the query was not for a root.
		l.onOtherReply(e, r)
		return
	}
	switch m, ok := unpackReply(e, r, q.known); {
	case !ok:
		l.onRefusal(e, q, r)
	case l.mustRepeat(e, q.lookup, m): // Addition: doubt.go.
		l.onUnsure(e, q, r, absence.Doubt(m.Doubt))
	default:
		l.onRootReply(e, q, r, m)
	}
}

// onRootReply handles the reply from the path to a root. It collects the servers, or counts the
// root's vote for "absent".
func (l *Locator) onRootReply(e env.Env, q query, r *wire.Routed, m *wire.LocateReply) {
	a, at := q.lookup, &q.lookup.roots[q.salt]
	empty, askRoot := l.addReplicas(e, a, m, via(r), a.Fresh || at.rootOnly)
	l.closeCalls(e, at)
	if at.list.state == listRequested { // Addition: pages.go.
		empty = empty && a.isWholeList(at.list, m)
	} else {
		l.sampleReplyTime(e, a, via(r) != nil)
	}
	if askRoot { // Addition: the caller excludes all servers that the hop knows.
		at.rootOnly, at.tries = true, 0
		l.queryRoot(e, a, q.salt)
		return
	}

	at.reply = somePointer
	if empty {
		at.reply = noPointer
	}
	l.recordReply(e, q, r, m)
	l.onReplicas(e, a)
	l.afterRootReply(e, a, q.salt, m) // Addition: plan.go, fallback.go, pages.go.
	l.evaluate(e, a)
}

// evaluate continues a lookup after news from a root. decide.go chooses the next step: to wait, to
// measure the servers, or to answer found, absent or unknown.
func (l *Locator) evaluate(e env.Env, a *lookup) {
	if a.phase == measuring || a.phase == finished {
		return
	}
	if l.awaitsSite(a) { // Addition: local.go.
		return
	}
	a.dropWithdrawn()
	l.take(e, a, l.situation(e, a).afterReply())
}

// results returns the servers that a lookup has found, nearest first.
func (l *Locator) results(e env.Env, a *lookup) (replicas []env.Replica) {
	order := compareReplicas
	if a.First && a.For == env.Application { // Addition: the time to connect counts too.
		order = compareFirstResponse
		for _, r := range a.found {
			l.fillKnownRTT(e, r)
		}
	}
	slices.SortFunc(a.found, order)
	for i, r := range a.found {
		if i < a.Limit || a.All {
			r.Doubtful = r.reportedDead || r.unreachable
			replicas = append(replicas, r.Replica)
		}
	}
	return replicas
}
