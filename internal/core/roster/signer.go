package roster

import (
	"errors"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// MaxHosts bounds what a leaked invitation can add to the roster. Removals have no limit.
	MaxHosts = 1 << 16
	// reservedHosts is how many more the invitations with a number of uses can admit.
	reservedHosts = 1 << 14
	// maxClockStep is how far the clock may be behind the time of an invitation, in seconds.
	maxClockStep = 300
)

// ErrSigner means that a removal would be useless, because the host could admit itself again.
var ErrSigner = errors.New("it has the signer's key, and cannot be removed")

// A Signer decides what one run of a host with the signer's key signs. The caller must add the
// result of each call to the roster, all at once, before the next call. Times are in Unix seconds.
type Signer struct {
	self idspace.ID
	// issued has the invitations of this run. An earlier run may have counted uses that a restored
	// roster lacks.
	issued map[idspace.ID]bool
}

// NewSigner returns the Signer for a new run of the host self.
func NewSigner(self idspace.ID) *Signer { return &Signer{self, map[idspace.ID]bool{}} }

// A Host is an identity that the operator has confirmed.
type Host struct {
	ID    idspace.ID
	Name  string
	Since int64
}

// Announce makes this host known as one that answers requests.
func (s *Signer) Announce() Statement { return Statement{Kind: Signs, Host: s.self} }

// Lock restricts the overlay to the given hosts and this one.
func (s *Signer) Lock(keep []Host, now int64) []Statement {
	var all []Statement
	if !slices.ContainsFunc(keep, func(h Host) bool { return h.ID == s.self }) {
		all = append(all, Statement{Kind: Kept, Host: s.self, At: now})
	}
	for _, h := range keep {
		all = append(all, Statement{Kind: Kept, Host: h.ID, Name: h.Name, At: h.Since})
	}
	return append(withKept(Statement{Kind: Locked}, all), s.Announce())
}

// withKept returns the distinct statements in kept, and a restriction that has their number.
func withKept(restriction Statement, kept []Statement) (all []Statement) {
	seen := map[Statement]bool{}
	for _, s := range kept {
		if !seen[s] {
			seen[s] = true
			all = append(all, s)
		}
	}
	restriction.Uses = uint32(len(all))
	return append(all, restriction)
}

// Invite issues an invitation.
func (s *Signer) Invite(id idspace.ID, uses uint32, now, until int64) []Statement {
	s.issued[id] = true
	return []Statement{{Kind: Invited, Host: s.self, Invitation: id, Uses: uses, At: now, Until: until}}
}

// Share issues a stateless invitation, which lasts until it is canceled.
func (s *Signer) Share(id idspace.ID, now int64) []Statement {
	return []Statement{{Kind: Shared, Host: s.self, Invitation: id, At: now}}
}

// Check returns a Refusal unless this signer accepts an invitation now.
func (s *Signer) Check(v Invitation, now int64) error {
	switch err := v.Check(); {
	case err != nil || v.Kind == Shared:
		return err
	case now >= v.Until:
		return ErrExpired
	case now < v.At-maxClockStep:
		return ErrFuture
	case v.Uses > 0 && !s.issued[v.Invitation]:
		return ErrRestarted
	}
	return nil
}

// Admit answers a Request. One from a listed host counts no use, so it can be repeated.
func (s *Signer) Admit(r *Roster, request Signed, now int64) ([]Statement, error) {
	v, known := r.Invitation(request.Signer)
	switch {
	case r.IsRemoved(request.Host):
		return nil, ErrRemoved
	case r.Lists(request.Host):
		if !known || s.Check(v, now) != nil || r.HasToken(request.Host, v.Invitation) {
			return nil, nil
		}
		return []Statement{{Kind: Holds, Host: request.Host, Invitation: v.Invitation, At: now}}, nil
	case !known:
		return nil, ErrUnknown
	case v.Kind == Shared:
		return nil, ErrStateless
	case len(r.hosts) >= MaxHosts+reservedHosts, len(r.hosts) >= MaxHosts && v.Uses == 0:
		return nil, ErrFull
	}
	if err := s.Check(v, now); err != nil {
		return nil, err
	}
	return []Statement{{Kind: Joined, Host: request.Host, Name: request.Name, Invitation: v.Invitation, At: now}}, nil
}

// Cancel ends an invitation, and keeps the hosts that it has admitted so far. Any other admission
// by it is void, even if a restored signer grants it.
func (s *Signer) Cancel(r *Roster, id idspace.ID) []Statement {
	var all []Statement
	for _, e := range r.entries {
		if e.Invitation == id && r.lists(e.Signed) {
			kept := e.Statement
			kept.Kind = Kept
			all = append(all, kept)
		}
	}
	return withKept(Statement{Kind: Canceled, Invitation: id}, all)
}

// A Removal holds the operator's choices for Remove.
type Removal struct {
	// Force removes a host that has had the signer's key, other than this one.
	Force bool
	// KeepInvitations is for hosts that were erased, so that nobody can use their tokens.
	KeepInvitations bool
}

// Remove removes hosts, and cancels the invitations whose tokens they have.
func (s *Signer) Remove(r *Roster, hosts []Host, how Removal, now int64) (all []Statement, _ error) {
	canceled := map[idspace.ID]bool{}
	for _, h := range hosts {
		if h.ID == s.self || (slices.Contains(r.signers, h.ID) && !how.Force) {
			return nil, fmt.Errorf("host %v: %w", h.ID, ErrSigner)
		}
		removal := Statement{Kind: Removed, Host: h.ID, Name: h.Name, At: now}
		if how.KeepInvitations {
			removal.Uses = 1
		}
		if !r.IsRemoved(h.ID) {
			all = append(all, removal)
		}
		if how.KeepInvitations {
			continue
		}
		for _, admission := range r.byHost[h.ID] {
			if (admission.Kind == Joined || admission.Kind == Holds) && !canceled[admission.Invitation] {
				canceled[admission.Invitation] = true
				all = append(all, s.Cancel(r, admission.Invitation)...)
			}
		}
	}
	return all, nil
}
