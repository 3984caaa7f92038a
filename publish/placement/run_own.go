package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// serve offers an own run to this node, which is the first on every path.
func (rn *runs) serve(e env.Env, seg *pointers.Segment, signed *wire.SignedRecord, rec *wire.BatchRecord) {
	rn.mover.beforeDeposit(e, rn.self)
	u := pointers.SourceUpdate{
		Server: rn.servers.own(e), From: rn.self, Copy: wire.Copy_COPY_RUN_PATH,
		Signed: signed, Record: rec, TTLLeft: inSeconds(rec.TtlS), Deadline: forever,
	}
	removed := seg.Contents().Removed
	for salt := range rec.Salts() {
		u.Offer = pointers.Offer{Salt: salt, Keys: rn.runTable.Span(seg, salt, rec.Salts()), Count: seg.Objects.Len()}
		u.Removed = u.Removed.With(removedHeads(rn.space, seg.Objects, removed, nil, salt, rec.Salts()))
		r := rn.runTable.PutSource(u, e.Now()).Run
		r.Own, seg.State.Run = seg, r
		if rec.SinceCounter == 0 {
			r.Progress[salt] = pointers.Progress{Missing: u.Keys}
		}
	}
	if seg.State.Restoring {
		u.Server.ExpectStrays(e.Now())
	}
	rn.states.ensure(seg.State.Run).ownRemoved = removed
	rn.armToken(e)
}

// removedHeads returns the keys of the objects of a list that are in removed, but not in known.
func removedHeads(space idspace.Space, list *batch.CompactList, removed, known catalog.Bitmap, salt, roots int) (heads []uint64) {
	for i := range 8 * len(removed) {
		if removed.Has(i) && !known.Has(i) {
			guid, _ := list.GUID(i)
			heads = append(heads, keyrange.Head(space.Salted(guid, salt, roots)))
		}
	}
	return heads
}

// syncOwn updates the sources of an own run after objects have been removed from its segment.
func (rn *runs) syncOwn(e env.Env, st *runState) {
	if !st.Stale {
		return
	}
	removed := st.Own.Contents().Removed
	for _, src := range slices.Clone(st.Sources) {
		if st.Own.State.Ended() {
			rn.runTable.DropSource(src, e.Now())
		} else {
			src.Removed = src.Removed.With(removedHeads(rn.space, st.Own.Objects, removed, st.ownRemoved, src.Salt, len(st.salts)))
		}
	}
	st.ownRemoved = removed
}
