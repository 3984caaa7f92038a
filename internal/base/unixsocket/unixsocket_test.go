package unixsocket

import (
	"os"
	"path/filepath"
	"runtime"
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

// pathOf returns a relative path of the given length in an existing directory.
func pathOf(t *testing.T, length int) string {
	dir := strings.Repeat("d", length-len("/s"))
	must(t, os.MkdirAll(dir, 0o700))
	return filepath.Join(dir, "s")
}

func connect(t *testing.T, path string) {
	t.Helper()
	c, err := Dial(t.Context(), path)
	must(t, err)
	c.Close()
}

func TestSocketStaysAtItsPath(t *testing.T) {
	ostest.SkipInWine(t, "symbolic links")
	root := t.TempDir()
	t.Chdir(root)
	for _, length := range []int{3, maxAddress - 1, maxAddress, maxAddress + 1, maxAddress + 30} {
		path := pathOf(t, length)
		l, err := Listen(path)
		must(t, err)
		connect(t, path)
		connect(t, filepath.Join(root, path))
		if _, err := Listen(path); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("a second listener at %s: %v", path, err)
		}
		must(t, l.Close())
		if _, err := Dial(t.Context(), path); !NoListener(err) {
			t.Errorf("%s after Close: %v", path, err)
		}
		successor, err := Listen(path)
		must(t, err)
		l.Close()
		connect(t, path)
		must(t, successor.Close())
	}
}

func TestDialWithUnusableTempDir(t *testing.T) {
	ostest.SkipInWine(t, "symbolic links")
	t.Chdir(t.TempDir())
	path := pathOf(t, maxAddress+1)
	l, err := Listen(path)
	must(t, err)
	defer l.Close()
	for _, dir := range []string{"missing", filepath.Dir(path)} {
		t.Setenv("TMPDIR", dir)
		connect(t, path)
	}
}

func TestAddressIsPrivateAndTemporary(t *testing.T) {
	t.Chdir(t.TempDir())
	path := pathOf(t, maxAddress+1)
	a, err := newAddress(path)
	must(t, err)
	dir := filepath.Dir(a.link)
	info, err := os.Lstat(dir)
	must(t, err)
	if runtime.GOOS != "windows" && info.Mode().Perm() != 0o700 {
		t.Errorf("the directory has mode %v", info.Mode())
	}
	a.release()
	must(t, os.Mkdir(dir, 0o700)) // It fails unless the directory is gone.
	defer a.release()
	if a.create(path) == nil {
		t.Error("an existing directory was used")
	}
}

func TestNameTooLong(t *testing.T) {
	name := strings.Repeat("s", maxAddress)
	must(t, CheckLength(name))
	if CheckLength(name+"s") == nil {
		t.Error("a name that fits no address was accepted")
	}
}

func TestNoListenerInMissingDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	if _, err := Dial(t.Context(), filepath.Join("missing", "s")); !NoListener(err) {
		t.Errorf("got %v", err)
	}
}
