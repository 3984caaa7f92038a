//go:build unix

package folder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

func setUmask(t *testing.T, mask int) {
	old := syscall.Umask(mask)
	t.Cleanup(func() { syscall.Umask(old) })
}

func makePipe(t *testing.T, path string) { must(t, syscall.Mkfifo(path, 0o600)) }

// dropRoot makes permissions apply to a test that runs as root. It must precede t.TempDir.
func dropRoot(t *testing.T) {
	const nobody = 65534
	if os.Geteuid() != 0 || syscall.Seteuid(nobody) != nil { // A user namespace may have no other user.
		return
	}
	t.Cleanup(func() { must(t, syscall.Seteuid(0)) })
	if checkWriteAccess(os.TempDir()) != nil {
		t.Setenv("TMPDIR", "/tmp")
	}
}

func TestLoginAccounts(t *testing.T) {
	withKeys := build(t, ".ssh", "/")
	for a, want := range map[account]bool{
		{0, "/root", "/usr/sbin/nologin"}:       true,
		{1000, "/data/ann", "/bin/bash"}:        true,
		{1000, "/data/ldap", ""}:                true,
		{1001, "/home/sftp/", "/bin/false"}:     true,
		{1001, withKeys, "/bin/false"}:          true,
		{999, withKeys, "/bin/sh"}:              true,
		{999, "/opt/app", "/bin/sh"}:            false,
		{33, withKeys, "/usr/sbin/nologin"}:     false,
		{1001, "/opt/app", "/usr/sbin/nologin"}: false,
	} {
		if got := a.isLogin(1000); got != want {
			t.Errorf("%v is a login account: %v", a, got)
		}
	}
	got := parseAccounts("# x\n+::::::\nroot:x:0:33::/root:/bin/sh\nwww:x:33:33::/var/www:/bin/false\r\n")
	if want := []account{{0, "/root", "/bin/sh"}, {33, "/var/www", "/bin/false"}}; !slices.Equal(got, want) {
		t.Errorf("the accounts are %v", got)
	}
	if got := firstLoginUID("#UID_MIN 1\nSYS_UID_MIN 100\nUID_MIN\t\t 500\n"); got != 500 {
		t.Errorf("UID_MIN is %d", got)
	}
}

func TestInheritedPermissions(t *testing.T) {
	setUmask(t, 0o022)
	for _, c := range []struct {
		stranger  int // is added to the user and group of the old file
		old, want fs.FileMode
	}{{0, 0o640, 0o640}, {1, 0o640, 0o600}, {1, 0o644, 0o644}, {0, 0o200, 0o600}} {
		src := build(t, "a", "1", "b", "22") // See supply.
		// Only a privileged user can keep a stranger's ownership.
		info, err := os.Stat(src)
		must(t, err)
		want := owner{ownerOf(info).user + c.stranger, ownerOf(info).group + c.stranger}
		probe := t.TempDir()
		if c.stranger > 0 && os.Chown(probe, -1, want.group) == nil {
			c.want = c.old
		}
		permitted := os.Chown(probe, want.user, want.group) == nil
		r := newReplica(t, build(t, "a", "old", "b", "old"))
		r.Force = true
		must(t, os.Chmod(filepath.Join(r.dir, "a"), c.old))
		must(t, os.Chmod(filepath.Join(r.dir, "b"), c.old))
		target := r.prepare(src)
		for _, o := range target.plan.replace {
			o.owner.user += c.stranger
			o.owner.group += c.stranger
		}
		supply(t, src, target)
		must(t, errors.Join(target.Finish(), target.Close()))
		wantTree(t, r.dir, fmt.Sprintf("\"/a\" %v \"1\"\n\"/b\" %[1]v \"22\"\n", c.want))
		for _, name := range []string{"a", "b"} {
			info, err := os.Stat(filepath.Join(r.dir, name))
			must(t, err)
			if warnings := target.Report().Warnings; (ownerOf(info) == want) != permitted || (warnings == nil) != permitted {
				t.Errorf("%+v: %s belongs to %v, and the warnings are %q", c, name, ownerOf(info), warnings)
			}
		}
	}
}

func TestStrangerDoesNotInheritPrivateFile(t *testing.T) {
	src := build(t, "key", "secret")
	must(t, os.Chmod(filepath.Join(src, "key"), 0o600))
	r := &replica{t, build(t, "key", "bait"), Options{Force: true, Records: t.TempDir()}}
	target := r.prepare(src)
	target.plan.replace["key"].owner.user++
	supply(t, src, target)
	must(t, errors.Join(target.Finish(), target.Close()))
	info, err := os.Stat(filepath.Join(r.dir, "key"))
	must(t, err)
	if warnings := target.Report().Warnings; !ownerOf(info).isUser() || len(warnings) != 1 {
		t.Errorf("the key belongs to %v, and the warnings are %q", ownerOf(info), warnings)
	}
}
