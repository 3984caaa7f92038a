package access

import (
	"context"
	"errors"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// ErrIsolated means that a lock could shut out running hosts that this node has not heard of.
var ErrIsolated = errors.New("this host has no contact with the rest of the overlay, so a lock would shut out all hosts that have joined meanwhile")

// isolated reports whether this node cannot see the overlay. The lock relies on the reports of the
// members that stay, so the other members count only if no host stays but this one.
func (s *Service) isolated(members []Member, stays func(Member) bool) bool {
	var others, staying []Member
	for _, m := range members {
		if m.ID == s.node.Self {
			continue
		}
		others = append(others, m)
		if stays(m) {
			staying = append(staying, m)
		}
	}
	if len(staying) > 0 {
		others = staying
	}
	return s.node.P2P.CutOff() || (len(others) > 0 && !slices.ContainsFunc(others, func(m Member) bool { return m.Running }))
}

// checkContact returns ErrIsolated unless this node can see the overlay through the hosts in keep.
func (s *Service) checkContact(ctx context.Context, keep []Member) error {
	kept := make(map[idspace.ID]bool)
	for _, m := range keep {
		kept[m.ID] = true
	}
	members := s.survey(ctx).Members
	if err := ctx.Err(); err != nil { // Then all hosts seem to be off.
		return err
	}
	if s.isolated(members, func(m Member) bool { return kept[m.ID] }) {
		return ErrIsolated
	}
	return nil
}
