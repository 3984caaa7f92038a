package state

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/base/formats"
)

// A state directory from a newer release, with a key in an unknown format, is rejected and left
// untouched.
func TestStateRejectsNewerFormat(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	stamp := `{"formats":{"the key":2,"the datastore":1,"the published files":1},"program":"tapestry v9.1.0"}`
	write(formatsFile, stamp)
	write(keyFile, "a key of another kind")
	write(filepath.Join("tmp", "half"), "half a file")

	_, err := Lock(dir)
	_, keyErr := ReadKey(dir)
	for _, err := range []error{err, keyErr} {
		if !errors.Is(err, formats.ErrNewer) || !strings.Contains(err.Error(), "format 2 of the key") || !strings.Contains(err.Error(), "run tapestry v9.1.0") {
			t.Errorf("the error is %v", err)
		}
	}
	for name, want := range map[string]string{formatsFile: stamp, keyFile: "a key of another kind", filepath.Join("tmp", "half"): "half a file"} {
		if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || string(got) != want {
			t.Errorf("%s has %q, %v", name, got, err)
		}
	}
}

func TestStateWithoutFormatsFileIsStamped(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		unlock, err := Lock(dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := unlock(); err != nil {
			t.Fatal(err)
		}
		if next, err := checkFormats(dir); err != nil || next != nil {
			t.Errorf("the directory should get the stamp %q, %v", next, err)
		}
	}
}
