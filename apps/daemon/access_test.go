package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

// A site is a state directory in the working directory. Its daemon has flags besides config.yaml.
type site struct {
	*testing.T
	flags   map[string]any
	environ []string
}

func newSite(t *testing.T, flags map[string]any) site {
	t.Chdir(t.TempDir())
	s := site{T: t, flags: map[string]any{"state": ".", "listen": "/ip4/127.0.0.1/tcp/0", "port_mapping": "false", "mirror_offline": "true"}}
	maps.Copy(s.flags, flags)
	return s
}

func (s site) load() (config.Config, error) {
	return config.Load(config.Sources{Flags: s.flags, Environ: s.environ})
}

func (s site) write(text string) { saveFile(s.T, config.FileName, text) }

// start fails the test unless config check agrees with the start.
func (s site) start() (*Daemon, error) {
	cfg, err := s.load()
	if err != nil {
		return nil, err
	}
	_, checked := Check(s.Context(), cfg, "")
	d, err := Start(cfg, Options{Version: "test", Log: slog.New(slog.DiscardHandler), Level: new(slog.LevelVar), Settings: s.load})
	if (checked == nil) != (err == nil) {
		s.Errorf("config check: %v; start: %v", checked, err)
	}
	return d, err
}

// expectStart starts and stops a daemon. want is part of its error, or of its summary of access.
func (s site) expectStart(situation, want string) {
	s.Helper()
	d, err := s.start()
	got := fmt.Sprint(err)
	if err == nil {
		got = "runs " + d.Access().Summary
		d.Close()
	}
	if !strings.Contains(got, want) {
		s.Errorf("%s: got %q, want %q in it", situation, got, want)
	}
}

// The outcomes of expectStart.
const (
	runs        = "runs "
	runsOpen    = "runs open"
	runsPrivate = "runs private (secret)"
	noConsent   = "--private=false"
	foreign     = "it is for another overlay"
)

func lacks(name string) string { return "--confirm-access " + localpath.ShellWord(name) + " " }

// host starts a daemon, and lets a node with the given options join it once.
func (s site) host(options ...tapestry.Option) (invitation token.Token) {
	d := must(s.start())
	defer d.Close()
	must(0, d.Join(s.Context()))
	cfg := tapestry.Config{AllowOpen: true, Listen: []string{"127.0.0.1:0"}}
	if d.Access().Secrets > 0 {
		cfg.Token = must(d.node.Invite())
		invitation = must(token.Parse(cfg.Token))
	} else {
		options = append(options, tapestry.WithSeeds(must(tapestry.ParseSeeds(d.Addrs()...))))
	}
	guest := must(tapestry.Open(s.Context(), cfg, append(options, tapestry.WithoutPortMapping())...))
	defer guest.Close()
	f := &stateFixture{T: s.T}
	f.await(func() bool { return state.HadPeer(d.store) })
	return invitation
}

func newToken() token.Token {
	return token.Token{Network: "default", Secrets: []string{tapestry.NewSecret()}, Seeds: []string{"127.0.0.1:1"}, Signer: tapestry.ID{1}}
}

// kindsOf returns the kinds of the daemon's conditions that contain text.
func kindsOf(d *Daemon, text string) (kinds []string) {
	for _, c := range d.health.Conditions(0) {
		if strings.Contains(c.Kind, text) && !slices.Contains(kinds, c.Kind) {
			kinds = append(kinds, c.Kind)
		}
	}
	return kinds
}

func TestFirstStartIsOpenOnlyByConsent(t *testing.T) {
	for text, want := range map[string]string{
		"":                                  runsPrivate,
		"private:":                          runsPrivate,
		"join:\nallow_file:\noperator: []":  runsPrivate,
		"private: ''":                       "want true or false",
		"private: false":                    runsOpen,
		"seed: 127.0.0.1:1":                 noConsent,
		"seed: 127.0.0.1:1\nprivate:":       noConsent,
		"seed_file: seeds":                  noConsent,
		"seed: 127.0.0.1:1\nprivate: false": runsOpen,
		"allow_file: peers":                 "runs private (allow file)",
		"swarm_key_file: psk":               "runs private (swarm key)",
		"private: false\njoin: " + newToken().Encode(): runsPrivate,
	} {
		s := newSite(t, nil)
		s.environ = []string{"TAPESTRY_PRIVATE="}
		saveFile(t, "peers", onePeer)
		saveFile(t, "psk", swarm)
		saveFile(t, "seeds", "")
		s.write(text)
		s.expectStart(text, want)
	}
}

func TestOpenOverlayNeedsConsentOnceJoined(t *testing.T) {
	s := newSite(t, nil)
	s.write("private: false")
	s.expectStart("alone", runsOpen)
	s.write("")
	s.expectStart("nobody has joined", runsPrivate)

	for _, mode := range []tapestry.Mode{tapestry.ModeAuto, tapestry.ModeClient} {
		s := newSite(t, nil)
		s.write("private: false")
		s.host(tapestry.WithMode(mode))
		s.write("")
		s.expectStart("a node has joined in mode "+mode.String(), noConsent)
		s.write("private: false")
		s.expectStart("with consent", runsOpen)
		s.write("join: " + newToken().Encode())
		s.expectStart("with a token", runsPrivate)
	}
}

