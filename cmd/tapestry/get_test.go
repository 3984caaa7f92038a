package main

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// put calls writeFile with the body text and the expected hash of whole.
func put(path, text, whole string) error {
	return writeFile(path, strings.NewReader(text), control.Fetched{GUID: tapestry.GUIDFromBytes([]byte(whole))})
}

// checkFiles checks that dir contains exactly the files in want, apart from symbolic links.
func checkFiles(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	for name, text := range want {
		if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || string(got) != text {
			t.Errorf("%s: %q, %v, want %q", name, got, err, text)
		}
	}
	all, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range all {
		if _, ok := want[e.Name()]; !ok && e.Type() != os.ModeSymlink {
			t.Errorf("%s was left behind", e.Name())
		}
	}
}

func TestWriteFileReplacesAtomically(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "got")
	for name, text := range map[string]string{"got": "old", "got.part": "mine"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o640); err != nil {
			t.Fatal(err)
		}
	}
	if err := put(path, "hal", "half"); err == nil {
		t.Error("a truncated file was accepted")
	}
	checkFiles(t, dir, map[string]string{"got": "old", "got.part": "mine"})
	if err := put(path, "new", "new"); err != nil {
		t.Error(err)
	}
	checkFiles(t, dir, map[string]string{"got": "new", "got.part": "mine"})
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o640 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
}

func TestWriteFileFollowsSymlinks(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "folder"), 0o700); err != nil {
		t.Fatal(err)
	}
	for link, to := range map[string]string{"first": "second", "second": "folder/file"} {
		if err := os.Symlink(to, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	for _, text := range []string{"made", "replaced"} {
		if err := put(filepath.Join(dir, "first"), text, text); err != nil {
			t.Error(err)
		}
		checkFiles(t, filepath.Join(dir, "folder"), map[string]string{"file": text})
	}
	if to, err := os.Readlink(filepath.Join(dir, "first")); err != nil || to != "second" {
		t.Errorf("the link points to %q, %v", to, err)
	}
}

func TestWriteFileToPipe(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(pipe, os.O_RDWR, 0) // open both ends, so that open does not block
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := put(pipe, "hello", "hello"); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Lstat(pipe); err != nil || info.Mode().Type() != os.ModeNamedPipe {
		t.Fatalf("the pipe was replaced: %v, %v", info, err)
	}
	got := make([]byte, 5)
	if _, err := f.Read(got); err != nil || string(got) != "hello" {
		t.Errorf("%q, %v", got, err)
	}
}
