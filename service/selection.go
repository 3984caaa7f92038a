package service

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
)

// maxSlow is the number of slow replicas that a call skips. More suggest a common cause.
const maxSlow = 3

// A selection is the state of one dial or request across its attempts.
type selection struct {
	only       peer.ID   // if not empty, no other replica is eligible
	deadline   time.Time // of the response; or zero
	tried      []*link
	slow       []*link // have refused with mux.Slow
	readmitted bool    // the slow links have become eligible again
	errs       []error
	refreshed  bool
}

func (s *selection) eligible(r *replica) bool {
	return (s.only == "" || s.only == r.id) && !slices.Contains(s.tried, r.link)
}

// exclude records a failed attempt. The replica becomes eligible again with its next session.
func (s *selection) exclude(c call, err error) {
	s.tried = append(s.tried, c.link)
	s.errs = append(s.errs, fmt.Errorf("%s: %w", c.replica.id, err))
	if errors.Is(err, mux.Slow) {
		s.slow = append(s.slow, c.link)
	}
}

// readmitSlow gives the slow replicas one more attempt, after their alternatives have failed. It
// reports whether there are any.
func (s *selection) readmitSlow() bool {
	if s.readmitted || len(s.slow) == 0 {
		return false
	}
	s.readmitted = true
	s.errs = slices.DeleteFunc(s.errs, func(err error) bool { return errors.Is(err, mux.Slow) })
	s.tried = slices.DeleteFunc(s.tried, func(k *link) bool { return slices.Contains(s.slow, k) })
	return true
}

// modeFor returns the mode of an attempt at r. It requires the lock of r's pool.
func (s *selection) modeFor(r *replica) openMode {
	isAlternative := func(other *replica) bool {
		return other != r && (other.ready() || other.state() == Connecting) && s.eligible(other)
	}
	mayFindMore := !r.pool.resolved && s.only == "" && !s.readmitted
	switch {
	case !mayFindMore && !slices.ContainsFunc(r.pool.picker.Replicas, isAlternative):
		return openLast
	case s.readmitted || len(s.slow) >= maxSlow:
		return openNormal
	}
	return openUnlessSlow
}
