package pointers

import (
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// A stray copy of an object is one that the offers of its run do not lead to. Nothing renews it, so
// it expires with the last lease token that its holder has received.

func (sv *Server) strayExpiry(now mono.Time) mono.Time {
	return now.Add(lease.PointerLife(sv.SlowRate()) + lease.Period)
}

// ExpectStrays records that any object of sv may have stray copies from now on.
func (sv *Server) ExpectStrays(now mono.Time) {
	sv.straysUntil = max(sv.straysUntil, sv.strayExpiry(now))
}

// ExpectStrays records that the objects of r may have stray copies from now on.
func (r *Run) ExpectStrays(now mono.Time) {
	r.straysUntil = max(r.straysUntil, r.Server.strayExpiry(now))
}

// ExpectStrays records that objects of seg have left another place, whose holders do not confirm
// that.
func (s *Served) ExpectStrays(seg *Segment, now mono.Time) {
	if r := seg.State.Run; r != nil {
		r.ExpectStrays(now)
		s.runs.Wake(r)
	}
}

// StraysUntil returns when the last stray copy of an object of r expires.
func (r *Run) StraysUntil() mono.Time { return max(r.straysUntil, r.Server.straysUntil) }
