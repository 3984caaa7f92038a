package placement

import (
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// directReplicaSet lists the direct replicas for one key or key prefix.
//
// A node on the path to a root may drop pointers instead of forwarding them. A server therefore
// audits whether the nodes nearest to each of its keys hold its pointer, and stores the pointer
// directly at those that do not. These direct replicas need not be neighbors, so the server dials
// them whenever it has a message for them.
type directReplicaSet struct {
	nodes   []idspace.ID
	expires mono.Time // when the set is deleted, unless another audit renews it
}

const (
	// directReplicaTTL is how long a direct replica is kept after the last audit. It is longer than
	// the interval at which an object is republished and audited.
	directReplicaTTL = 40 * time.Minute
	// maxDirectReplicaSets limits the number of keys and key prefixes that have direct replicas.
	maxDirectReplicaSets = 1024
	// removalGrace is how long this node keeps dialing a former direct replica, to tell it to drop the
	// pointers.
	removalGrace = 2 * time.Minute
)

// OnSurveyed handles the result of a placement audit (env.Surveyed), which checks whether the right
// nodes hold the pointer of one of this node's objects. It sends the pointer directly to the nodes
// that lack it.
func (pl *Placer) OnSurveyed(e env.Env, m *env.Surveyed) {
	p := pl.Store.Lookup(pointers.Key{GUID: m.GUID, App: m.App}, pl.cfg.Self)
	if p == nil || p.State != pointers.Live {
		return
	}
	for salt, r := range m.Roots {
		// Skip keys that were not audited, or for which no node responded.
		if len(r.Have)+len(r.Lack) > 0 {
			digits := pl.cfg.Space.Digits()
			if m.Sample {
				digits = r.Digits
			}
			pl.onAudited(e, path{p, salt, len(m.Roots)}, digits, r)
		}
	}
	pl.flush(e)
}

// onAudited moves the pointers whose direct replicas the audit result r changes.
func (pl *Placer) onAudited(e env.Env, on path, digits int, r env.Surrounding) {
	if !pl.setDirectReplicas(e, on.key(pl.cfg.Space), digits, r) {
		return
	}
	switch {
	case digits < pl.cfg.Space.Digits():
		// The change affects all keys with this prefix, so recompute where every pointer belongs.
		pl.sweepAll(e)
	case pl.Store.Find(on.p.Key(), pl.cfg.Self) == on.p: // not the temporary pointer of a run
		pl.place(e, on)
	}
}

// setDirectReplicas updates the direct replicas for key from the audit result r.
// Existing replicas stay if they hold the pointer, and nodes that lack the pointer are added. The
// result applies to every key with the same prefix; digits is the length of that prefix.
func (pl *Placer) setDirectReplicas(e env.Env, key idspace.ID, digits int, r env.Surrounding) (changed bool) {
	before, known := pl.directReplicas.Get(key, digits)
	if !known && pl.directReplicas.Len() >= maxDirectReplicaSets {
		return false
	}
	nodes := slices.DeleteFunc(slices.Clone(before.nodes), func(id idspace.ID) bool { return !slices.Contains(r.Have, id) })
	nodes = append(nodes, r.Lack...)
	if len(nodes) == 0 {
		pl.directReplicas.Delete(key, digits)
	} else {
		pl.directReplicas.Set(key, digits, directReplicaSet{nodes, e.Now().Add(directReplicaTTL)})
	}
	for _, id := range nodes {
		pl.dialUntil[id] = e.Now().Add(directReplicaTTL)
	}
	for _, id := range before.nodes {
		if !slices.Contains(nodes, id) {
			pl.dialUntil[id] = e.Now().Add(removalGrace)
		}
	}
	return !slices.Equal(before.nodes, nodes)
}

// HasOutposts reports whether this node has direct replicas for key: nodes to
// which it sends its pointer directly because an audit found the pointer missing there.
func (pl *Placer) HasOutposts(key idspace.ID) bool {
	_, has := pl.directReplicas.Find(key)
	return has
}

// isDialed reports whether peer is a direct replica, or has been one recently.
func (pl *Placer) isDialed(peer idspace.ID) bool { return pl.dialUntil[peer] != 0 }

// withDialing wraps e so that Send dials direct replicas that are not connected.
func (pl *Placer) withDialing(e env.Env) env.Env {
	if len(pl.dialUntil) == 0 {
		return e
	}
	return dialer{e, pl}
}

type dialer struct {
	env.Env
	*Placer
}

// Send sends m, dialing first if the receiver is a direct replica without a link.
func (d dialer) Send(to idspace.ID, m wire.Message) {
	if d.dialUntil[to] > d.Now() && !d.Links.Linked(to) {
		d.SendDial(to, m, env.Required)
		return
	}
	d.Env.Send(to, m)
}

// expireDirectReplicas deletes the direct replicas that no audit has renewed within their TTL.
func (pl *Placer) expireDirectReplicas(now mono.Time) (changed bool) {
	before := pl.directReplicas.Len()
	pl.directReplicas.DeleteFunc(func(o directReplicaSet) bool { return o.expires <= now })
	maps.DeleteFunc(pl.dialUntil, func(_ idspace.ID, until mono.Time) bool { return until <= now })
	return pl.directReplicas.Len() != before
}
