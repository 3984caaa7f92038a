package providers

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

// results counts lookups by their result.
type results struct{ found, absent, notNearby, unknown, failed atomic.Uint64 }

// count counts a lookup that has found nothing.
func (r *results) count(ctx context.Context, err error) {
	switch {
	case errors.Is(err, overlay.ErrUnknown), errors.Is(err, context.DeadlineExceeded):
		r.unknown.Add(1)
	case errors.Is(err, overlay.ErrNotFound):
		r.absent.Add(1)
	case errors.Is(err, overlay.ErrNotNearby):
		r.notNearby.Add(1)
	case !errors.Is(ctx.Err(), context.Canceled):
		r.failed.Add(1)
	}
}

// Results returns the number of lookups by result.
func (s *Service) Results() map[string]uint64 {
	r := s.results
	return map[string]uint64{
		"found": r.found.Load(), "absent": r.absent.Load(), "not_nearby": r.notNearby.Load(), "unknown": r.unknown.Load(), "failed": r.failed.Load(),
	}
}
