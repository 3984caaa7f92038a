package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Errors of the operations that sign.
var (
	ErrNotSigner = errors.New("this host is not the overlay's signer")
	ErrUnlocked  = errors.New("the overlay is not locked, so its secret still admits any host")

	errWrongKey = errors.New("its signer.key is another key")
	errOpen     = errors.New("this overlay has neither a secret nor certificates, so it keeps no roster")
)

// BecomeSigner makes this node the signer of an unlocked overlay. persist returns the ID of a key
// that Config.Key returns from now on.
func (s *Service) BecomeSigner(persist func() (idspace.ID, error)) error {
	s.signing.Lock()
	defer s.signing.Unlock()
	switch {
	case len(s.cfg.Secrets) == 0 || len(s.cfg.Operators) > 0:
		return errors.New("only an overlay with a secret and without operators can have a signer")
	case s.IsLocked():
		return errors.New("the overlay is locked, so its signer cannot change: restore signer.key from a backup instead")
	}
	id, err := persist()
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cfg.Signer = id
	s.Keeper.Trust(id)
	return nil
}

// CheckKey returns the reason why this node cannot sign with key, or with its own if that is nil.
func (s *Service) CheckKey(key crypto.PrivKey) error {
	_, err := s.selectKey(key)
	return err
}

func (s *Service) selectKey(key crypto.PrivKey) (_ crypto.PrivKey, err error) {
	if s.Keeper == nil {
		return nil, errOpen
	}
	given := key != nil
	if !given && s.cfg.Key != nil {
		key, err = s.cfg.Key()
	}
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return nil, err
	case key != nil && slices.Contains(s.Keeper.Trusted(), rostersync.KeyID(key)):
		return key, nil
	case given:
		return nil, errors.New("the key belongs neither to this overlay's signer nor to one of its operators")
	case key != nil:
		return nil, fmt.Errorf("%w: %w; %s", ErrNotSigner, errWrongKey, s.whereToSign())
	}
	return nil, fmt.Errorf("%w: %s", ErrNotSigner, s.whereToSign())
}

func (s *Service) whereToSign() string {
	r := s.Keeper.Roster()
	switch {
	case r.IsLocked():
		var hosts []string
		signers := r.SignerHosts()
		if others := slices.DeleteFunc(slices.Clone(signers), func(id idspace.ID) bool { return id == s.node.Self }); len(others) > 0 {
			signers = others
		}
		for _, id := range signers {
			hosts = append(hosts, strings.TrimSpace(memberOf(r, id).Name+" ("+id.Short()+")"))
		}
		return "use " + strings.Join(hosts, " or ") + ", or restore signer.key into this host's state directory"
	case len(s.cfg.Operators) > 0:
		return "the overlay has certificates, so use tapestry admit, and tapestry remove --key"
	case s.Signer().IsZero():
		return "it knows of none; tapestry invite --new-signer makes it the signer"
	}
	return "use the host that has created the overlay"
}

// sign adds the statements that decide returns for the current roster. A nil key selects the node's
// own.
func (s *Service) sign(ctx context.Context, given crypto.PrivKey, decide func(*roster.Roster) ([]roster.Statement, error)) error {
	key, err := s.selectKey(given)
	if err != nil {
		return err
	}
	if !s.node.Jobs.Enter() { // Another node may have the state directory by now.
		return s.node.StopError()
	}
	defer s.node.Jobs.Leave()
	if err := s.Keeper.AwaitCaughtUp(ctx); err != nil {
		return err
	}
	s.signing.Lock()
	defer s.signing.Unlock()
	r := s.Keeper.Roster()
	statements, err := decide(r)
	if err != nil {
		return err
	}
	if given == nil && r.IsLocked() {
		statements = append(statements, s.signer.Announce())
	}
	signed := make([]roster.Signed, len(statements))
	for i, statement := range statements {
		if signed[i], err = rostersync.Sign(statement, s.node.Network, key); err != nil {
			return err
		}
	}
	return s.Keeper.Add(rostersync.Envelopes(signed))
}

// restrict is like sign, for statements that take access away. It also fails if they are not saved.
func (s *Service) restrict(ctx context.Context, given crypto.PrivKey, decide func(*roster.Roster) ([]roster.Statement, error)) error {
	if !s.node.Jobs.Enter() {
		return s.node.StopError()
	}
	defer s.node.Jobs.Leave()
	if err := s.sign(ctx, given, decide); err != nil {
		return err
	}
	if err := s.Keeper.Save(); err != nil {
		return fmt.Errorf("the change is in effect, but a restart may undo it: make the disk writable, and try again: %w", err)
	}
	return nil
}

func hostsOf(members []Member) (all []roster.Host) {
	for _, m := range members {
		if m.Joined.IsZero() {
			m.Joined = time.Now()
		}
		all = append(all, roster.Host{ID: m.ID, Name: m.Name, Since: m.Joined.Unix()})
	}
	return all
}

// Lock is like ForceLock, but fails with ErrIsolated if this node cannot see the overlay.
func (s *Service) Lock(ctx context.Context, keep []Member) error {
	if s.CheckKey(nil) == nil && !s.IsLocked() && s.node.Joined() { // Otherwise ForceLock has a better error.
		if err := s.checkContact(ctx, keep); err != nil {
			return err
		}
	}
	return s.ForceLock(ctx, keep)
}

