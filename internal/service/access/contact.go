package access

import (
	"context"
	"errors"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// ErrIsolated means that a lock could shut out running hosts that this node has not heard of.
var ErrIsolated = errors.New("this host has no contact with the rest of the overlay, so a lock would shut out all hosts that have joined meanwhile")

// isolated reports whether this node cannot see the overlay. members are the hosts that matter. An
// overlay that has never had another host is not isolated.
func (s *Service) isolated(members []Member) bool {
	others := slices.DeleteFunc(slices.Clone(members), func(m Member) bool { return m.ID == s.node.Self })
	switch {
	case s.node.P2P.CutOff():
		return true
	case slices.ContainsFunc(others, func(m Member) bool { return m.Running }):
		return false
	}
	return len(others) > 0 || s.met.outOfTouch()
}

// checkContact returns ErrIsolated unless this node can see the overlay through the hosts in keep.
func (s *Service) checkContact(ctx context.Context, keep []Member) error {
	if !s.isolated(keep) {
		return nil
	}
	// The caller may have set only the IDs.
	running := make(map[idspace.ID]bool)
	for _, m := range s.survey(ctx).Members {
		running[m.ID] = m.Running
	}
	keep = slices.Clone(keep)
	for i, m := range keep {
		keep[i].Running = running[m.ID]
	}
	if s.isolated(keep) {
		return ErrIsolated
	}
	return nil
}
