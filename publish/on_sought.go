package publish

import (
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// OnSought handles a lookup, seen at this node, for an object that was published before a restart
// and has not been republished yet. It republishes the object early. This costs one signature and
// no requests, because package placement forwards the pointers.
func (p *Publisher) OnSought(e env.Env, key pointers.Key) {
	o := p.Served.Find(key)
	if o == nil || o.Signed() || p.leaving != nil || p.left {
		return
	}
	pub := &publication{app: key.App, objects: []idspace.ID{key.GUID}, single: new(single)}
	p.begin(pub)
	p.Served.SignAlone(o).Sequence = pub.sequence
	p.signSingle(e, pub)
	_ = p.storeLocally(e, pub) // fails only without a lease, when nothing can be published anyway
}
