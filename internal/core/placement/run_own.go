package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/keyrange"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// RunPublisher is the component that publishes this node's runs. Like a Publisher, it must not call
// back into the Placer.
type RunPublisher interface {
	// OnRunProgress is called when the Progress of an own run may have changed.
	OnRunProgress(e env.Env, seg *pointers.Segment)
}

// SetRunPublisher registers the RunPublisher.
func (pl *Placer) SetRunPublisher(p RunPublisher) { pl.runPublisher = p }

// ServeRun places, renews or withdraws one of this node's runs under a new header.
func (pl *Placer) ServeRun(e env.Env, seg *pointers.Segment, signed *wire.SignedRecord, rec *wire.BatchRecord) {
	pl.serveRun(e, seg, signed, rec)
}

// serveRun offers an own run to this node, which is the first on every path.
func (pl *Placer) serveRun(e env.Env, seg *pointers.Segment, signed *wire.SignedRecord, rec *wire.BatchRecord) {
	pl.beforeDeposit(e, pl.cfg.Self)
	u := pointers.SourceUpdate{Deposit: pointers.Deposit{
		Server: pl.ownServer(e), From: pl.cfg.Self, Copy: wire.Copy_COPY_RUN_PATH,
		Signed: signed, Record: rec, LifeLeft: inSeconds(rec.LifeS), Deadline: forever,
	}}
	removed := seg.Contents().Removed
	for salt := range rec.Salts() {
		u.Offer = pointers.Offer{Salt: salt, Keys: pl.Store.Span(seg, salt, rec.Salts()), Count: seg.Objects.Len()}
		u.Removed = u.Removed.With(removedHeads(pl.cfg.Space, seg.Objects, removed, nil, salt, rec.Salts()))
		r := pl.Store.PutSource(u, e.Now()).Run
		r.Own, seg.State.Run = seg, r
		if rec.SinceCounter == 0 {
			r.Progress[salt] = pointers.Progress{Missing: u.Keys}
		}
	}
	pl.stateOf(seg.State.Run).ownRemoved = removed
	pl.armToken(e)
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
func (pl *Placer) syncOwn(e env.Env, st *runState) {
	if !st.Stale {
		return
	}
	removed := st.Own.Contents().Removed
	for _, src := range slices.Clone(st.Sources) {
		if st.Own.State.Dropped {
			pl.Store.DropSource(src, e.Now())
		} else {
			src.Removed = src.Removed.With(removedHeads(pl.cfg.Space, st.Own.Objects, removed, st.ownRemoved, src.Salt, len(st.salts)))
		}
	}
	st.ownRemoved = removed
}

// Forget deletes this node's own pointers to objects that have moved into a run. The holders drop
// theirs after the next digest. Tombstones stay, and so do pointers that the run has replaced.
func (pl *Placer) Forget(e env.Env, keys []pointers.Key) {
	for _, key := range keys {
		p := pl.Store.Find(key, pl.cfg.Self)
		if p == nil || p.State == pointers.Withdrawn || p.Header().Expanded {
			continue
		}
		for _, l := range p.PlacementList() {
			if b := l.Branch(); b.Out {
				pl.refreshSoon(e, pl.holder(b.Peer))
			} else {
				pl.Store.RemovePlacement(l)
			}
		}
	}
	pl.flush(e)
}

// IsOwnOffer reports whether id is that of an offer of one of this node's own runs.
func (pl *Placer) IsOwnOffer(id uint64) bool {
	o := pl.runs.offers[id]
	return o != nil && o.run.Own != nil
}
