package access

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A Roster describes the hosts and the invitations of a private overlay.
type Roster struct {
	// Locked means that a new host needs an invitation or a certificate, and not just the secret.
	Locked      bool         `json:"locked"`
	Members     []Member     `json:"members"`     // sorted by name
	Invitations []Invitation `json:"invitations"` // those that are still valid
	// Holders has the listed members that have the token of a stateless invitation, by its ID.
	// Removing one cancels it.
	Holders map[string][]idspace.ID `json:"holders,omitempty"`
	// Incomplete means that part of the overlay did not respond, so running hosts may be missing or
	// off.
	Incomplete bool `json:"incomplete,omitempty"`
	// Isolated means that this node cannot see the overlay, so it knows nothing of the hosts that have
	// joined meanwhile.
	Isolated bool `json:"isolated,omitempty"`
	// FormerNames has the other names by which members are known to have gone.
	FormerNames map[idspace.ID][]string `json:"former_names,omitempty"`
}

// A Member is a current or former host of a private overlay.
type Member struct {
	ID         idspace.ID `json:"id"`
	Name       string     `json:"host,omitempty"`       // its attribute "host" as last seen, which is not authenticated
	Joined     time.Time  `json:"joined,omitzero"`      // when it was admitted or first seen
	Invitation string     `json:"invitation,omitempty"` // the ID of the one that it has used
	Removed    time.Time  `json:"removed,omitzero"`
	Admitted   bool       `json:"admitted"`
	Running    bool       `json:"running"`
	Signer     bool       `json:"signer,omitempty"`
	// Confirmed means that it runs, and has saved all removals that this node knows.
	Confirmed bool `json:"confirmed"`
	// Outdated means that it enforces no removal, because it does not know the signer.
	Outdated bool `json:"outdated,omitempty"`
	// Stateless means that it is a pod or has no state directory, so a restart may change its
	// identity.
	Stateless bool `json:"stateless,omitempty"`
	// Unlisted means that it is admitted only while its stateless invitation is valid.
	Unlisted bool `json:"unlisted,omitempty"`
	// Hearsay means that Joined comes from other hosts, as does the whole entry if the host is off.
	Hearsay bool `json:"hearsay,omitempty"`
}

// An Invitation admits new hosts to a locked overlay.
type Invitation struct {
	ID      string    `json:"id"`
	Expires time.Time `json:"expires,omitzero"` // zero if it is Stateless
	Uses    int       `json:"uses,omitempty"`   // 0 for any number
	Used    int       `json:"used"`
	// Stateless means that its holders are not listed, and are admitted until it is canceled. Used
	// then counts those that run.
	Stateless bool `json:"stateless,omitempty"`
}

func invitationOf(v roster.Invitation) Invitation {
	if v.Kind == roster.Shared {
		return Invitation{ID: v.Invitation.Short(), Stateless: true}
	}
	return Invitation{ID: v.Invitation.Short(), Expires: time.Unix(v.Until, 0).UTC(), Uses: int(v.Uses), Used: len(v.Users)}
}

// memberOf returns what the statements say about a host.
func memberOf(r *roster.Roster, id idspace.ID) *Member {
	m := &Member{ID: id, Admitted: r.Admits(id), Signer: slices.Contains(r.SignerHosts(), id)}
	for _, s := range r.About(id) {
		m.Name = cmp.Or(m.Name, s.Name)
		if s.Kind == roster.Removed {
			m.Removed = time.Unix(s.At, 0).UTC()
		} else if s.Kind != roster.Holds {
			m.Joined = time.Unix(s.At, 0).UTC()
		}
		if s.Kind == roster.Joined || (s.Kind == roster.Holds && m.Invitation == "") {
			m.Invitation = s.Invitation.Short()
		}
	}
	return m
}

// validInvitations returns the invitations that admit a host, as far as this node can tell.
func (s *Service) validInvitations(r *roster.Roster) []Invitation {
	s.signing.Lock()
	defer s.signing.Unlock()
	all := []Invitation{}
	for _, v := range r.Invitations() {
		err := s.signer.Check(v, time.Now().Unix())
		if err == nil || (err == roster.ErrRestarted && v.Host != s.node.Self) {
			all = append(all, invitationOf(v))
		}
	}
	return all
}
