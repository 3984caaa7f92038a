package locate

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Package absence decides whether this node may say "absent". This file asks it, and passes the
// reason from a root to the requester. A fresh lookup makes such a claim too: that no withdrawal
// exists.

// rootDoubt returns why this node, as the root of key, may lack pointers to the object.
func (l *Locator) rootDoubt(e env.Env, object pointers.Key, key idspace.ID) absence.Doubt {
	return l.Absence.Doubt(e.Now(), absence.Query{Key: key, InTransit: l.Store.MayLack(object, e.Now())})
}

// nodeDoubt returns the doubt that applies to all keys.
func (l *Locator) nodeDoubt(e env.Env) absence.Doubt {
	return l.Absence.Doubt(e.Now(), absence.Query{})
}

// replyWithoutPointer replies as a root that has no pointer: with an empty list, which says
// "absent", or with its reason for not saying so.
func (l *Locator) replyWithoutPointer(e env.Env, r *wire.Routed, m *wire.Locate) {
	doubt := l.rootDoubt(e, pointers.Key{GUID: wire.ID(m.Guid), App: m.App}, wire.ID(r.Key))
	if doubt == absence.None {
		l.replyFromStore(e, r, m, nil, true)
		return
	}
	l.Router.Answer(e, r, wire.Pack(&wire.LocateReply{Doubt: uint32(doubt)}), wire.Refusal_REFUSAL_UNSURE)
}

// doubtIn returns the reason in a refusal. Older releases give none.
func doubtIn(refusal *wire.Routed) absence.Doubt {
	m, _ := wire.Unpack(refusal.Body, new(wire.LocateReply))
	return absence.Doubt(m.GetDoubt())
}

// addDoubt marks a root's reply if the root may have missed withdrawals. In a partition, that
// concerns only the servers beyond it.
func (l *Locator) addDoubt(e env.Env, reply *wire.LocateReply) {
	doubt := l.nodeDoubt(e)
	reply.Doubt = uint32(doubt)
	if !doubt.IsPartition() {
		return
	}
	for _, f := range reply.Replicas {
		if node, err := f.Server.Node(); err == nil && l.isBeyondPartition(node) {
			f.Doubted = true
		}
	}
}

// unvouchedIn returns the servers that addDoubt has marked.
func (l *Locator) unvouchedIn(m *wire.LocateReply) (servers []idspace.ID) {
	if !absence.Doubt(m.Doubt).IsPartition() {
		return nil
	}
	for _, f := range m.Replicas {
		if node, err := f.Server.Node(); err == nil && f.Doubted {
			servers = append(servers, l.cfg.Space.Truncate(node.ID()))
		}
	}
	return servers
}

// mustRepeat reports whether a fresh lookup has to treat a root's reply as a refusal, because the
// withdrawal of a server may be on its way to that root.
func (l *Locator) mustRepeat(e env.Env, a *lookup, m *wire.LocateReply) bool {
	return a.Fresh && !a.Prompt && (absence.Doubt(m.Doubt).RootsAreMoving() || l.nodeDoubt(e).RootsAreMoving())
}

// isBeyondPartition reports whether a server is known not to be on this node's side of a partition.
func (l *Locator) isBeyondPartition(server *wire.NodeRecord) bool {
	if !l.View.KnowsAllMembers() {
		return false
	}
	id := l.cfg.Space.Truncate(server.ID())
	return id != l.cfg.Self && !slices.ContainsFunc(append(wire.IDs(server.Routers), id), func(id idspace.ID) bool {
		_, responds := l.Links.Heard(id)
		return (responds || l.View.HasRelay(id)) && !l.Absence.IsMissing(id) // A probe opens a link too.
	})
}

// explainUnknown says why a lookup has no definite result, and whether that reason will last.
func (s situation) explainUnknown() (why string, lasting bool) {
	root := absence.None
	for _, at := range s.roots {
		root = cmp.Or(root, at.doubt)
	}
	return absence.Explain(s.doubt, root), !s.expired && !s.awaitsRestart() && cmp.Or(s.doubt, root).Lasts()
}
