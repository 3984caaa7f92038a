package localpath

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestIsRelative(t *testing.T) {
	for path, want := range map[string]bool{"a": true, "../a": true, "/a": false, `\a`: !isWindows, "D:a": !isWindows, `D:\a`: !isWindows} {
		if got := IsRelative(path); got != want {
			t.Errorf("%s: got %t, want %t", path, got, want)
		}
	}
}

func TestWithin(t *testing.T) {
	for _, c := range []struct {
		path, dir string
		want      bool
	}{{"/a", "/a", true}, {"/a/b", "/a", true}, {"/a", "/", true}, {"/ab", "/a", false}, {"/a", "/a/b", false}, {"/A/b", "/a", isWindows}} {
		if got := Within(filepath.FromSlash(c.path), filepath.FromSlash(c.dir)); got != c.want {
			t.Errorf("%s in %s: got %t, want %t", c.path, c.dir, got, c.want)
		}
	}
}

func TestCanonicalHasCaseOfDisk(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	must(t, os.Mkdir(filepath.Join(dir, "Photos"), 0o700))
	path := strings.ToLower(filepath.Join(dir, "Photos", "missing"))
	want := path
	if isWindows {
		want = filepath.Join(dir, "Photos", "missing")
	}
	if got, err := Canonical(path); got != want || err != nil {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

func TestOpenFileCanBeRenamedAndDeleted(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, os.WriteFile("a", []byte("data"), 0o600))
	f, err := Open("a")
	must(t, err)
	defer f.Close()
	must(t, os.Rename("a", "b"))
	must(t, os.Remove("b"))
	if data, err := io.ReadAll(f); string(data) != "data" {
		t.Errorf("got %q, %v", data, err)
	}
}
