package state

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func tokenOf(signer idspace.ID, seed, invitation string) token.Token {
	return token.Token{Network: "n", Secrets: []string{"first secret, 16+"}, Seeds: []string{seed}, Signer: signer, Invitation: invitation}
}

func TestOldTokenKeepsTheSigner(t *testing.T) {
	dir := t.TempDir()
	start := func(with token.Token, want idspace.ID) {
		t.Helper()
		p, err := OpenProgram(Request{Dir: dir, Token: with.Encode(), Network: "n"})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(p.Commit(t.Context(), with.Secrets), p.Close()); err != nil || p.Overlay.Signer != want {
			t.Fatalf("signer %v, want %v; error %v", p.Overlay.Signer, want, err)
		}
	}
	lock, _ := rostersync.Sign(roster.Statement{Kind: roster.Locked}, "n", rostersync.InvitationKey("b"))
	a, b := idspace.ID{1}, lock.Signer
	start(tokenOf(a, "a", ""), a)
	start(tokenOf(b, "b", ""), b)
	start(tokenOf(a, "b", ""), b)
	start(tokenOf(a, "a", ""), b)
	saved, _ := json.Marshal([][]byte{lock.Envelope})
	if err := (rosterStore{dir: dir}).Save(saved); err != nil {
		t.Fatal(err)
	}
	start(tokenOf(idspace.ID{3}, "c", "code"), b)
}

func TestInvitationIsSavedUntilItHasWorked(t *testing.T) {
	dir := t.TempDir()
	o, err := ReadOverlay(dir)
	if err := errors.Join(err, o.UseToken(tokenOf(idspace.ID{1}, "a", "code"))); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"code", ""} {
		_, saveErr := o.Save()
		o, err = ReadOverlay(dir)
		if err := errors.Join(saveErr, err); err != nil || o.Access().Invitation != want {
			t.Fatalf("invitation %q, want %q; error %v", o.Invitation, want, err)
		}
		o.Unconfirmed = false
	}
}

func TestStampPrecedesTheRoster(t *testing.T) {
	store := rosterStore{dir: t.TempDir()}
	if err := os.Mkdir(filepath.Join(store.dir, formatsFile), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := store.Save([]byte("[]")); err == nil || !strings.Contains(err.Error(), formatsFile) {
		t.Errorf("with an unwritable stamp: %v", err)
	}
	if _, err := store.Load(); err == nil {
		t.Error("the roster was written without its stamp")
	}
}
