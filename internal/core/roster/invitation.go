package roster

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A Refusal is the reason why a host is not admitted. Repeating the request does not help.
type Refusal string

// Error returns the reason.
func (r Refusal) Error() string { return string(r) }

// The refusals, as the refused host reports them.
const (
	ErrRemoved   Refusal = "this host has been removed from the overlay: it can join again only with a new state directory and a new invitation"
	ErrUnlisted  Refusal = "the overlay is locked: this host needs a new invitation from the signer"
	ErrUnknown   Refusal = "the signer does not know the invitation"
	ErrCanceled  Refusal = "the invitation has been canceled"
	ErrExpired   Refusal = "the invitation has expired"
	ErrFuture    Refusal = "the signer's clock has been set back since it issued the invitation"
	ErrSpent     Refusal = "the invitation has been used up"
	ErrRestarted Refusal = "the invitation has a number of uses, so it ended when the signer restarted"
	ErrFull      Refusal = "the roster is full: ask for an invitation with --uses or --stateless"
	ErrStateless Refusal = "the invitation is stateless, and this host's release does not support that: upgrade it"
)

// An Invitation is an Invited or Shared statement, and what has happened to it since.
type Invitation struct {
	Statement
	Users    []idspace.ID
	Canceled bool // also if the removal of a user has implied that
}

// Invitations returns all invitations, the oldest first.
func (r *Roster) Invitations() (all []Invitation) {
	users := map[idspace.ID][]idspace.ID{}
	for _, e := range r.entries {
		if e.Kind == Joined {
			users[e.Invitation] = append(users[e.Invitation], e.Host)
		}
	}
	for _, s := range r.invitations {
		hosts := slices.Compact(slices.SortedFunc(slices.Values(users[s.Invitation]), idspace.Compare))
		all = append(all, Invitation{s, hosts, r.canceled[s.Invitation] || slices.ContainsFunc(hosts, r.isLost)})
	}
	return all
}

// isLost reports whether a host has been removed together with its invitations.
func (r *Roster) isLost(host idspace.ID) bool {
	return slices.ContainsFunc(r.byHost[host], func(s *Signed) bool { return s.Kind == Removed && s.Uses == 0 })
}

// Invitation returns the invitation with the given ID.
func (r *Roster) Invitation(id idspace.ID) (_ Invitation, ok bool) {
	for _, v := range r.Invitations() {
		if v.Invitation == id {
			return v, true
		}
	}
	return Invitation{}, false
}

// Holders returns the admitted hosts that are known to have the token of an invitation.
func (r *Roster) Holders(invitation idspace.ID) []idspace.ID {
	return slices.DeleteFunc(r.Hosts(), func(host idspace.ID) bool { return !r.HasToken(host, invitation) || !r.Admits(host) })
}

// HasToken reports whether a host is known to have the token of an invitation.
func (r *Roster) HasToken(host, invitation idspace.ID) bool {
	return slices.ContainsFunc(r.byHost[host], func(s *Signed) bool { return s.Invitation == invitation })
}

// Check returns the refusal that any node can give, because it needs no clock.
func (v Invitation) Check() error {
	switch {
	case v.Canceled:
		return ErrCanceled
	case v.Uses > 0 && int64(len(v.Users)) >= int64(v.Uses):
		return ErrSpent
	}
	return nil
}