// ForceLock restricts the overlay to this host and those in keep.
func (s *Service) ForceLock(ctx context.Context, keep []Member) error {
	return s.restrict(ctx, nil, func(r *roster.Roster) ([]roster.Statement, error) {
		switch {
		case r.IsLocked():
			return nil, errors.New("the overlay is already locked")
		case !s.node.Joined():
			return nil, overlay.ErrNotJoined
		}
		return append(s.signer.Lock(hostsOf(keep), time.Now().Unix()), s.keyHolders(keep)...), nil
	})
}

// Invite issues an invitation, and returns it with the code for its token.
func (s *Service) Invite(ctx context.Context, validity time.Duration, uses int) (_ Invitation, code string, _ error) {
	if validity < time.Second || uses < 0 || uses > math.MaxInt32 {
		return Invitation{}, "", fmt.Errorf("%w: an invitation for %v and %d uses: want at least 1s, and 0 to %d uses", overlay.ErrOption, validity, uses, math.MaxInt32)
	}
	return s.issue(ctx, rostersync.NewCode(false), func(id idspace.ID, now time.Time) []roster.Statement {
		return s.signer.Invite(id, uint32(uses), now.Unix(), now.Add(validity).Unix())
	})
}

// InviteStateless is like Invite, for an invitation that admits its holders without listing them.
func (s *Service) InviteStateless(ctx context.Context) (_ Invitation, code string, _ error) {
	v, code, err := s.issue(ctx, rostersync.NewCode(true), func(id idspace.ID, now time.Time) []roster.Statement {
		return s.signer.Share(id, now.Unix())
	})
	if err == nil { // Without the statement, a restarted signer could not list the invitation.
		err = s.Keeper.Save()
	}
	return v, code, err
}

func (s *Service) issue(ctx context.Context, code string, invite func(idspace.ID, time.Time) []roster.Statement) (Invitation, string, error) {
	id := rostersync.KeyID(rostersync.InvitationKey(code))
	err := s.sign(ctx, nil, func(r *roster.Roster) ([]roster.Statement, error) {
		if !r.IsLocked() {
			return nil, ErrUnlocked
		}
		return invite(id, time.Now()), nil
	})
	if err != nil {
		return Invitation{}, "", err
	}
	v, _ := s.Keeper.Roster().Invitation(id)
	return invitationOf(v), code, nil
}

// Cancel cancels the invitation with the given ID, or all if that is empty. If that shuts hosts
// out, it gives the running members time to confirm.
func (s *Service) Cancel(ctx context.Context, id string) error {
	shutsOut := false
	err := s.restrict(ctx, nil, func(r *roster.Roster) (all []roster.Statement, _ error) {
		if !r.IsLocked() {
			return nil, ErrUnlocked
		}
		for _, v := range r.Invitations() {
			if (id == "" && !v.Canceled) || id == v.Invitation.Short() {
				shutsOut = shutsOut || r.Accepts(v.Invitation)
				all = append(all, s.signer.Cancel(r, v.Invitation)...)
			}
		}
		if id != "" && len(all) == 0 {
			return nil, fmt.Errorf("%w: no invitation has that ID: see tapestry nodes --all", overlay.ErrOption)
		}
		return all, nil
	})
	if err == nil && shutsOut {
		s.awaitConfirmations(ctx)
	}
	return err
}

// Remove removes hosts, and returns the roster after the running ones have had time to confirm. A
// nil key selects the node's own.
func (s *Service) Remove(ctx context.Context, key crypto.PrivKey, hosts []Member, how roster.Removal) (Roster, error) {
	err := s.restrict(ctx, key, func(r *roster.Roster) ([]roster.Statement, error) {
		if !s.restricts(r) {
			return nil, ErrUnlocked
		}
		if i := slices.IndexFunc(hosts, func(m Member) bool { return m.Signer }); i >= 0 && !how.Force {
			return nil, fmt.Errorf("host %v: %w", hosts[i].ID, roster.ErrSigner)
		}
		if err := s.checkRemovable(r, hosts); err != nil {
			return nil, err
		}
		return s.signer.Remove(r, hostsOf(hosts), how, time.Now().Unix())
	})
	if err != nil {
		return Roster{}, err
	}
	return s.awaitConfirmations(ctx), nil
}

// checkRemovable refuses the hosts that a stateless invitation may admit, even if they are off.
// They could return under new keys.
func (s *Service) checkRemovable(r *roster.Roster, hosts []Member) error {
	for _, m := range hosts {
		if !r.AcceptsAny() || r.Admits(m.ID) || r.IsRemoved(m.ID) {
			continue
		}
		if invitation := s.Keeper.InvitationOf(m.ID); !invitation.IsZero() {
			m.Invitation = invitation.Short()
		}
		return fmt.Errorf("%w: host %v %w", overlay.ErrOption, m.ID, WhyNotRemovable(m))
	}
	return nil
}

// WhyNotRemovable returns the end of a sentence about a member that is Unlisted.
func WhyNotRemovable(m Member) error {
	return fmt.Errorf("is not listed, so only a stateless invitation can admit it. It cannot be removed alone, because it could return under a new key: "+
		"give the other hosts of that invitation a new one, and run tapestry invite --cancel %s", cmp.Or(m.Invitation, "ID"))
}

// restricts reports whether a new identity needs more than the secret.
func (s *Service) restricts(r *roster.Roster) bool { return r.IsLocked() || len(s.cfg.Operators) > 0 }
