package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
)

// recordSyncs replaces fsync to record the names of the synced files. Syncing a directory returns
// err.
func recordSyncs(t *testing.T, err error) *[]string {
	t.Helper()
	real, synced := fsync, new([]string)
	t.Cleanup(func() { fsync = real })
	fsync = func(f *os.File) error {
		info, statErr := f.Stat()
		if statErr != nil {
			return statErr
		}
		*synced = append(*synced, filepath.Base(f.Name()))
		if info.IsDir() {
			return err
		}
		return real(f)
	}
	return synced
}

func place(dir string) error { return Write(filepath.Join(dir, "file"), []byte("whole")) }

// wantWhole checks that dir holds only the file that place writes.
func wantWhole(t *testing.T, dir string) {
	t.Helper()
	entries, _ := os.ReadDir(dir)
	b, err := os.ReadFile(filepath.Join(dir, "file"))
	if err != nil || string(b) != "whole" || len(entries) != 1 {
		t.Fatalf("%q, %v, in %v", b, err, entries)
	}
	if info, err := entries[0].Info(); err != nil || (info.Mode() != 0o600 && runtime.GOOS != "windows") {
		t.Errorf("%v, %v; want mode 0600", info, err)
	}
}

func TestPlaceSyncsFileThenDirectory(t *testing.T) {
	synced, dir := recordSyncs(t, nil), t.TempDir()
	if err := place(dir); err != nil {
		t.Fatal(err)
	}
	if s := *synced; len(s) != 2 || !strings.HasPrefix(s[0], "file.") || s[1] != filepath.Base(dir) {
		t.Errorf("synced %v, want the temporary file and then the directory", s)
	}
	wantWhole(t, dir)
}

func TestRewriteAfterCrashAndFailure(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path+".new", []byte("left by a crash"), 0o600); err != nil {
		t.Fatal(err)
	}
	rewrite := func(text string, result error) {
		err := Rewrite(path, func(f *os.File) error {
			_, err := f.WriteString(text)
			return errors.Join(err, result)
		})
		if !errors.Is(err, result) {
			t.Errorf("got %v, want %v", err, result)
		}
		wantWhole(t, filepath.Dir(path))
	}
	rewrite("whole", nil)
	rewrite("part", syscall.ENOSPC)
}

func TestPlaceIgnoresUnsupportedDirectorySync(t *testing.T) {
	recordSyncs(t, &os.PathError{Op: "sync", Err: syscall.EINVAL})
	if err := place(t.TempDir()); err != nil {
		t.Error(err)
	}
	recordSyncs(t, &os.PathError{Op: "sync", Err: syscall.EIO})
	if err := place(t.TempDir()); !errors.Is(err, syscall.EIO) {
		t.Errorf("a broken disk: %v", err)
	}
}
