package disk

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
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

func place(t *testing.T, dir string) error {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, "part"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteString("whole"); err != nil {
		t.Fatal(err)
	}
	return Place(f, filepath.Join(dir, "file"))
}

func TestPlaceSyncsFileThenDirectory(t *testing.T) {
	synced, dir := recordSyncs(t, nil), t.TempDir()
	if err := place(t, dir); err != nil {
		t.Fatal(err)
	}
	if want := []string{"part", filepath.Base(dir)}; !slices.Equal(*synced, want) {
		t.Errorf("synced %v, want %v", *synced, want)
	}
	if b, err := os.ReadFile(filepath.Join(dir, "file")); err != nil || string(b) != "whole" {
		t.Errorf("%q, %v", b, err)
	}
}

func TestPlaceIgnoresUnsupportedDirectorySync(t *testing.T) {
	recordSyncs(t, &os.PathError{Op: "sync", Err: syscall.EINVAL})
	if err := place(t, t.TempDir()); err != nil {
		t.Error(err)
	}
	recordSyncs(t, &os.PathError{Op: "sync", Err: syscall.EIO})
	if err := place(t, t.TempDir()); !errors.Is(err, syscall.EIO) {
		t.Errorf("a broken disk: %v", err)
	}
}
