package folder

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// report restores v from src.
func (r *replica) report(src string, v Version) Report {
	r.Helper()
	target, err := Prepare(r.Context(), r.dir, v, r.Options)
	must(r, err)
	defer target.Close()
	supply(r.T, src, target)
	must(r, target.Finish())
	return target.Report()
}

func TestDeleteNeedsNoRecord(t *testing.T) {
	setUmask(t, 0o022)
	outside := build(t, "f", "outside")
	before := dump(t, outside)
	src := build(t, "edited", "1", "lib", "->lib2", "lib2/m", "moved", "via/f", "22", "empty", "/")
	dst := build(t, "edited", "2", "lib/m", "moved", "lib/cache/m", "x", "via", "->"+outside, "away", "->"+outside, "empty/d", "/")
	makePipe(t, filepath.Join(dst, "pipe"))
	r := &replica{t, dst, Options{Update: true, Delete: true}}
	old := dump(t, dst)
	p, err := DryRun(t.Context(), dst, describe(t, src), r.Options)
	if err != nil || !slices.Contains(p.Changes, Change{Action: Delete, Path: "lib/cache/m"}) {
		t.Errorf("DryRun = %+v, %v", p, err)
	}
	wantTree(t, dst, old)
	if n := r.get(src); n != 2 {
		t.Errorf("%d fetches, want 2", n)
	}
	wantTree(t, dst, dump(t, src))
	wantTree(t, outside, before)
}

// finish restores src, and returns the result of Finish.
func (r *replica) finish(src string) error {
	r.Helper()
	target := r.prepare(src)
	defer target.Close()
	supply(r.T, src, target)
	return target.Finish()
}

func wantInexact(t *testing.T, err error) {
	t.Helper()
	if !errors.As(err, new(*InexactError)) {
		t.Errorf("got %v, want an inexact copy", err)
	}
}

func TestDeleteIsInexactOnlyIfAHomeKeepsSomething(t *testing.T) {
	r := &replica{t, build(t, "me/f", "1", "me/extra", "2", "extra", "3"), Options{Update: true, Delete: true}}
	defer func() { testHookHome = owner.protectedHome }()
	testHookHome = func(owner) string { return r.dir + "/me" }
	src := build(t, "me/f", "1")
	_, err := DryRun(t.Context(), r.dir, describe(t, src), r.Options)
	wantInexact(t, err)
	wantInexact(t, r.finish(src))
	if !r.has("me/extra") || r.has("extra") {
		t.Errorf("the update leaves\n%s", dump(t, r.dir))
	}
	r.exclude("/me/extra")
	r.get(src)
}

func TestDeleteSparesHomeThatItsUserDoesNotOwn(t *testing.T) {
	r := &replica{t, build(t, "jail/ann/f", "1", "other/ann/f", "2"), Options{Update: true, Delete: true}}
	defer func() { testHookLocalHomes = localHomes }()
	testHookLocalHomes = func() []string { return []string{r.dir + "/jail/ann/"} }
	wantInexact(t, r.finish(build(t)))
	wantTree(t, r.dir, dump(t, build(t, "jail/ann/f", "1")))
}

func TestDeleteVerifiesItsResult(t *testing.T) {
	for _, edited := range []string{"", "kept", "added", "d/added"} {
		r := newReplica(t, build(t, "kept", "1", "d/changed", "22"))
		r.Delete = true
		next := build(t, "kept", "1", "d/changed", "33")
		target := r.prepare(next)
		if edited != "" {
			must(t, os.WriteFile(filepath.Join(r.dir, edited), []byte("mine"), 0o666))
		}
		supply(t, next, target)
		must(t, target.Finish())
		if err := target.Verify(t.Context()); (err != nil) != (edited != "") {
			t.Errorf("after an edit of %q: %v", edited, err)
		}
		must(t, target.Close())
	}
}

func isNamedState(dir string) bool { return filepath.Base(dir) == "state" }

func TestDeleteSparesStateDirectories(t *testing.T) {
	for _, c := range []struct {
		version  []string
		conflict bool
	}{
		{nil, false}, {[]string{"var/state", "/"}, false}, {[]string{"var/state/.keep", ""}, false},
		{[]string{"var/state/key", "other"}, true}, {[]string{"var/state", "file"}, true}, {[]string{"var", "->x"}, true},
	} {
		dir := build(t, "var/state/key", "key", "var/tmp", "x", "client/config", "x")
		r := &replica{t, dir, Options{Update: true, Delete: true, IsStateDir: isNamedState, Records: dir + "/client/copies"}}
		src := build(t, c.version...)
		if !c.conflict {
			wantInexact(t, r.finish(src))
		} else if _, err := Prepare(t.Context(), dir, describe(t, src), r.Options); !errors.As(err, new(*ConflictError)) {
			t.Errorf("%q: %v, want a conflict", c.version, err)
		}
		if string(readFile(t, dir, "var/state/key")) != "key" || !r.has("client/config") || r.has("var/tmp") != c.conflict {
			t.Errorf("%q leaves\n%s", c.version, dump(t, dir))
		}
	}
}

func TestDeleteRefusesTargets(t *testing.T) {
	top := build(t, "home/me/site", "/", "link", "->home/me", "state/db", "/")
	t.Setenv("HOME", top+"/link")
	options := Options{Update: true, Delete: true, IsStateDir: isNamedState}
	for dir, refused := range map[string]bool{"home": true, "home/me": true, "link": true, "state": true, "state/db": true, "home/me/site": false} {
		if _, err := DryRun(t.Context(), filepath.Join(top, dir), encode(t, of()), options); (err != nil) != refused {
			t.Errorf("%s: %v", dir, err)
		}
	}
	if kind := newGuard(options).classifyTarget("/"); kind != "the root directory" {
		t.Errorf("/ is %q", kind)
	}
}
