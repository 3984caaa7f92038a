package publish

import (
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// OnSought publishes an object from before a restart whose turn has not come yet, because somebody
// looks for it here. It costs one signature and no requests: package placement passes the pointers
// on.
func (p *Publisher) OnSought(e env.Env, key pointers.Key) {
	o := p.Served.Find(key)
	if o == nil || o.Signed() || p.leaving != nil || p.left {
		return
	}
	pub := &publication{app: key.App, objects: []idspace.ID{key.GUID}, single: new(single)}
	p.begin(pub)
	p.Served.SignAlone(o).Sequence = pub.sequence
	p.signSingle(e, pub)
	_ = p.storeHere(e, pub) // it fails if this node has no lease: then nothing else helps either
}
