package placement

import (
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// directReplicas holds the nodes at which audits have found this node's pointers missing.
//
// Invariant: there are at most maxDirectReplicaSets sets, and each expires unless an audit renews
// it.
type directReplicas struct {
	links *links.Table

	sets      *idspace.Regions[directReplicaSet] // by salted key or key prefix
	dialUntil map[idspace.ID]mono.Time           // until when each direct replica may be dialed
}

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

// update updates the direct replicas for key from the audit result r.
// Existing replicas stay if they hold the pointer, and nodes that lack the pointer are added. The
// result applies to every key with the same prefix; digits is the length of that prefix.
func (dr *directReplicas) update(e env.Env, key idspace.ID, digits int, r env.Surrounding) (changed bool) {
	before, known := dr.sets.Get(key, digits)
	if !known && dr.sets.Len() >= maxDirectReplicaSets {
		return false
	}
	nodes := slices.DeleteFunc(slices.Clone(before.nodes), func(id idspace.ID) bool { return !slices.Contains(r.Have, id) })
	nodes = append(nodes, r.Lack...)
	if len(nodes) == 0 {
		dr.sets.Delete(key, digits)
	} else {
		dr.sets.Set(key, digits, directReplicaSet{nodes, e.Now().Add(directReplicaTTL)})
	}
	for _, id := range nodes {
		dr.dialUntil[id] = e.Now().Add(directReplicaTTL)
	}
	for _, id := range before.nodes {
		if !slices.Contains(nodes, id) {
			dr.dialUntil[id] = e.Now().Add(removalGrace)
		}
	}
	return !slices.Equal(before.nodes, nodes)
}

// isDialed reports whether peer is a direct replica, or has been one recently.
func (dr *directReplicas) isDialed(peer idspace.ID) bool { return dr.dialUntil[peer] != 0 }

// withDialing wraps e so that Send dials direct replicas that are not connected.
func (dr *directReplicas) withDialing(e env.Env) env.Env {
	if len(dr.dialUntil) == 0 {
		return e
	}
	return dialer{e, dr}
}

type dialer struct {
	env.Env
	replicas *directReplicas
}

// Send sends m, dialing first if the receiver is a direct replica without a link.
func (d dialer) Send(to idspace.ID, m wire.Message) {
	if d.replicas.dialUntil[to] > d.Now() && !d.replicas.links.Linked(to) {
		d.SendDial(to, m, env.Required)
		return
	}
	d.Env.Send(to, m)
}

// expire deletes the direct replicas that no audit has renewed within their TTL.
func (dr *directReplicas) expire(now mono.Time) (changed bool) {
	before := dr.sets.Len()
	dr.sets.DeleteFunc(func(o directReplicaSet) bool { return o.expires <= now })
	maps.DeleteFunc(dr.dialUntil, func(_ idspace.ID, until mono.Time) bool { return until <= now })
	return dr.sets.Len() != before
}
