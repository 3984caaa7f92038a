package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/blakesmith/ar"
)

// The package is reproducible, and its binary runs the demo in an otherwise empty root directory.
func TestPackageIsReproducibleAndSelfContained(t *testing.T) {
	platform := "linux/" + runtime.GOARCH
	first, second := t.TempDir(), t.TempDir()
	for _, out := range []string{first, second} {
		if err := release("../..", out, []string{platform}); err != nil {
			t.Fatal(err)
		}
	}
	sums, err := os.ReadFile(filepath.Join(first, "SHA256SUMS"))
	if err != nil {
		t.Fatal(err)
	}
	if again, _ := os.ReadFile(filepath.Join(second, "SHA256SUMS")); !bytes.Equal(sums, again) || bytes.Count(sums, []byte("\n")) != 3 {
		t.Errorf("first build:\n%ssecond build:\n%s", sums, again)
	}
	packages, err := filepath.Glob(filepath.Join(first, "*.deb"))
	if err != nil || len(packages) != 1 {
		t.Fatalf("packages %v: %v", packages, err)
	}
	root := t.TempDir()
	unpack(t, packages[0], root)
	for _, name := range []string{
		"usr/lib/systemd/system/tapestry.service", "usr/share/man/man1/tapestry-publish.1.gz", "usr/share/man/man1/tapestry.1.gz",
		"usr/lib/systemd/user/tapestry.service", "usr/share/bash-completion/completions/tapestry", "usr/share/doc/tapestry/THIRD-PARTY-LICENSES.gz",
	} {
		if s, err := os.Stat(filepath.Join(root, name)); err != nil || s.Size() < 200 {
			t.Errorf("%s: %v, %v", name, s, err)
		}
	}
	if s, err := os.Stat(filepath.Join(root, "usr/bin/tapestry")); err != nil {
		t.Error(err)
	} else if s.Size() > 55_000_000 {
		t.Errorf("the binary has %d bytes, want at most 55 MB", s.Size())
	} else {
		t.Logf("the binary has %d bytes", s.Size())
	}
	unit, _ := os.ReadFile(filepath.Join(root, "usr/lib/systemd/system/tapestry.service"))
	if !bytes.Contains(unit, []byte("ExecStart=/usr/bin/tapestry daemon")) || bytes.Contains(unit, []byte("/usr/local")) {
		t.Errorf("unit file:\n%s", unit)
	}
	if err := os.MkdirAll(filepath.Join(root, "tmp"), 0o777); err != nil {
		t.Fatal(err)
	}
	run := inChroot(t, root, "/usr/bin/tapestry", "demo", "--nodes", "6", "--dir", "/usr/share/man/man1")
	text, err := run.CombinedOutput()
	if err != nil || !strings.Contains(string(text), "Everything was found and verified") {
		t.Errorf("%s: %v\n%s", run, err, text)
	}
	text, err = inChroot(t, root, "/usr/bin/tapestry", "sim").CombinedOutput()
	if err == nil || !strings.Contains(string(text), "go install") {
		t.Errorf("subcommand missing from the slim build: %v\n%s", err, text)
	}
}

func TestResetOutputDirKeepsUnrelatedFiles(t *testing.T) {
	out := t.TempDir()
	unrelated := filepath.Join(out, "unrelated")
	if err := os.WriteFile(unrelated, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := resetOutputDir(out); err == nil {
		t.Error("a directory with unrelated files was emptied")
	}
	if _, err := os.Stat(unrelated); err != nil {
		t.Error(err)
	}
	if err := os.WriteFile(filepath.Join(out, checksumFile), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := resetOutputDir(out); err == nil {
		t.Error("an unrelated file beside a release was deleted")
	}
	if err := os.Rename(unrelated, filepath.Join(out, "tapestry_0.1.0_amd64.deb")); err != nil {
		t.Fatal(err)
	}
	if err := resetOutputDir(out); err != nil {
		t.Error(err)
	}
}

// inChroot returns a command that runs with root as its root directory.
func inChroot(t *testing.T, root string, command ...string) *exec.Cmd {
	t.Helper()
	if os.Getuid() == 0 {
		return exec.Command("chroot", append([]string{root}, command...)...)
	}
	return exec.Command("unshare", append([]string{"--map-root-user", "--root", root}, command...)...)
}

// unpack extracts the files of a .deb package into root.
func unpack(t *testing.T, name, root string) {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for parts := ar.NewReader(f); ; {
		h, err := parts.Next()
		if err != nil {
			t.Fatalf("%s has no data archive: %v", name, err)
		}
		if !strings.HasPrefix(h.Name, "data.tar.gz") {
			continue
		}
		packed, err := gzip.NewReader(parts)
		if err != nil {
			t.Fatal(err)
		}
		extract(t, tar.NewReader(packed), root)
		return
	}
}

func extract(t *testing.T, files *tar.Reader, root string) {
	t.Helper()
	for {
		h, err := files.Next()
		if err == io.EOF {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		to := filepath.Join(root, filepath.FromSlash(h.Name))
		if h.Typeflag == tar.TypeDir {
			err = os.MkdirAll(to, 0o755)
		} else {
			var data []byte
			if data, err = io.ReadAll(files); err == nil {
				err = os.WriteFile(to, data, h.FileInfo().Mode())
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
