package locate

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/locate/vicinity"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// Package absence decides whether this node may say "absent". This file asks it, and passes the
// reason from a root to the requester. A fresh lookup makes such a claim too: that no withdrawal
// exists.

// doubts looks up the absence.Doubt that applies to a lookup or a reply.
type doubts struct {
	cfg     *Config
	absence *absence.Ledger
	store   *pointers.Store
	links   Links
	view    *vicinity.View
}

// ofRequester returns why this node may not say "absent", whatever the roots reply.
func (d doubts) ofRequester(e env.Env) absence.Doubt {
	return d.absence.Doubt(e.Now(), absence.Query{Requester: true})
}

// ofRoot returns why this node, as the root of key, may lack pointers to the object.
func (d doubts) ofRoot(e env.Env, object pointers.Key, key idspace.ID) absence.Doubt {
	return d.absence.Doubt(e.Now(), absence.Query{Key: key, InTransit: d.store.MayLack(object, e.Now())})
}

// ofProxy returns why this node may lack the pointers of a joining node for which it replies.
func (d doubts) ofProxy(e env.Env) absence.Doubt {
	return d.absence.Doubt(e.Now(), absence.Query{Proxy: true})
}

// ofNode returns the doubt that applies to all keys.
func (d doubts) ofNode(e env.Env) absence.Doubt {
	return d.absence.Doubt(e.Now(), absence.Query{})
}

// doubtIn returns the reason in a refusal. It may give none.
func doubtIn(refusal *wire.Routed) absence.Doubt {
	m, _ := wire.Unpack(refusal.Body, new(wire.LocateReply))
	return absence.Doubt(m.GetDoubt())
}

// mark marks a root's reply if the root may have missed withdrawals. In a partition, that
// concerns only the servers beyond it.
func (d doubts) mark(e env.Env, reply *wire.LocateReply) {
	doubt := d.ofNode(e)
	reply.Doubt = uint32(doubt)
	if !doubt.IsPartition() {
		return
	}
	for _, f := range reply.Replicas {
		if node, err := f.Server.Node(); err == nil && d.isBeyondPartition(node) {
			f.Doubted = true
		}
	}
}

// mustRepeat reports whether a fresh lookup has to treat a root's reply as a refusal, because the
// withdrawal of a server may be on its way to that root. root is the doubt in the reply.
func (d doubts) mustRepeat(e env.Env, a *lookup, root absence.Doubt) bool {
	return a.Fresh && !a.Prompt && (root.RootsAreMoving() || d.ofNode(e).RootsAreMoving())
}

// isBeyondPartition reports whether a server is known not to be on this node's side of a partition.
func (d doubts) isBeyondPartition(server *wire.NodeRecord) bool {
	if !d.view.KnowsAllMembers() {
		return false
	}
	id := d.cfg.Space.Truncate(server.ID())
	return id != d.cfg.Self && !slices.ContainsFunc(append(wire.IDs(server.Routers), id), func(id idspace.ID) bool {
		_, responds := d.links.Heard(id)
		return (responds || d.view.HasRelay(id)) && !d.absence.IsMissing(id) // A probe opens a link too.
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
