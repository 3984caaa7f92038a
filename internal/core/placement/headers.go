package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A server signs the header of a batch anew before it runs out. The objects are not sent again:
// only the header goes over each link over which pointers of the batch were sent. A node that
// misses it has another digest (docs/protocol.md §4.7).

// pendingHeader is a header that waits to be sent, if pointers under it are still on the branch
// then.
type pendingHeader struct {
	*pointers.Header
	branch *pointers.Branch
}

// Renew puts what this node serves of a batch under a new header. It reports whether any of it is
// stored here.
func (pl *Placer) Renew(e env.Env, signed *wire.SignedRecord, rec *wire.BatchRecord) bool {
	h := pl.ownServer(e).Header(rec)
	if h == nil {
		return false
	}
	pl.Store.RenewHeader(h, signed, rec, e.Now().Add(inSeconds(rec.LifeS)))
	pl.sendHeader(h, pl.cfg.Self)
	pl.flush(e)
	return true
}

// acceptHeader takes the header of d if it is newer than the known one of its batch. If it is
// older, the newer one goes back.
func (pl *Placer) acceptHeader(e env.Env, d pointers.Deposit, back *bundle) {
	h := d.Server.Header(d.Record)
	if h == nil || d.Server.ID == pl.cfg.Self {
		return
	}
	version := pointers.VersionOf(d.Record)
	switch {
	case h.Version.Above(version):
		if !slices.Contains(back.headers, h) {
			back.headers = append(back.headers, h)
		}
	case version.Above(h.Version) && d.LifeLeft > 0:
		pl.Store.RenewHeader(h, d.Signed, d.Record, e.Now().Add(d.LifeLeft))
		pl.sendHeader(h, d.From)
	}
}

// sendHeader sends a header once to each neighbor that has pointers under it from here, except
// one.
func (pl *Placer) sendHeader(h *pointers.Header, except idspace.ID) {
	for _, b := range oneBranchPerPeer(h.Server(), func(b *pointers.Branch) bool { return b.Peer != except && b.Has(h) }) {
		pl.enqueueHeader(h, b)
	}
}

func (pl *Placer) enqueueHeader(h *pointers.Header, b *pointers.Branch) {
	to := pl.holder(b.Peer)
	if !slices.Contains(to.headers, pendingHeader{h, b}) {
		to.headers = append(to.headers, pendingHeader{h, b})
	}
}
