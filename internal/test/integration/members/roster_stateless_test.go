package members_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/feature/access"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

func (o *signedOverlay) inviteStateless(signer *signedHost) (_ access.Config, id string) {
	o.t.Helper()
	text, v, err := signer.NewInvitation(o.t.Context(), tapestry.InvitationConfig{Stateless: true})
	check(o.t, err)
	parsed, err := token.Parse(text)
	check(o.t, err)
	sleep(time.Second)
	return access.Config{Signer: parsed.Signer, Invitation: parsed.Invitation}, v.ID
}

func (h *signedHost) statements() int { return stack.Of(h.Node).Access.Keeper.Roster().Len() }

func (o *signedOverlay) finds(from, server *signedHost) bool {
	for r, err := range from.LocateObject(o.t.Context(), server.ID(), "own") {
		return err == nil && r.ID == server.ID()
	}
	return false
}

// With few links, most hosts never meet, and routes pass hosts whose passes a node has not seen.
func TestStatelessHostsWorkUntilTheirInvitationIsCanceled(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		add := func(cfg access.Config, seed *signedHost) *signedHost {
			h := o.create(cfg, tapestry.WithMaxLinks(16))
			check(t, o.join(h, seed))
			check(t, h.PublishObject(t.Context(), h.ID(), "own"))
			return h
		}
		signer := o.add(asSigner)
		member := add(asMember, signer)
		o.lock(signer)
		first, firstID := o.inviteStateless(signer)
		second, _ := o.inviteStateless(signer)
		before := member.statements()
		signer.stop()

		canceled, staying := []*signedHost{add(first, member)}, []*signedHost{member}
		for i := range sizetest.Of(6, 24, 60) {
			if i%4 == 0 {
				canceled = append(canceled, add(first, staying[len(staying)-1]))
			} else {
				staying = append(staying, add(second, canceled[len(canceled)-1]))
			}
		}
		sleep(20 * time.Second)
		all := slices.Concat(canceled, staying)
		for i, from := range all {
			for _, to := range []*signedHost{all[(i+1)%len(all)], all[(i+7)%len(all)]} {
				if !o.reaches(from, to) || !o.finds(from, to) {
					t.Errorf("host %d does not reach or find host %d", from.index, to.index)
				}
			}
			if got := from.statements(); got != before {
				t.Errorf("host %d has %d statements, want %d", from.index, got, before)
			}
		}
		isOpen := o.connect(canceled[0], staying[1], "db")

		o.start(signer)
		check(t, o.join(signer, canceled[1])) // It knows the invitation only of a host that it has met.
		if _, err := signer.Remove(t.Context(), tapestry.Member{ID: canceled[1].ID()}); !nodetest.ErrorContains(err, "--cancel "+firstID) {
			t.Errorf("removing one host: %v", err)
		}
		check(t, signer.CancelInvitation(t.Context(), firstID))
		sleep(5 * time.Second)
		if isOpen() {
			t.Error("a connection of a canceled host is open")
		}
		for i, from := range staying {
			if to := canceled[i%len(canceled)]; o.finds(from, to) || o.reaches(to, from) {
				t.Errorf("host %d still deals with the canceled host %d", from.index, to.index)
			}
		}
		sleep(20 * time.Second)
		for i, from := range staying {
			if to := staying[(i+3)%len(staying)]; !o.reaches(from, to) || !o.finds(from, to) {
				t.Errorf("after the cancellation, host %d does not reach or find host %d", from.index, to.index)
			}
		}
		if got := fmt.Sprint(canceled[0].Status().Conditions); !strings.Contains(got, "has been canceled") {
			t.Errorf("a canceled host reports %s", got)
		}
		if late := o.create(first); !nodetest.ErrorContains(o.join(late, member), roster.ErrCanceled.Error()) || late.statements() > 0 {
			t.Errorf("a new host with the canceled invitation has joined, or has %d statements", late.statements())
		}
	})
}

