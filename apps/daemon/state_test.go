package daemon

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
	"github.com/tapestry-dolr/tapestry/internal/test/disktest"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// A stateFixture runs daemons one after the other in one state directory.
type stateFixture struct {
	*testing.T
	cfg config.Config
	d   *Daemon
}

func newStateFixture(t *testing.T) *stateFixture {
	cfg, err := config.Load(config.Sources{Home: t.TempDir(), Flags: map[string]any{"private": "false"}})
	f := &stateFixture{T: t, cfg: cfg}
	f.must(err)
	dir, err := os.MkdirTemp("", "state") // t.TempDir may be too long for a socket.
	f.must(err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	f.cfg.State = dir
	f.cfg.Listen = []string{"/ip4/127.0.0.1/tcp/0"}
	t.Cleanup(f.stop)
	return f
}

func (f *stateFixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *stateFixture) stop() {
	if f.d != nil {
		f.must(f.d.Close())
		f.d = nil
	}
}

func (f *stateFixture) restart() (err error) {
	f.stop()
	if f.d, err = Start(f.cfg, Options{Version: "test", Log: slog.New(slog.DiscardHandler)}); err != nil {
		return err
	}
	return f.d.Join(f.Context())
}

func (f *stateFixture) await(done func() bool) {
	f.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !done(); {
		if time.Now().After(deadline) {
			f.Fatal("the daemon has not reached the expected state")
		}
		job.Sleep(f.Context(), 10*time.Millisecond) // realtime: polls a real daemon
	}
}

func (f *stateFixture) reports(kind string) bool {
	return slices.ContainsFunc(f.d.health.Conditions(0), func(c health.Condition) bool { return c.Kind == kind })
}

func TestDisabledMirrorWithdrawsItsObjects(t *testing.T) {
	t.Parallel()
	f := newStateFixture(t)
	f.must(f.restart())
	f.must(f.d.node.PublishObject(t.Context(), tapestry.GUIDFromBytes([]byte("blob")), mirror.App))
	f.stop()
	log := must(os.Create(filepath.Join(t.TempDir(), "log")))
	defer log.Close()
	f.d = must(Start(f.cfg, Options{Version: "test", Log: slog.New(slog.NewTextHandler(log, nil))}))
	job.Sleep(t.Context(), 300*time.Millisecond) // realtime: lets a premature withdrawal fail
	f.must(f.d.Join(t.Context()))
	f.await(func() bool { return len(slices.Collect(f.d.node.PublishedIn(mirror.App))) == 0 })
	if text := string(must(os.ReadFile(log.Name()))); strings.Contains(text, "could not withdraw") {
		t.Error(text)
	}
}

func TestStartOnFullDisk(t *testing.T) {
	t.Parallel()
	if disktest.Delegate(t) {
		return
	}
	f := newStateFixture(t)
	f.must(f.restart())
	const objects = 40 // enough for the replay to form a run
	object := func(i int) tapestry.GUID { return tapestry.GUIDFromBytes(fmt.Append(nil, i)) }
	for i := range objects {
		f.must(f.d.node.PublishObject(t.Context(), object(i), "test"))
	}
	id := f.d.ID()

	free := disktest.Limit(t, 0)
	f.cfg.Private = true
	if err := f.restart(); err == nil || !strings.Contains(err.Error(), "free up disk space") {
		t.Fatalf("with a secret that cannot be saved: %v", err)
	}
	free()
	saved, err := state.ReadOverlay(f.cfg.State)
	f.must(err)
	f.must(saved.UseToken(token.Token{Secrets: []string{tapestry.NewSecret()}}))
	_, err = saved.Save()
	f.must(err)
	f.must(os.Remove(filepath.Join(f.cfg.State, "formats.json")))
	f.cfg.Private = false
	f.cfg.Mirror = "127.0.0.1:0"

	free = disktest.Limit(t, 0)
	f.must(f.restart())
	f.await(func() bool { return f.reports("state_unwritable") && f.d.node.Status().Resume.Left == 0 })
	if s := f.d.node.Status(); f.d.ID() != id || len(f.d.Access().By) != 1 || len(s.Troubles) != 1 || s.Published < objects {
		t.Fatalf("access %+v, status %+v", f.d.Access(), s)
	}
	if f.d.node.PublishObject(t.Context(), object(-1), "test") == nil || f.d.node.UnpublishObject(t.Context(), object(0), "test") == nil {
		t.Fatal("a failed write was acknowledged")
	}
	free()
	f.must(f.d.node.UnpublishObject(t.Context(), object(1), "test"))
	f.await(func() bool { return !f.reports("state_unwritable") })
	if saved, err := state.ReadOverlay(f.cfg.State); err != nil || saved.Unconfirmed {
		t.Errorf("the token is not confirmed: %v", err)
	}
	f.must(f.restart())
	if got := slices.Collect(f.d.node.PublishedIn("test")); len(got) != objects-1 || slices.Contains(got, object(1)) {
		t.Errorf("published after a restart: %v", got)
	}
}

func TestRestrictionsOnFullDisk(t *testing.T) {
	t.Parallel()
	if disktest.Delegate(t) {
		return
	}
	f := newStateFixture(t)
	f.must(f.restart())
	f.cfg.AllowFile = filepath.Join(t.TempDir(), "peers")
	saveFile(t, f.cfg.AllowFile, onePeer)
	free := disktest.Limit(t, 0)
	f.must(f.restart())
	free()
	f.await(func() bool { return !f.reports("state_unwritable") })

	f.cfg.AllowFile = ""
	defer disktest.Limit(t, 0)()
	if err := f.restart(); !strings.Contains(fmt.Sprint(err), lacks("allow_file")) {
		t.Errorf("a start without the list: %v", err)
	}
}

func TestRestoredState(t *testing.T) {
	t.Parallel()
	f := newStateFixture(t)
	f.cfg.Private = true
	f.cfg.Network = "home"
	f.must(f.restart())
	secret := f.d.guard.private.Secrets[0]
	shared := control.ShareRequest{Dir: t.TempDir()}
	f.must(os.WriteFile(filepath.Join(shared.Dir, "a"), []byte("a"), 0o666))
	_, err := f.d.files.Share(t.Context(), shared)
	f.must(err)
	f.stop()

	moved := t.TempDir()
	f.must(os.CopyFS(moved, os.DirFS(f.cfg.State)))
	f.cfg.State = moved
	f.cfg.Network = tapestry.DefaultNetwork
	write := func(name, text string) { f.must(os.WriteFile(filepath.Join(moved, name), []byte(text), 0o600)) }
	write("control.sock", "")
	write(control.ManifestName(shared.Dir), "")
	f.must(os.Chmod(filepath.Join(moved, "key"), 0o644))
	f.must(os.Remove(filepath.Join(moved, state.OverlayFile)))
	f.must(f.restart())
	if info, err := os.Stat(filepath.Join(moved, "key")); err != nil || (info.Mode().Perm() != 0o600 && runtime.GOOS != "windows") || f.d.Network() != "home" {
		t.Fatalf("key %v, %v; network %s", info, err, f.d.Network())
	}
	f.await(func() bool { return f.reports("manifest_lost") })
	_, err = f.d.files.Share(t.Context(), shared)
	f.must(err)
	if all := f.d.files.Objects(true); len(all) != 2 || all[0].State != "served" || all[1].State != "served" || f.d.files.Conditions() != nil {
		t.Errorf("after sharing again: %+v, %v", all, f.d.files.Conditions())
	}

	write("secret", "")
	if err := f.restart(); err == nil || !strings.Contains(err.Error(), "start with a token") {
		t.Fatalf("without a token: %v", err)
	}
	f.cfg.Private = false
	member := newStateFixture(t)
	member.cfg.Network = "home"
	f.must(os.WriteFile(filepath.Join(member.cfg.State, "secret"), []byte(secret), 0o600))
	f.must(member.restart())
	f.cfg.Join = token.Token{Network: "home", Secrets: []string{secret}, Seeds: member.d.Addrs()}.Encode()
	for _, damage := range [][2]string{{"secret", ""}, {"secret", secret[:20]}, {state.OverlayFile, "{"}} {
		write(damage[0], damage[1])
		f.must(f.restart())
		saved, err := state.ReadOverlay(moved)
		f.must(err)
		f.must(saved.LoadSecrets())
		if saved.Network != "home" || saved.Secrets[0] != secret {
			t.Errorf("after %q: %+v", damage, saved)
		}
	}
}

// The token of the first start stays in the settings, as it does in tapestry.env.
func TestUsedTokenDoesNotRestoreRetiredSecret(t *testing.T) {
	t.Parallel()
	for name, apply := range map[string]func(*stateFixture) error{
		"reload": func(f *stateFixture) error {
			_, err := f.d.Reread()
			return err
		},
		"restart": (*stateFixture).restart,
		"restart without the token": func(f *stateFixture) error {
			join := f.cfg.Join
			f.cfg.Join = ""
			_ = f.restart() // fails without a secret
			f.cfg.Join = join
			return f.restart()
		},
	} {
		t.Run(name, func(t *testing.T) {
			member, f := newStateFixture(t), newStateFixture(t)
			retired, current := tapestry.NewSecret(), tapestry.NewSecret()
			saveFile(t, filepath.Join(member.cfg.State, "secret"), retired+"\n"+current)
			f.must(member.restart())
			f.cfg.Join = token.Token{Network: tapestry.DefaultNetwork, Secrets: []string{retired}, Seeds: member.d.Addrs()}.Encode()
			f.must(f.restart())
			path := filepath.Join(f.cfg.State, "secret")
			saveFile(t, path, retired+"\nshort\n")
			if _, err := f.d.Reread(); err == nil || !strings.Contains(err.Error(), "correct the file") {
				t.Errorf("reload of a mistyped secret: %v", err)
			}
			saveFile(t, path, current+"\n")
			f.must(apply(f))
			saveFile(t, path, "")
			if err := apply(f); err == nil || !strings.Contains(err.Error(), "has been rotated") {
				t.Errorf("with an empty file after the rotation: %v", err)
			}
			f.must(os.Remove(path))
			if name == "reload" { // It restores the file.
				f.must(apply(f))
				if got := string(must(os.ReadFile(path))); got != current+"\n" {
					t.Errorf("the restored secret is %q", got)
				}
			} else if err := apply(f); err == nil || !strings.Contains(err.Error(), "has been rotated") {
				t.Errorf("without a file after the rotation: %v", err)
			}
		})
	}
}

// A watcher that opened the pipe would block, and with it every reload.
func TestConfigWatcherOpensNoPipe(t *testing.T) {
	ostest.SkipOnWindows(t, "named pipes in directories")
	t.Chdir(t.TempDir())
	saveConfig(t, "")
	d, err := startSaved()
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if err := exec.Command("mkfifo", "pipe").Run(); err != nil {
		t.Fatal(err)
	}
	w := &configWatcher{d: d, files: inputFiles(d.cfg)}
	for _, c := range []struct {
		text  string
		valid bool
	}{{"http: 127.0.0.1:0\nhttp_token_file: pipe", true}, {"http_token_file: pipe\ntypo: 1", false}, {"", true}} {
		saveConfig(t, c.text)
		if _, err := w.validate(); (err == nil) != c.valid {
			t.Errorf("%q: got %v, want valid: %t", c.text, err, c.valid)
		}
	}
}
