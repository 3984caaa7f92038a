package containers

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

func TestFindContainerd(t *testing.T) {
	ostest.SkipOnWindows(t, "the links in /proc")
	t.Parallel()
	proc := t.TempDir()
	for _, p := range []struct{ pid, uid, namespace, args string }{
		{"self", "0", "host", ""},
		{"1", "1000", "host", "--config /home/user.toml"},
		{"2", "0", "container", "--config /container.toml"},
		{"3", "0", "host", "--config /var/run/docker/containerd/containerd.toml"},
		{"4", "0", "host", "-l info -c=/etc/k0s/containerd.toml"},
	} {
		dir := filepath.Join(proc, p.pid)
		errs := []error{os.MkdirAll(filepath.Join(dir, "ns"), 0o755), os.Symlink(p.namespace, filepath.Join(dir, "ns/mnt"))}
		for name, text := range map[string]string{
			"comm": "containerd\n", "status": "\nUid:\t" + p.uid + "\t" + p.uid + "\t", "cmdline": strings.ReplaceAll("containerd "+p.args, " ", "\x00"),
			"stat": strings.Repeat("0 ", 21) + "100000", "../uptime": "87400.00 0",
		} {
			errs = append(errs, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
		}
		for _, err := range errs {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	earliest := time.Now().Add(-24 * time.Hour)
	p := findContainerd(proc)
	if p.config != "/etc/k0s/containerd.toml" || p.started.Before(earliest) || p.started.After(time.Now().Add(-24*time.Hour)) {
		t.Errorf("got %+v", p)
	}
}
