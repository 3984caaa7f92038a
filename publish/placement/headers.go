package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A server renews a batch by re-signing its header before the header expires. The objects are not
// resent: only the new header is forwarded to the holders of the batch's pointers. A holder that
// misses the new header finds out through a digest mismatch (docs/protocol/README.md §4.7).

// acceptHeader compares the received batch header in d with the stored header of the same batch. A
// newer header is stored and forwarded. If the received header is older, the stored one is added to
// newer, which is later sent back to the sender.
func (ds *deposits) acceptHeader(e env.Env, d pointers.Deposit, newer *bundle) {
	h := d.Server.Header(d.Record)
	if h == nil || d.Server.ID == ds.self {
		return
	}
	version := pointers.VersionOf(d.Record)
	switch {
	case h.Version.Above(version):
		if !slices.Contains(newer.headers, h) {
			newer.headers = append(newer.headers, h)
		}
	case version.Above(h.Version) && d.TTLLeft > 0:
		ds.store.Batches.RenewHeader(h, d.Signed, d.Record, e.Now().Add(d.TTLLeft))
		ds.outbox.sendHeader(h, d.From)
	}
}
