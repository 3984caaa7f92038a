//go:build unix

package chart

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofrs/flock"
)

func TestPrepareStateHidesDirectoryAndIgnoresLinkTargets(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(os.Chmod(dir, 0o755), os.Symlink("/nonexistent", filepath.Join(dir, "link"))); err != nil {
		t.Fatal(err)
	}
	if err := prepareState(dir, os.Getuid(), os.Getgid()); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("got %v, %v, want mode 0700", info, err)
	}
}

func TestRemoveStateWaitsForDaemon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		daemon := flock.New(filepath.Join(dir, lockFile))
		if err := daemon.Lock(); err != nil {
			t.Fatal(err)
		}
		done := make(chan error)
		go func() { done <- RemoveState(t.Context(), dir) }()
		time.Sleep(time.Minute)
		if _, err := os.Stat(dir); err != nil {
			t.Errorf("while the daemon runs: %v", err)
		}
		if err := errors.Join(daemon.Unlock(), <-done); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("after the daemon has exited: got %v, want no directory", err)
		}
		if err := RemoveState(t.Context(), dir); err != nil {
			t.Errorf("without a directory: %v", err)
		}
	})
}

func TestRemoveStateKeepsOtherDirectory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notes")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := RemoveState(t.Context(), filepath.Dir(path)); err == nil {
		t.Error("no error")
	}
	if _, err := os.Stat(path); err != nil {
		t.Error(err)
	}
}

// replay is an API server that sends its responses in order, and then repeats the last one. An
// empty response stands for 403.
type replay []string

func (r *replay) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if (*r)[0] == "" || req.URL.Path != "/apis/apps/v1/namespaces/ns/daemonsets/cleanup" || req.Header.Get("Authorization") != "Bearer token" {
		w.WriteHeader(http.StatusForbidden)
	}
	w.WriteString((*r)[0])
	if len(*r) > 1 {
		*r = (*r)[1:]
	}
	return w.Result(), req.Context().Err()
}

func TestWaitForDaemonSet(t *testing.T) {
	const (
		created = `{"status": {"desiredNumberScheduled": 0, "numberReady": 0}}`
		partial = `{"status": {"observedGeneration": 1, "desiredNumberScheduled": 3, "numberReady": 2}}`
		ready   = `{"status": {"observedGeneration": 1, "desiredNumberScheduled": 3, "numberReady": 3}}`
	)
	for want, responses := range map[string]replay{
		"":              {"", created, partial, ready},
		"2 of 3 pods":   {created, partial},
		"no pods":       {created},
		"403 Forbidden": {""},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			api := API{client: &http.Client{Transport: &responses}, url: "https://api.test", token: "token"}
			err := api.WaitForDaemonSet(ctx, "ns", "cleanup")
			if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
				t.Errorf("got %v, want %q", err, want)
			}
		})
	}
}
