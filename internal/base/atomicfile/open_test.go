package atomicfile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// openOld creates a file in dir that holds "old", and opens it.
func openOld(t *testing.T, dir string) *os.File {
	t.Helper()
	path := filepath.Join(dir, "file")
	must(t, os.WriteFile(path, []byte("old"), 0o600))
	f, err := OpenFile(path, os.O_RDONLY, 0)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

func wantOld(t *testing.T, f *os.File) {
	t.Helper()
	if b, err := io.ReadAll(f); string(b) != "old" {
		t.Errorf("the open file has %q, %v", b, err)
	}
}

func TestOpenFileSurvivesRenameAndRemoval(t *testing.T) {
	f, moved := openOld(t, t.TempDir()), filepath.Join(t.TempDir(), "moved")
	must(t, Rename(f.Name(), moved))
	must(t, os.Remove(moved))
	wantOld(t, f)
}

func TestOpenFileSurvivesReplacement(t *testing.T) {
	ostest.SkipInWine(t, "the replacement of an open file")
	dir := t.TempDir()
	f := openOld(t, dir)
	must(t, place(dir))
	wantOld(t, f)
	wantWhole(t, dir)
}

func TestOpenFileErrorHasWholePath(t *testing.T) {
	dir := t.TempDir()
	for _, path := range []string{filepath.Join(dir, "file"), filepath.Join(dir, "absent", "file")} {
		if _, err := ReadFile(path); !errors.Is(err, fs.ErrNotExist) || !strings.HasPrefix(err.Error(), "open "+path+": ") {
			t.Errorf("%s: %v", path, err)
		}
	}
}
