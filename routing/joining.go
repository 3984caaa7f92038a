package routing

import (
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// joining is the part that handles other nodes' requests before this node is a member
// (docs/design/membership.md#insertion). In the first phase, the router forwards the requests to
// members, called proxies. In the second phase, it queues the requests until this node is a member,
// so that a key never has two roots at the same time.
type joining struct {
	hopSelector
	cfg *Config

	// proxies are the members that reply in place of this node, best first. The last one is the seed
	// (the bootstrap peer).
	proxies []idspace.ID
	// proxied holds the calls that were forwarded to a proxy and have no reply yet. The value is the
	// time at which this node stops waiting for the reply.
	proxied map[uint64]mono.Time
	holding bool // second phase: incoming requests are queued in held
	held    []heldRequest
}

// heldRequest is a request queued until this node is a member, with its arrival time.
type heldRequest struct {
	inbound
	since mono.Time
}

// Defer makes this node, while it is joining, forward other nodes' requests to a member (a proxy).
// The router uses the first node in the list that has ever responded to this node. The list must
// end with the seed (the bootstrap peer), which is known to have responded.
func (r *Router) Defer(e env.Env, to ...idspace.ID) {
	r.joining.setProxies(to)
	r.release(e)
}

// Hold makes this joining node queue other nodes' requests until it is a member, instead of
// forwarding them to a proxy. The router posts env.Drained once all requests forwarded earlier have
// been answered or have timed out.
func (r *Router) Hold(e env.Env) {
	r.joining.startHolding(e)
}

// OnActivated is called when this node becomes a member and may reply as root. It routes the
// requests that were queued during the join.
func (r *Router) OnActivated(e env.Env) {
	r.joining.untrackAll(e)
	r.release(e)
}

// release routes the requests that were queued during the join. It filters duplicates again,
// because copies of one request may have arrived over different paths.
func (r *Router) release(e env.Env) {
	for _, h := range r.joining.stopHolding() {
		r.charges.add(h.from, -1)
		if !r.handleDuplicate(e, h.msg) {
			r.decide(e, h.aged(e.Now()))
		}
	}
}

func (j *joining) setProxies(to []idspace.ID) { j.proxies = to }

func (j *joining) startHolding(e env.Env) {
	j.holding = true
	j.checkDrained(e)
}

// hold queues request v until stopHolding is called.
func (j *joining) hold(v inbound, now mono.Time) { j.held = append(j.held, heldRequest{v, now}) }

// stopHolding returns the queued requests, oldest first, and empties the queue.
func (j *joining) stopHolding() []heldRequest {
	held := j.held
	j.holding = false
	j.held = nil
	return held
}

// checkDrained posts env.Drained in the second phase, once no proxied request awaits its reply.
func (j *joining) checkDrained(e env.Env) {
	maps.DeleteFunc(j.proxied, func(_ uint64, until mono.Time) bool { return until <= e.Now() })
	if !j.holding {
		return
	}
	if len(j.proxied) == 0 {
		e.Post(&env.Drained{})
	} else {
		first := slices.Min(slices.Collect(maps.Values(j.proxied)))
		e.SetTimer(env.TimerKey{Machine: env.Routing, What: timerProxied}, first.Sub(e.Now()))
	}
}

// aged returns a copy of the request whose timeouts are reduced by the time it spent in the queue.
func (h heldRequest) aged(now mono.Time) inbound {
	v := h.inbound
	v.msg = v.msg.Copy()
	left := func(ms uint32) uint32 { return millisecondsTo(h.since.Add(time.Duration(ms)*time.Millisecond), now) }
	v.msg.DeadlineMs = left(v.msg.DeadlineMs)
	if v.msg.AwaitedMs > 0 {
		v.msg.AwaitedMs = left(v.msg.AwaitedMs)
	}
	return v
}

// isProxied reports whether call was forwarded to a proxy and still awaits its reply.
func (j *joining) isProxied(call uint64) bool {
	_, ok := j.proxied[call]
	return ok
}

// trackProxied records that m is being forwarded to a proxy. A self-probe is not awaited: it
// changes nothing at a root, and gets no reply if it returns to its sender.
func (j *joining) trackProxied(e env.Env, m *wire.Routed) {
	if m.BodyKind != wire.BodyKind_BODY_SELF_PROBE && len(j.proxied) < j.cfg.Pending {
		j.proxied[m.Call] = min(j.cfg.deadline(e, m), e.Now().Add(passTimeout))
	}
}

// untrackProxied records that the reply m has arrived, if this node forwarded the request to a
// proxy.
func (j *joining) untrackProxied(e env.Env, m *wire.Routed) {
	if j.isProxied(m.Call) {
		delete(j.proxied, m.Call)
		j.checkDrained(e)
	}
}

// untrackAll stops waiting for the replies to proxied requests.
func (j *joining) untrackAll(e env.Env) {
	clear(j.proxied)
	e.StopTimer(env.TimerKey{Machine: env.Routing, What: timerProxied})
}

// shouldHold reports whether to queue request v until this node is a member. A request that other
// joining nodes have already forwarded (they are listed in Excluded) is not queued, because those
// nodes wait only a limited time for the reply. It is queued anyway if Excluded is full.
func (j *joining) shouldHold(v inbound) bool {
	if !j.holding || v.from == j.tables.Self || j.isProxied(v.msg.Call) {
		return false
	}
	excluded := len(v.msg.Excluded) / idspace.Size
	return excluded == 0 || excluded == wire.MaxExclude
}

// shouldProxy reports whether this node is still joining and must forward another node's request m
// instead of serving it. Without such forwarding, two nodes that join concurrently would wait for
// each other.
func (j *joining) shouldProxy(m *wire.Routed, from idspace.ID) bool {
	return !j.tables.Phase.Joined() && from != j.tables.Self && len(j.proxies) > 0 && m.Within() == 0 &&
		!hasID(m.Excluded, j.tables.Self)
}

// viaProxy returns the outgoing request and the next hop for a request that this joining node
// forwards. If the neighbor map has a node closer to the target, that node is the next hop.
// Otherwise this node is the future root (soon is true), and the request goes to a proxy with this
// node excluded from routing. If m.Excluded is full, the hop is RULE_ROOT and the caller must
// refuse m.
func (j *joining) viaProxy(m *wire.Routed) (out *wire.Routed, hop surrogate.Hop, soon bool) {
	hop = j.nextHop(m, nil)
	switch {
	case ByWayOfMembers(m):
		return m, j.proxy(m, nil), true
	case !isRoot(hop):
		return m, hop, false
	case len(m.Excluded) == wire.MaxExclude*idspace.Size:
		return m, hop, true
	}
	out = excluding(m, j.tables.Self)
	if wait := uint32(passTimeout / time.Millisecond); m.BodyKind != wire.BodyKind_BODY_JOIN && (m.AwaitedMs == 0 || m.AwaitedMs > wait) {
		out.AwaitedMs = wait
	}
	return out, j.proxy(out, nil), true
}

// proxyWaitExpired reports whether the joining nodes that forwarded m may have stopped waiting for
// the reply. Such a node may have become a member since, and may now be the root of m. The margin
// of 100 ms covers unmeasured delays.
func proxyWaitExpired(m *wire.Routed) bool { return m.AwaitedMs > 0 && m.AwaitedMs < 100 }

// ByWayOfMembers reports whether m is a join request that has passed through so many other joining
// nodes that m.Excluded is full. Such a request no longer needs to reach its root: the next member
// that receives it inserts the new node.
func ByWayOfMembers(m *wire.Routed) bool {
	return m.BodyKind == wire.BodyKind_BODY_JOIN && len(m.Excluded) == wire.MaxExclude*idspace.Size
}

// proxy returns the hop to a member that replies in place of this joining node. It prefers the
// members passed to Defer, and falls back to the nodes that would be the key's root without this
// node. If no member is usable, the hop is RULE_ROOT and the caller must refuse m.
func (j *joining) proxy(m *wire.Routed, tried []idspace.ID) surrogate.Hop {
	excluded := wire.IDs(m.Excluded)
	successors := j.tables.Heirs(wire.ID(m.Key), wire.MaxExclude+1)
	for i, id := range append(slices.Clone(j.proxies), successors...) {
		_, measured := j.links.RTT(id)
		seed := i == len(j.proxies)-1 // the seed has responded, even if it is not a neighbor
		if (measured || seed) && !j.links.Suspect(id) && !slices.Contains(excluded, id) && !slices.Contains(tried, id) {
			return surrogate.Hop{To: id}
		}
	}
	return surrogate.Hop{To: j.tables.Self, Rule: wire.Rule_RULE_ROOT}
}
