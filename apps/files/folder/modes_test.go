package folder

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func chmodAll(t *testing.T, dir string, modes map[string]fs.FileMode) {
	for p, mode := range modes {
		must(t, os.Chmod(filepath.Join(dir, p), mode))
	}
}

func (r *replica) wantModes(modes map[string]fs.FileMode) {
	r.Helper()
	for p, want := range modes {
		info, err := os.Stat(filepath.Join(r.dir, p))
		must(r, err)
		if got := info.Mode().Perm(); got != want {
			r.Errorf("%s has mode %o, want %o", p, got, want)
		}
	}
}

func TestModesReturnWithPerms(t *testing.T) {
	setUmask(t, 0o022)
	private := map[string]fs.FileMode{".": 0o700, "d": 0o700, "d/kept": 0o600, "replaced": 0o700, "key": 0o600}
	old := build(t, "d/kept", "1", "replaced", "#!secret", "key", "k", "deleted", "secret")
	chmodAll(t, old, private)
	next := build(t, "d/kept", "1", "replaced", "#!", "key", "k")
	chmodAll(t, next, map[string]fs.FileMode{".": 0o755, "key": 0o600})
	v := describe(t, next)

	r := newReplica(t, old)
	if got := r.report(next, v); got.ModesChanged != 0 || !slices.Equal(got.Stricter, []string{".", "d", "d/kept", "replaced"}) {
		t.Errorf("without Perms: %+v", got)
	}
	r.Perms = true
	r.report(next, Version{Manifest: v.Manifest}) // No server has agreed.
	r.wantModes(private)

	r = newReplica(t, old)
	r.Perms = true
	r.Umask = 0o027
	if p, err := DryRun(t.Context(), r.dir, v, r.Options); err != nil || !slices.Contains(p.Changes, Change{Replace, "replaced", "700", "750"}) {
		t.Errorf("DryRun = %+v, %v", p, err)
	}
	crashes(func() bool { wantHidden(t, r.dir); return false }, func() {
		if got := r.report(next, v); got.ModesChanged != 4 || got.Stricter != nil {
			t.Errorf("with Perms: %+v", got)
		}
	})
	r.wantModes(map[string]fs.FileMode{".": 0o750, "d": 0o750, "d/kept": 0o640, "replaced": 0o750, "key": 0o600})
}

func TestPermsRemovesExtraPermissions(t *testing.T) {
	setUmask(t, 0o022)
	src := build(t, "f", "1", "d", "/", "run", "#!")
	r := newReplica(t, src)
	chmodAll(t, r.dir, map[string]fs.FileMode{"f": 0o666, "d": 0o777, "run": 0o755 | fs.ModeSetuid})
	for i, want := range []int{0, 3, 0} {
		r.Perms = i > 0
		if got := r.report(src, describe(t, src)); got.ModesChanged != want {
			t.Errorf("update %d: %+v, want %d modes changed", i, got, want)
		}
	}
	r.wantModes(map[string]fs.FileMode{"f": 0o644, "d": 0o755, "run": 0o755})
}

func TestModesInDispute(t *testing.T) {
	setUmask(t, 0o022)
	r := newReplica(t, build(t, "d/kept", "1", "replaced", "2"))
	next := build(t, "d/kept", "1", "d/new", "secret", "replaced", "secrets")
	v := describe(t, next)
	strict := map[string]fs.FileMode{".": 0o750, "d": 0o700, "d/kept": 0o600, "replaced": 0o600}
	chmodAll(t, next, strict)
	v.Modes = MergeModes(5, v.Modes, describe(t, next).Modes)
	for _, r.Perms = range []bool{false, true} {
		crashes(func() bool { wantHidden(t, r.dir); return false }, func() {
			if got := r.report(next, v); len(got.Warnings) != 1 || !strings.Contains(got.Warnings[0], "disagree") {
				t.Errorf("%+v", got)
			}
		})
		r.wantModes(map[string]fs.FileMode{".": 0o755, "d": 0o755, "d/kept": 0o644, "d/new": 0o600, "replaced": 0o600})
	}
	r.dir = t.TempDir()
	r.report(next, v)
	r.wantModes(strict)
}

func TestPermsSparesStateDirectories(t *testing.T) {
	setUmask(t, 0o022)
	src := build(t, "state", "/", "other", "/")
	r := newReplica(t, src)
	chmodAll(t, r.dir, map[string]fs.FileMode{"state": 0o700, "other": 0o700})
	r.Perms = true
	r.IsStateDir = isNamedState
	if got := r.report(src, describe(t, src)); got.Stricter != nil {
		t.Errorf("--perms is recommended for %q", got.Stricter)
	}
	r.wantModes(map[string]fs.FileMode{"state": 0o700, "other": 0o755})
}

func TestPermsWarnsOfSilentServers(t *testing.T) {
	src := build(t)
	r := &replica{t, t.TempDir(), Options{Perms: true, Unanswered: 1}}
	if got := r.report(src, describe(t, src)).Warnings; !strings.Contains(strings.Join(got, ""), "did not answer") {
		t.Errorf("the warnings are %q", got)
	}
}

func TestPrivateFolderInSharedDirectory(t *testing.T) {
	setUmask(t, 0o022)
	r := &replica{t, build(t, "mine", "1", "d", "/"), Options{Update: true, Perms: true, Umask: 0o022, Records: t.TempDir()}}
	chmodAll(t, r.dir, map[string]fs.FileMode{".": 0o755})
	for _, data := range []string{"secret", "secrets"} {
		src := build(t, "f", data, "d/f", data+"d", "new/f", "secret 3")
		chmodAll(t, src, map[string]fs.FileMode{".": 0o700})
		crashes(func() bool { wantHidden(t, r.dir); return false }, func() { r.get(src) })
		r.wantModes(map[string]fs.FileMode{".": 0o755, "mine": 0o644, "f": 0o600, "d/f": 0o600, "new/f": 0o600})
	}
}

func TestUnknownFileIsPrivate(t *testing.T) {
	for _, hint := range [][]byte{nil, []byte("invalid")} {
		if mask := FileMask(hint); mask != 0o077 {
			t.Errorf("FileMask(%q) = %o", hint, mask)
		}
	}
}