// A removed host has the secret, and has seen the passes of pods. A member that enforces nothing
// lets it in under a new key.
func TestStatelessInvitationIsNoWayBackIn(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asSigner)
		server, old := o.add(asMember, signer), o.add(asOutdated, signer)
		o.lock(signer)
		pods, _ := o.inviteStateless(signer)
		pod := o.add(pods, server)
		thief := o.create(asOutdated, tapestry.WithMode(tapestry.ModeClient))
		check(t, o.join(thief, old))
		_ = thief.PublishObject(t.Context(), thief.ID(), "own") // Only old may store the pointer.
		sleep(5 * time.Second)
		for _, h := range []*signedHost{signer, server, pod} {
			if o.reaches(thief, h) || o.reaches(h, thief) || o.finds(h, thief) {
				t.Errorf("host %d deals with the thief", h.index)
			}
		}
		handled := new(nodetest.Echo)
		server.Handle("all", handled)
		for _, sender := range []*signedHost{thief, pod} {
			_, _ = sender.Multicast(within(t, 20*time.Second), tapestry.Everybody, "all", nil) // Others have no handler.
		}
		if got := handled.Count(); got != 1 {
			t.Errorf("%d multicasts were handled, want only the pod's", got)
		}
		keeper := stack.Of(server.Node).Access.Keeper
		if pass := stack.Of(pod.Node).Access.Keeper.Pass(); !rostersync.VerifyPass(pass, thief.ID()).IsZero() || keeper.Admits(thief.ID()) {
			t.Error("a pod's pass admits another host")
		}
		guess := o.create(access.Config{Signer: pods.Signer, Invitation: rostersync.NewCode(true)})
		if o.join(guess, server) == nil {
			t.Error("an invented invitation admits a host")
		}
	})
}

func TestStatelessHostCanBecomeAListedOne(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asSigner)
		o.add(asMember, signer)
		o.lock(signer)
		pods, _ := o.inviteStateless(signer)
		pod := o.add(pods, signer)
		pod.stop()
		if _, err := signer.Remove(t.Context(), tapestry.Member{ID: pod.ID()}); !nodetest.ErrorContains(err, "cannot be removed alone") {
			t.Errorf("removing it while it is off: %v", err)
		}
		pod.cfg = o.invite(signer, 0)
		o.start(pod)
		check(t, o.join(pod, signer))
		o.remove(signer, pod)
	})
}

func TestReinstalledOnlyMemberIsAdmittedByItsClients(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		public, signer := o.add(asMember), o.create(asSigner, tapestry.WithMode(tapestry.ModeClient))
		check(t, o.join(signer, public))
		o.lock(signer)
		invitation := o.invite(signer, 1)
		public.stop()

		again := o.create(invitation)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if err := again.Join(ctx); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(fmt.Sprint(again.Status().Conditions), "admitted") {
			t.Fatalf("before its admission: %v, %v", err, again.Status().Conditions)
		}
		signer.SetSeeds(nodetest.Seeds(again.Host()))
		check(t, o.join(again))
		sleep(30 * time.Second)
		if !o.reaches(signer, again) || !o.reaches(again, signer) {
			t.Error("the signer does not use the new member")
		}
	})
}

func TestRemovedSeedLeavesNoTrouble(t *testing.T) {
	withSignedOverlay(t, p2ptest.Config{Seed: 1}, func(t *testing.T, o *signedOverlay) {
		signer := o.add(asSigner)
		seed := o.add(asMember, signer)
		member := o.create(asMember, tapestry.WithSeeds(nodetest.Seeds(seed.Host())))
		check(t, o.join(member))
		o.lock(signer)
		seed.stop()
		sleep(2 * time.Minute)
		if got := fmt.Sprint(member.Status().Conditions); !strings.Contains(got, "seed") {
			t.Fatalf("the missing seed is not reported: %s", got)
		}
		o.remove(signer, seed)
		sleep(time.Minute)
		dials := member.Status().Dials
		sleep(20 * time.Minute)
		if s := member.Status(); len(s.Conditions) > 0 || s.Dials != dials {
			t.Errorf("%d more dials, and the conditions %v", s.Dials-dials, s.Conditions)
		}

		// The removed seed does not delay the election after a restart of all hosts.
		signer.stop()
		member.stop()
		o.startInPlace(signer)
		o.startInPlace(member, tapestry.WithSeeds(nodetest.Seeds(seed.Host())))
		began, joined := time.Now(), make(chan error)
		go func() { joined <- o.join(signer) }()
		check(t, errors.Join(o.join(member), <-joined))
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("the restart took %v", took)
		}
	})
}
