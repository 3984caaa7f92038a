package publish

import (
	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Release 0.3.0 exported these names, so programs written for it need them.

// CatalogStore stored this node's own catalog.
//
// Deprecated: Runs have replaced catalogs. Use RunPlacement.
type CatalogStore interface {
	SignSegment(e env.Env, seg *pointers.Segment, signed *wire.SignedRecord, rec *wire.BatchRecord)
	Forget(e env.Env, keys []pointers.Key)
}

// AddSegment starts serving c as a run. If existing is set, it omits the objects that are no longer
// served. It reports false if this node is not a member, or would serve too many objects.
//
// Deprecated: Use OnPublishRun.
func (p *Publisher) AddSegment(e env.Env, c catalog.Contents, existing bool) bool {
	var err error
	c.Roots, err = batch.Roots(p.cfg.Space, c.Objects, p.cfg.Roots)
	if err != nil || p.departure.isLeavingOrGone() || !p.Router.Active() {
		return false
	}
	if existing {
		c = p.runs.onlyServed(c)
	}
	return c.Len() == 0 || p.runs.add(e, c) != nil
}

// EndSegment ends the publication of a segment. If it is placed, it replaces the earlier records of
// its objects. Otherwise it is deleted.
//
// Deprecated: Use OnPublishRun.
func (p *Publisher) EndSegment(e env.Env, id catalog.ID, placed bool) {
	switch seg := p.Served.Segment(id); {
	case seg == nil: // All its objects have been withdrawn.
	case placed:
		p.runs.settle(e, seg, nil)
	default:
		p.Served.DropSegment(seg)
	}
}

// RenewSegments calls RenewRuns, which continues by itself, and returns false.
//
// Deprecated: Use RenewRuns.
func (p *Publisher) RenewSegments(e env.Env) (more bool) {
	p.RenewRuns(e)
	return false
}
