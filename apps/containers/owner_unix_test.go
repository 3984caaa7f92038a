//go:build unix

package containers_test

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestOwnerStays(t *testing.T) {
	t.Parallel()
	o := options(system(t, samples["docker"]))
	path, uid, gid := filepath.Join(o.Root, daemonJSON), os.Getuid(), os.Getgid()
	if uid == 0 { // only root can give a file away
		uid, gid = 1234, 5678
	}
	must(t, os.Chown(path, uid, gid))
	apply(t, "docker", o)
	revert(t, "docker", o)
	var stat syscall.Stat_t
	if must(t, syscall.Stat(path, &stat)); int(stat.Uid) != uid || int(stat.Gid) != gid {
		t.Errorf("owner is %d:%d, want %d:%d", stat.Uid, stat.Gid, uid, gid)
	}
}