func TestOtherOverlayIsRefusedOnceJoined(t *testing.T) {
	s := newSite(t, nil)
	other := newToken()
	saveFile(t, "other", other.Secrets[0])
	s.expectStart("created", runsPrivate)
	s.write("join: " + other.Encode())
	s.expectStart("nobody has joined", runsPrivate)
	s.write("")
	own := s.host(tapestry.WithMode(tapestry.ModeClient))
	rotated, newSigner, noSigner := own, own, other
	rotated.Secrets = other.Secrets
	newSigner.Signer = other.Signer
	noSigner.Signer = tapestry.ID{}
	for _, c := range []struct {
		name  string
		token token.Token
		want  string
	}{{"another overlay", other, foreign}, {"one without a signer", noSigner, foreign}, {"a rotated secret", rotated, runs}, {"a new signer", newSigner, runs}} {
		c.token.Seeds = other.Seeds
		s.write("join: " + c.token.Encode())
		s.expectStart(c.name, c.want)
	}
	s.write("secret_file: other")
	s.expectStart("the file of another overlay", foreign)

	must(0, os.Rename("secret", "moved"))
	s.write("secret_file: moved")
	s.expectStart("the secret has moved to a file", runsPrivate)
	saveFile(t, "moved", other.Secrets[0])
	s.expectStart("and is rotated there", runsPrivate)
	saveFile(t, "theirs", tapestry.NewSecret())
	s.write("secret_file: theirs")
	s.expectStart("another file", foreign)
	s.write("secret_file: other")
	s.expectStart("another file with the same secret", runsPrivate)
	s.write("join: " + newToken().Encode())
	s.expectStart("another overlay after a file", foreign)
	s.write("join: " + other.Encode())
	s.expectStart("a token in place of the file", runsPrivate)
}

func TestAbandonedOverlayLeavesNoSigner(t *testing.T) {
	s := newSite(t, nil)
	s.expectStart("created", runsPrivate)
	saveFile(t, "other", tapestry.NewSecret())
	s.write("secret_file: other")
	s.expectStart("with a file", runsPrivate)
	if o := must(state.ReadOverlay(".")); !o.Signer.IsZero() {
		t.Errorf("the signer is %v", o.Signer)
	}
	if _, err := os.Stat("signer.key"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("signer.key: %v", err)
	}
}

func TestStatusNamesChangedFiles(t *testing.T) {
	s := newSite(t, nil)
	files := map[string][2]string{
		"allow_file": {onePeer, testPeer(1).String()}, "revoked_file": {"1", "2"}, "http_token_file": {"a", "b"},
		"secret_file": {tapestry.NewSecret(), tapestry.NewSecret()}, "seed_file": {"", "127.0.0.1:1"},
	}
	text := certify(t) + "http: 127.0.0.1:0\n"
	for key, contents := range files {
		saveFile(t, key, contents[0])
		text += key + ": " + key + "\n"
	}
	s.write(text)
	d := must(s.start())
	defer d.Close()
	for key, contents := range files {
		saveFile(t, key, "# changed\n"+contents[0])
		if kinds := kindsOf(d, "_needed"); kinds != nil {
			t.Errorf("a comment in %s: %v", key, kinds)
		}
		saveFile(t, key, contents[1])
		_, named := subjects(d, "reload_needed")
		reply := must(d.reread(control.ReloadRequest{}))
		if strings.Contains(named, "effect: "+key) == (key == "seed_file") || !slices.Equal(reply.Applied, []string{key}) || kindsOf(d, "_needed") != nil {
			t.Errorf("%s: status says %q, and the reload %+v", key, named, reply)
		}
	}
}

func TestDeletedStateIsNamedAndRestored(t *testing.T) {
	ostest.SkipOnWindows(t, "a way to delete an open datastore")
	s := newSite(t, map[string]any{"private": "true", "state": "dir"})
	d := must(s.start())
	id := d.ID()
	secret := must(os.ReadFile("dir/secret"))
	must(0, errors.Join(os.RemoveAll("dir"), d.keepLockAndSocket()))
	if _, err := state.Lock("dir"); !errors.Is(err, state.ErrLocked) {
		t.Errorf("a second lock: %v", err)
	}
	client := control.NewClient(d.cfg.ControlSocket(), 0)
	status := fmt.Sprint(must(client.Status(t.Context(), control.StatusRequest{})).Conditions)
	if !strings.Contains(status, "key, overlay.json, restrictions.json, secret") || !strings.Contains(status, "datastore has been deleted") {
		t.Errorf("conditions: %s", status)
	}
	must(client.Reload(t.Context(), control.ReloadRequest{}))
	if got, _ := subjects(d, "state_deleted"); !slices.Equal(got, []string{"datastore"}) {
		t.Errorf("after a reload: %q", got)
	}
	d.Close()
	d = must(s.start())
	defer d.Close()
	if d.ID() != id || string(must(os.ReadFile("dir/secret"))) != string(secret) {
		t.Error("the restart has lost the identity or the secret")
	}
}
