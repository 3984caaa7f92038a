package publish

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// The segments of this node's catalog are signed here, because their headers share the sequence
// numbers of all other records. Package internal/service/catalogs sends them to the members.

// CatalogStore is the part of package placement that stores this node's own catalog.
type CatalogStore interface {
	SignSegment(e env.Env, seg *pointers.Segment, signed *wire.SignedRecord, rec *wire.BatchRecord)
	Forget(e env.Env, keys []pointers.Key)
}

// AddSegment starts serving the objects of a new segment, and signs it. If existing is set, it
// omits the objects that are no longer served. It reports false if this node is not a member, or
// would serve too many objects.
func (p *Publisher) AddSegment(e env.Env, c catalog.Contents, existing bool) bool {
	if p.left || p.leaving != nil || !p.Router.Active() {
		return false
	}
	if existing {
		var removed catalog.Bitmap
		for i := range c.Objects.Len() {
			if c.Removed.Has(i) || !p.Served.Has(pointers.Key{GUID: c.GUID(i), App: c.App}) {
				removed = removed.With(i)
			}
		}
		if c.Removed = removed; c.Len() == 0 {
			return true
		}
	}
	seg := p.Served.AddSegment(c)
	if seg != nil {
		p.signSegment(e, seg)
	}
	return seg != nil
}

// EndSegment ends the publication of a segment. If the members have stored it, it replaces the
// earlier records of its objects. Otherwise it is deleted.
func (p *Publisher) EndSegment(e env.Env, id catalog.ID, placed bool) {
	switch seg := p.Served.Catalog().Get(id); {
	case seg == nil: // All its objects have been withdrawn.
	case placed:
		p.Catalog.Forget(e, p.Served.MarkSegmentPlaced(seg))
	default:
		p.Served.DropSegment(seg)
	}
}

// maxSegmentRenewals is the number of segments that one call of RenewSegments signs.
const maxSegmentRenewals = 64

// RenewSegments signs segments whose headers are due for renewal, or that have none yet because
// they are from the previous run. It reports whether more may be due.
func (p *Publisher) RenewSegments(e env.Env) (more bool) {
	if !p.Router.Active() {
		return false
	}
	signed := 0
	for _, seg := range p.Served.Catalog().Segments() {
		if h := seg.State.Header(); seg.State.RenewAt <= e.Now() || h.Sequence.Generation < p.minGeneration {
			p.signSegment(e, seg)
			if signed++; signed == maxSegmentRenewals {
				return true
			}
		}
	}
	return false
}

// signSegment signs a header for seg. A renewal keeps the sequence of the objects, unless records
// from before a restart may supersede it.
func (p *Publisher) signSegment(e env.Env, seg *pointers.Segment) {
	p.last.Counter++
	root := seg.Objects.Root()
	rec := p.record(&publication{app: seg.App, sequence: p.last})
	rec.Count, rec.Roots = uint32(seg.Objects.Len()), root[:]
	var in time.Duration
	if h := seg.State.Header(); h != nil && h.Sequence.Generation >= p.minGeneration {
		rec.SinceGeneration, rec.SinceCounter, in = h.Sequence.Generation, h.Sequence.Counter, p.nextPeriod(e)
	} else {
		in = p.firstPeriod(e)
	}
	seg.State.RenewAt = e.Now().Add(in)
	p.Catalog.SignSegment(e, seg, p.sign(e, rec), rec)
}
