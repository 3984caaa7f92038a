package publish

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// OnSought is called when this node sees a lookup for key. If the object was published before a
// restart and has not been republished yet, OnSought republishes it now. This costs one signature
// and no requests, because package placement forwards the pointers.
func (p *Publisher) OnSought(e env.Env, key pointers.Key) {
	o := p.Served.Find(key)
	if o == nil || o.Signed() || p.departure.isLeavingOrGone() {
		return
	}
	pub := &publication{app: key.App, objects: []idspace.ID{key.GUID}, single: new(single)}
	p.publications.begin(pub)
	p.Served.SignAlone(o).Sequence = pub.sequence
	p.signer.signSingle(e, pub)
	_ = p.requests.storeLocally(e, pub) // fails only if this node has no lease, and so cannot publish at all
}
