package locate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// minHolders is the number of nodes closest to a key that must hold a server's pointer for an audit
// to pass. Normally three nodes hold it: the root and the root's two successors.
const minHolders = 2

// audit checks that this node's own pointer to an object is really stored. It runs an iterative
// lookup that asks the nodes closest to the object's keys whether they hold the pointer. Package
// publish requests these placement audits, both for single objects and for samples of a batch.
type audit struct {
	owner   *iterations
	request env.Audit
	call    env.Call
	lookup  *iterativeLookup // nil if the audit was skipped
}

// startAudit starts the placement audit that m requests: a check that the nodes closest to the
// object's keys hold this node's pointer. Only the keys for m.Salts are checked. The result is
// posted as env.Audited, and is empty if too many iterative lookups are running.
func (its *iterations) startAudit(e env.Env, m *env.Audit) {
	a := &audit{owner: its, request: *m}
	request := its.startTask(e, a.finish)
	request.GUID, request.App, request.Limit = m.GUID, m.App, wire.MaxFound
	a.call = request.Call
	if !its.mayStart() {
		a.finish(e)
		return
	}

	a.lookup = its.start(iterativeConfig{
		request: request, closest: defaultClosest, enoughMatches: minHolders, salted: true,
		onResponse: a.onResponse, onProgress: a.advance,
	})
	for salt := range its.cfg.Roots {
		if slices.Contains(m.Salts, salt) {
			k := a.lookup.addKey(e, its.cfg.saltedKey(m.GUID, salt), salt)
			k.contacts[its.cfg.Self].match = true // this node holds its own pointer
		}
	}
	a.advance(e)
}

// onResponse records whether node c holds this node's pointer. A reply with the maximum number of
// replicas counts as yes, because the pointer may just not have fit in the reply.
func (a *audit) onResponse(_ env.Env, c *contact, _ *wire.Routed, m *wire.LocateReply) []idspace.ID {
	c.match = len(m.Replicas) == wire.MaxFound || slices.ContainsFunc(m.Replicas, a.isOwnPointer)
	return memberIDs(a.owner.cfg, m.Nearest)
}

// isOwnPointer reports whether f is this node's live pointer to the audited object.
func (a *audit) isOwnPointer(f *wire.FoundReplica) bool {
	d, err := decode(a.owner.cfg, pointers.Key{GUID: a.request.GUID, App: a.request.App}, f)
	return err == nil && !d.withdrawn && d.server == a.owner.cfg.Self
}

// advance sends the next queries, and finishes the audit when all keys are done.
func (a *audit) advance(e env.Env) {
	a.lookup.advance(e)
	if a.lookup.running() && allDone(a.lookup.keys) {
		a.finish(e)
	}
}

// finish ends the audit and posts the results gathered so far.
func (a *audit) finish(e env.Env) {
	m := &env.Audited{Audit: a.request, Roots: make([]env.Surrounding, a.owner.cfg.Roots)}
	a.owner.endTask(e, a.call)
	if a.lookup != nil {
		for salt := range m.Roots {
			m.Roots[salt].Digits = a.owner.cfg.Space.Digits()
		}
		for _, k := range a.lookup.keys {
			a.summarize(k, &m.Roots[k.salt])
		}
		a.lookup.close(e)
	}
	e.Post(m)
}

// summarize stores the audit result for one key in r. r.Have lists the queried nodes that hold the
// pointer. If there are fewer than minHolders, r.Lack lists the closest nodes without it. The
// result also applies to other keys that share the first r.Digits digits with this key.
func (a *audit) summarize(k *keyLookup, r *env.Surrounding) {
	rank := 0
	for _, id := range k.candidates {
		c := k.contacts[id]
		if !a.lookup.unresponsive[id] && (c == nil || !c.outside) {
			rank++
			if rank == defaultClosest { // no farther node shares a longer prefix with the key
				r.Digits = min(r.Digits, a.owner.cfg.Space.CommonPrefix(id, k.key)+1)
			}
		}
		if c == nil || !c.responded {
			continue
		}
		if c.match {
			r.Have = append(r.Have, id)
		} else if len(r.Lack) < defaultClosest {
			r.Lack = append(r.Lack, id)
		}
	}
	if len(r.Have) >= minHolders {
		r.Lack = nil
	}
}
