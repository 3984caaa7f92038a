package daemon

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// startDaemon starts a daemon without joining.
func startDaemon(t *testing.T, state string) *Daemon {
	t.Helper()
	cfg, err := config.Load(config.Sources{Home: state, Flags: map[string]any{"state": state, "listen": []string{"/ip4/127.0.0.1/tcp/0"}}})
	if err != nil {
		t.Fatal(err)
	}
	d, err := Start(cfg, Options{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// observedContext calls begin whenever Done is called, which signals that a caller is about to
// block.
type observedContext struct {
	context.Context
	begin func()
}

func (w observedContext) Done() <-chan struct{} {
	w.begin()
	return w.Context.Done()
}

// A daemon whose file records are lost still starts. It withdraws the affected objects, except one
// that is published again right away.
func TestRestartWithLostFileRecords(t *testing.T) {
	var q control.PublishRequest
	for _, name := range []string{"lost", "kept", "again"} {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
		q.Paths = append(q.Paths, path)
	}
	state := t.TempDir()
	d := startDaemon(t, state)
	joined := d.Join(t.Context())
	r, err := (&api{d}).Publish(t.Context(), q)
	if err := errors.Join(joined, err); err != nil {
		t.Fatal(err)
	}
	lost, kept, again := r.Placed[0].GUID, r.Placed[1].GUID, r.Placed[2].GUID
	known, err := d.files.read(t.Context())
	if err := errors.Join(err, d.files.remove(t.Context(), append(known[lost], known[again]...)), d.Close()); err != nil {
		t.Fatal(err)
	}
	d = startDaemon(t, state)
	defer d.Close()
	joined = d.Join(t.Context())
	_, err = (&api{d}).Publish(t.Context(), control.PublishRequest{Paths: q.Paths[2:]})
	if err := errors.Join(joined, err); err != nil {
		t.Fatal(err)
	}
	// The lost object is withdrawn in the background. The limit is generous, for loaded hosts.
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); {
		left := make(map[tapestry.GUID]bool)
		for g := range d.node.Published() {
			left[g] = d.index.Has(g)
		}
		if maps.Equal(left, map[tapestry.GUID]bool{kept: true, again: true}) {
			return
		}
		<-time.After(20 * time.Millisecond)
	}
	t.Error("a lost object is still published, or a kept one is not")
}

// If the daemon stops or drains while an already published file is being published again, the file
// is still served after a restart.
func TestRestartAfterInterruptedPublish(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte("bytes"), 0o600); err != nil {
		t.Fatal(err)
	}
	q := control.PublishRequest{Paths: []string{path}}
	for name, stop := range map[string]func(*Daemon) error{
		"SIGTERM": (*Daemon).Leave,
		"drain": func(d *Daemon) error {
			_, err := (&api{d}).Drain(t.Context(), control.DrainRequest{})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			state := t.TempDir()
			d := startDaemon(t, state)
			err := d.Join(t.Context())
			first, published := (&api{d}).Publish(t.Context(), q)
			if err := errors.Join(err, published, d.lockFiles(t.Context())); err != nil {
				t.Fatal(err)
			}
			begun, ended := make(chan struct{}), make(chan error)
			go func() {
				_, err := (&api{d}).Publish(observedContext{t.Context(), sync.OnceFunc(func() { close(begun) })}, q)
				ended <- err
			}()
			<-begun
			err = stop(d)
			d.unlockFiles()
			if again := <-ended; err != nil || again == nil {
				t.Fatalf("%s: %v; published again: %v", name, err, again)
			}
			if err := d.Close(); err != nil {
				t.Fatal(err)
			}
			d = startDaemon(t, state)
			if g := first.Placed[0].GUID; !d.index.Has(g) {
				t.Errorf("%s is no longer served", g)
			}
			if err := d.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}
