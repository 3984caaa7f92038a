package stack_test

import (
	"errors"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/feature/access"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

const secret = "the secret of the overlay in this test"

var (
	signerKey = rostersync.InvitationKey("the signer of this test")
	asSigner  = access.Config{Name: "signer", Signer: rostersync.KeyID(signerKey), Key: func() (crypto.PrivKey, error) { return signerKey, nil }}
	asMember  = access.Config{Name: "member", Signer: asSigner.Signer}
	// asOutdated keeps no roster.
	asOutdated = access.Config{}
)

// A privateOverlay adds hosts that share a secret. All join through the first.
type privateOverlay struct {
	t     *testing.T
	net   *p2ptest.Net
	seeds tapestry.SeedList
}

func withOverlay(t *testing.T, test func(*testing.T, *privateOverlay)) {
	synctest.Test(t, func(t *testing.T) { test(t, &privateOverlay{t: t, net: p2ptest.NewNet(t, p2ptest.Config{Seed: 1})}) })
}

func (o *privateOverlay) create(cfg access.Config, opts ...tapestry.Option) *tapestry.Node {
	return nodetest.New(o.t, o.net.Host(), append(opts, tapestry.WithSecret(secret), access.Option[tapestry.Option](cfg))...)
}

func (o *privateOverlay) add(cfg access.Config, opts ...tapestry.Option) *tapestry.Node {
	o.t.Helper()
	n := o.create(cfg, opts...)
	check(o.t, n.Join(o.t.Context(), o.seeds...))
	if o.seeds == nil {
		o.seeds = nodetest.Seeds(n.Host())
	}
	return n
}

func (o *privateOverlay) lock(signer *tapestry.Node) {
	o.t.Helper()
	time.Sleep(2 * time.Second) // bubble: virtual time of the calling test
	check(o.t, signer.LockOverlay(o.t.Context(), o.survey(signer).Members...))
}

func (o *privateOverlay) survey(n *tapestry.Node) access.Roster {
	o.t.Helper()
	r, err := stack.Of(n).Access.Survey(o.t.Context())
	check(o.t, err)
	return r
}

func memberOf(t *testing.T, r access.Roster, n *tapestry.Node) access.Member {
	t.Helper()
	i := slices.IndexFunc(r.Members, func(m access.Member) bool { return m.ID == n.ID() })
	if i < 0 {
		t.Fatalf("%v is not among %+v", n.ID(), r.Members)
	}
	return r.Members[i]
}

// The router exchanges no statements, so only a routed notice can tell its other client.
func TestRemovalIsRoutedToHostsThatNoExchangeReaches(t *testing.T) {
	withOverlay(t, func(t *testing.T, o *privateOverlay) {
		client := tapestry.WithMode(tapestry.ModeClient)
		router, signer, server := o.add(asOutdated), o.add(asSigner, client), o.add(asMember, client)
		o.lock(signer)
		removed, began := tapestry.ID{1}, time.Now()
		r, err := signer.Remove(t.Context(), tapestry.Member{ID: removed})
		check(t, err)
		if m := memberOf(t, r, server); !m.Confirmed || !stack.Of(server).Access.Keeper.Roster().IsRemoved(removed) {
			t.Errorf("the removal has not reached %+v", m)
		}
		if m, took := memberOf(t, r, router), time.Since(began); !m.Outdated || m.Confirmed || took > 4*time.Second {
			t.Errorf("after %v, the router is %+v; want it outdated, and not waited for", took, m)
		}
	})
}

func TestRosterFollowsLockAndRemoval(t *testing.T) {
	withOverlay(t, func(t *testing.T, o *privateOverlay) {
		signer, member := o.add(asSigner), o.add(asMember)
		if r := o.survey(signer); r.Locked || r.Incomplete || r.Isolated || len(r.Members) != 2 {
			t.Errorf("before the lock: %+v", r)
		}
		o.lock(signer)
		time.Sleep(time.Second) // bubble: started by withOverlay
		r := o.survey(member)
		for name, n := range map[string]*tapestry.Node{"signer": signer, "member": member} {
			if m := memberOf(t, r, n); !r.Locked || m.Name != name || m.Signer != (n == signer) || !m.Admitted || !m.Running || !m.Confirmed || m.Joined.IsZero() {
				t.Errorf("locked: %v; the %s is %+v", r.Locked, name, m)
			}
		}
		if _, err := member.Remove(t.Context(), tapestry.Member{ID: tapestry.ID{1}}); !nodetest.ErrorContains(err, "use signer ("+signer.ID().Short()) {
			t.Errorf("a removal without the key: %v", err)
		}
		if _, err := stack.Of(member).Access.Remove(t.Context(), signerKey, []access.Member{memberOf(t, r, signer)}, roster.Removal{}); !errors.Is(err, roster.ErrSigner) {
			t.Errorf("a removal of the signer: %v", err)
		}
		r, err := signer.Remove(t.Context(), memberOf(t, r, member))
		check(t, err)
		if m := memberOf(t, r, member); m.Admitted || m.Removed.IsZero() || m.Name != "member" {
			t.Errorf("the removed host is %+v", m)
		}
	})
}

func TestInvitationAdmitsAsManyHostsAsItHasUses(t *testing.T) {
	withOverlay(t, func(t *testing.T, o *privateOverlay) {
		signer := o.add(asSigner)
		o.lock(signer)
		v, code, err := stack.Of(signer).Access.Invite(t.Context(), time.Hour, 2)
		check(t, err)
		invited := access.Config{Name: "guest", Signer: asSigner.Signer, Invitation: code}
		first := o.add(invited)
		r := o.survey(signer)
		if m := memberOf(t, r, first); !m.Admitted || m.Invitation != v.ID || len(r.Invitations) != 1 || r.Invitations[0].Used != 1 || r.Invitations[0].Uses != 2 {
			t.Errorf("after the first use: %+v", r)
		}
		o.add(invited)
		if r := o.survey(signer); len(r.Members) != 3 || len(r.Invitations) != 0 {
			t.Errorf("after the last use: %+v", r)
		}
		if err := o.create(invited).Join(t.Context(), o.seeds...); !errors.Is(err, tapestry.ErrNotAdmitted) {
			t.Errorf("one host too many: %v", err)
		}
	})
}

func TestInvitationsEndWhenCanceledOrExpired(t *testing.T) {
	withOverlay(t, func(t *testing.T, o *privateOverlay) {
		signer := o.add(asSigner)
		o.lock(signer)
		s := stack.Of(signer).Access
		invite := func(validity time.Duration) string {
			v, _, err := s.Invite(t.Context(), validity, 0)
			check(t, err)
			return v.ID
		}
		expect := func(when string, want ...string) {
			var got []string
			for _, v := range o.survey(signer).Invitations {
				got = append(got, v.ID)
			}
			if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
				t.Errorf("%s: %v, want %v", when, got, want)
			}
		}
		short, canceled, long := invite(time.Minute), invite(time.Hour), invite(time.Hour)
		check(t, s.Cancel(t.Context(), canceled))
		if err := s.Cancel(t.Context(), "unknown"); !errors.Is(err, overlay.ErrOption) {
			t.Errorf("canceling an unknown invitation: %v", err)
		}
		expect("after canceling one", short, long)
		time.Sleep(2 * time.Minute) // bubble: started by withOverlay
		expect("after the expiry of another", long)
		check(t, s.Cancel(t.Context(), ""))
		expect("after canceling all")
	})
}

