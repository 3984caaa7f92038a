package tapestry_test

import (
	"errors"
	"testing"

	"github.com/tapestry-dolr/tapestry"
)

func TestOpenWithInvitations(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	want := func(what string, err, want error) {
		t.Helper()
		if !errors.Is(err, want) {
			t.Fatalf("%s: %v, want %v", what, err, want)
		}
	}
	signer := mustOpen(t, tapestry.Config{Create: true}, tapestry.WithSecret(tapestry.NewSecret()))
	want("lock without a signer", signer.LockOverlay(ctx), tapestry.ErrNotSigner)
	want("become signer", signer.BecomeSigner(), nil)
	old := must(signer.Invite())
	_, _, err := signer.NewInvitation(ctx, tapestry.InvitationConfig{})
	want("invitation before the lock", err, tapestry.ErrUnlocked)
	want("lock", signer.LockOverlay(ctx), nil)

	canceled, v, err := signer.NewInvitation(ctx, tapestry.InvitationConfig{})
	want("invitation", err, nil)
	want("cancel", signer.CancelInvitation(ctx, v.ID), nil)
	dir, used := t.TempDir(), must(signer.Invite())
	laptop := mustOpen(t, tapestry.Config{Dir: dir, Token: used})
	_, err = laptop.Invite()
	want("invitation from a member", err, tapestry.ErrNotSigner)
	laptop.Close()
	must(signer.Remove(ctx, tapestry.Member{ID: laptop.ID()}))
	for what, cfg := range map[string]tapestry.Config{
		"old token": {Token: old}, "canceled invitation": {Token: canceled}, "the laptop's invitation": {Token: used},
		"the laptop": {Dir: dir, Token: must(signer.Invite())},
	} {
		_, err := tryOpen(t, cfg)
		want(what, err, tapestry.ErrNotAdmitted)
	}
}
