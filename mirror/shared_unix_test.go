//go:build unix

package mirror_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// Each case replaces a shared file. The outside file has valid content, so only the origin's byte
// count shows whether it was used.
func TestShareIgnoresUnusableFiles(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		replace func(file, outside string) error
	}{
		{"link", func(file, outside string) error { return os.Symlink(outside, file) }},
		{"dangling link", func(file, _ string) error { return os.Symlink("missing", file) }},
		{"FIFO", func(file, _ string) error { return syscall.Mkfifo(file, 0o600) }},
		{"directory", func(file, _ string) error { return os.Mkdir(file, 0o700) }},
		{"linked directory", func(file, outside string) error {
			dir := filepath.Dir(file)
			return errors.Join(os.Remove(dir), os.Symlink(filepath.Dir(outside), dir))
		}},
		{"unreadable", func(file, _ string) error {
			err := os.WriteFile(file, nil, 0)
			if _, denied := os.ReadFile(file); err == nil && denied == nil { // root can read it
				return os.Remove(file)
			}
			return err
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testUnusableSharedFile(t, test.replace) })
		})
	}
}

func testUnusableSharedFile(t *testing.T, replace func(file, outside string) error) {
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	hub, data, dir := newRegistry(), layer(1, 1000), t.TempDir()
	sum := hub.modelFile("weights", data)
	file := filepath.Join(dir, "models--team--model", "blobs", sum)
	outside := filepath.Join(t.TempDir(), sum)
	check(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, data, 0o600))
	m := cluster(t, 1, hub, func(_ int, cfg *mirror.Config) { cfg.Shared = []string{dir} })[0]
	check(os.Rename(file, outside), replace(file, outside))
	checkBody(t, "before the next listing", m.get(weightsURL), data)
	if got := m.received(t)["origin"]; got != len(data) {
		t.Errorf("received %d bytes from the origin, want %d", got, len(data))
	}

	// A listing finds nothing, and a later one finds the unusable file as a new entry.
	check(os.Rename(dir, dir+".away"))
	time.Sleep(15 * time.Second) // bubble: that of the test
	check(os.Rename(dir+".away", dir))
	time.Sleep(15 * time.Second) // bubble: that of the test
	check(os.Remove(outside))
	hub.set(func() { hub.down = true })
	checkBody(t, "cached copy", m.get(weightsURL), data)
}