func TestInvitationLimits(t *testing.T) {
	withOverlay(t, func(t *testing.T, o *privateOverlay) {
		signer := o.add(asSigner)
		o.lock(signer)
		for _, c := range []struct {
			validity time.Duration
			uses     int
			want     error
		}{{time.Second, 0, nil}, {time.Second - 1, 0, overlay.ErrOption}, {time.Hour, -1, overlay.ErrOption}, {time.Hour, math.MaxInt32, nil}} {
			v, _, err := stack.Of(signer).Access.Invite(t.Context(), c.validity, c.uses)
			if !errors.Is(err, c.want) || (err == nil && (v.Uses != c.uses || v.Expires.Unix() != time.Now().Add(c.validity).Unix())) {
				t.Errorf("%+v: %+v, %v", c, v, err)
			}
		}
	})
}

func TestSigningDependsOnTheStateOfTheOverlay(t *testing.T) {
	withOverlay(t, func(t *testing.T, o *privateOverlay) {
		signer, ctx := o.add(asSigner), t.Context()
		s := stack.Of(signer).Access
		expect := func(when string, want error) {
			_, _, inviteErr := s.Invite(ctx, time.Hour, 0)
			_, _, statelessErr := s.InviteStateless(ctx)
			_, removeErr := s.Remove(ctx, nil, []access.Member{{ID: tapestry.ID{1}}}, roster.Removal{})
			for i, err := range []error{inviteErr, statelessErr, removeErr, s.Cancel(ctx, "")} {
				if !errors.Is(err, want) {
					t.Errorf("%s, call %d: %v, want %v", when, i, err, want)
				}
			}
		}
		expect("before the lock", access.ErrUnlocked)
		o.lock(signer)
		if err := s.Lock(ctx, nil); !nodetest.ErrorContains(err, "already locked") {
			t.Errorf("a second lock: %v", err)
		}
		if err := s.BecomeSigner(nil); !nodetest.ErrorContains(err, "cannot change") {
			t.Errorf("a new signer after the lock: %v", err)
		}
		signer.Close()
		expect("after Close", overlay.ErrClosed)
		if _, err := s.Survey(ctx); !errors.Is(err, overlay.ErrClosed) {
			t.Errorf("a survey after Close: %v", err)
		}
	})
}

func TestOnlyTrustedKeysSign(t *testing.T) {
	withOverlay(t, func(t *testing.T, o *privateOverlay) {
		other, errDisk := rostersync.InvitationKey("another key"), errors.New("disk failure")
		var own crypto.PrivKey
		var ownErr error
		s := stack.Of(o.create(access.Config{Signer: asSigner.Signer, Key: func() (crypto.PrivKey, error) { return own, ownErr }})).Access
		synctest.Wait()
		for _, c := range []struct {
			own, given crypto.PrivKey
			ownErr     error
			want       string
		}{
			{own: signerKey},
			{own: other, given: signerKey},
			{own: signerKey, given: other, want: "belongs neither"},
			{own: other, want: "is another key"},
			{want: "use the host that has created the overlay"},
			{ownErr: errDisk, want: errDisk.Error()},
		} {
			own, ownErr = c.own, c.ownErr
			if err := s.CheckKey(c.given); (err == nil) != (c.want == "") || (err != nil && !nodetest.ErrorContains(err, c.want)) {
				t.Errorf("%v, want %q", err, c.want)
			}
		}
		own, ownErr = other, nil
		if err := s.BecomeSigner(func() (tapestry.ID, error) { return tapestry.ID{}, errDisk }); !errors.Is(err, errDisk) || s.Signer() != asSigner.Signer {
			t.Errorf("a key that is not saved: %v; the signer is %v", err, s.Signer())
		}
		check(t, s.BecomeSigner(func() (tapestry.ID, error) { return rostersync.KeyID(other), nil }))
		if err := s.CheckKey(nil); err != nil || s.Signer() != rostersync.KeyID(other) {
			t.Errorf("the new key: %v; the signer is %v", err, s.Signer())
		}
	})
}
