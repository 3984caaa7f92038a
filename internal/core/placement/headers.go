package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A server renews a batch by re-signing its header before the header expires. The objects are not
// resent: only the new header is forwarded to the holders of the batch's pointers. A holder that
// misses the new header finds out through a digest mismatch (docs/protocol.md §4.7).

// pendingHeader is a renewed batch header that is queued for a neighbor. It is skipped if, at send
// time, the neighbor should no longer hold any pointer of the batch.
type pendingHeader struct {
	*pointers.Header
	branch *pointers.Branch
}

// Renew replaces the header of one of this node's own batches and propagates the new one. It
// reports false if the store holds no pointer of the batch.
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

// acceptHeader compares the received batch header in d with the stored header of the same batch. A
// newer header is stored and forwarded. If the received header is older, the stored one is added to
// newer, which is later sent back to the sender.
func (pl *Placer) acceptHeader(e env.Env, d pointers.Deposit, newer *bundle) {
	h := d.Server.Header(d.Record)
	if h == nil || d.Server.ID == pl.cfg.Self {
		return
	}
	version := pointers.VersionOf(d.Record)
	switch {
	case h.Version.Above(version):
		if !slices.Contains(newer.headers, h) {
			newer.headers = append(newer.headers, h)
		}
	case version.Above(h.Version) && d.LifeLeft > 0:
		pl.Store.RenewHeader(h, d.Signed, d.Record, e.Now().Add(d.LifeLeft))
		pl.sendHeader(h, d.From)
	}
}

// sendHeader queues h once for each neighbor, other than except, that holds pointers of h's batch
// from this node.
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
