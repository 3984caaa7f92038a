package share

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/state/ldbstore"
)

// A fileFixture is a Service with a directory to publish. The test runs the checks itself.
type fileFixture struct {
	*testing.T
	s          *Service
	key        crypto.PrivKey
	state, dir string
}

func newFileFixture(t *testing.T) *fileFixture {
	key, _, err := crypto.GenerateEd25519Key(nil)
	f := &fileFixture{T: t, key: key, state: t.TempDir(), dir: t.TempDir()}
	f.must(err)
	f.restart()
	t.Cleanup(f.stop)
	return f
}

func (f *fileFixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fileFixture) stop() {
	if f.s != nil {
		f.must(errors.Join(f.s.node.Close(), f.s.cfg.Host.Close(), f.s.cfg.Datastore.Close()))
	}
}

func (f *fileFixture) restart() {
	f.stop()
	ds, err := ldbstore.Open(filepath.Join(f.state, "datastore"), func(error) {})
	f.must(err)
	h, err := libp2p.New(libp2p.Identity(f.key), libp2p.ListenAddrStrings("/ip4/127.0.0.1/tcp/0"))
	f.must(err)
	node, err := tapestry.New(h, tapestry.WithDatastore(ds), tapestry.WithoutJoinWait())
	f.must(err)
	f.s, err = Open(f.Context(), Config{
		Node: node, Host: h, Datastore: ds, Network: "main", StateDir: f.state,
		Log: slog.New(slog.DiscardHandler), IsStateDir: func(dir string) bool { return dir == f.state },
	})
	f.must(err)
	f.must(node.Join(f.Context()))
	f.must(node.WaitReady(f.Context()))
}

func (f *fileFixture) write(name, data string, modified time.Time) {
	path := filepath.Join(f.dir, name)
	f.must(errors.Join(os.WriteFile(path, []byte(data), 0o666), os.Chtimes(path, modified, modified)))
}

func (f *fileFixture) publish() {
	f.Helper()
	_, err := f.s.Publish(f.Context(), control.PublishRequest{Paths: []string{f.dir}})
	f.must(err)
}

// want checks that the node publishes exactly the given contents.
func (f *fileFixture) want(contents ...string) {
	f.Helper()
	var got, want []string
	for g := range f.s.node.Published() {
		got = append(got, g.String())
	}
	for _, data := range contents {
		want = append(want, guidOf(data).String())
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		f.Fatalf("published %v; want %q, %v", got, contents, want)
	}
}

func guidOf(data string) tapestry.GUID { return tapestry.GUIDFromBytes([]byte(data)) }

// wantServed checks whether the daemon serves the given contents.
func (f *fileFixture) wantServed(served bool, contents ...string) {
	f.Helper()
	for _, data := range contents {
		if _, err := f.s.index.Size(guidOf(data)); err == nil != served {
			f.Fatalf("%q: served is not %v: %v", data, served, err)
		}
	}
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
	f := newFileFixture(t)
	for _, name := range []string{"lost", "kept", "again"} {
		f.write(name, name, time.Now())
	}
	f.publish()
	lost, kept, again := guidOf("lost"), guidOf("kept"), guidOf("again")
	known, err := f.s.store.read(t.Context())
	f.must(err)
	f.must(f.s.store.remove(t.Context(), append(known[lost], known[again]...)))
	f.restart()
	_, err = f.s.Publish(t.Context(), control.PublishRequest{Paths: []string{filepath.Join(f.dir, "again")}})
	f.must(err)
	// The lost object is withdrawn in the background. The limit is generous, for loaded hosts.
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); {
		left := make(map[tapestry.GUID]bool)
		for g := range f.s.node.Published() {
			left[g] = f.s.index.Has(g)
		}
		if maps.Equal(left, map[tapestry.GUID]bool{kept: true, again: true}) {
			return
		}
		<-time.After(20 * time.Millisecond) // realtime: polls a real node
	}
	t.Error("a lost object is still published, or a kept one is not")
}

// If the daemon stops or drains while an already published file is being published again, the file
// is still served after a restart.
func TestRestartAfterInterruptedPublish(t *testing.T) {
	for name, stop := range map[string]func(*tapestry.Node, context.Context) error{
		"shutdown": (*tapestry.Node).Shutdown,
		"drain": func(n *tapestry.Node, ctx context.Context) error {
			_, err := n.Drain(ctx)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFileFixture(t)
			f.write("file", "bytes", time.Now())
			f.publish()
			f.must(f.s.lockFiles(t.Context()))
			q := control.PublishRequest{Paths: []string{f.dir}}
			begun, ended := make(chan struct{}), make(chan error)
			go func() {
				_, err := f.s.Publish(observedContext{t.Context(), sync.OnceFunc(func() { close(begun) })}, q)
				ended <- err
			}()
			<-begun
			err := stop(f.s.cfg.Node, t.Context())
			f.s.unlockFiles()
			if again := <-ended; err != nil || again == nil {
				t.Fatalf("%s: %v; published again: %v", name, err, again)
			}
			f.restart()
			f.wantServed(true, "bytes")
		})
	}
}

func TestDirectoryRecordGoesWithItsLastFile(t *testing.T) {
	f := newFileFixture(t)
	dir, other, empty := t.TempDir(), t.TempDir(), t.TempDir()
	f.must(os.Mkdir(filepath.Join(dir, "sub"), 0o777))
	files := []control.Object{
		{GUID: guidOf("one"), Path: filepath.Join(dir, "a")},
		{GUID: guidOf("two"), Path: filepath.Join(dir, "sub", "b")},
	}
	f.must(os.WriteFile(files[0].Path, []byte("one"), 0o666))
	f.must(os.WriteFile(files[1].Path, []byte("two"), 0o666))
	f.must(os.WriteFile(filepath.Join(other, "copy"), []byte("two"), 0o666))
	_, err := f.s.Publish(t.Context(), control.PublishRequest{Paths: []string{dir, other, empty}})
	f.must(err)
	want := func(dir string, recorded bool) {
		t.Helper()
		if has, err := f.s.store.roots.Has(t.Context(), dirKey(dir)); has != recorded || err != nil {
			t.Errorf("%s: recorded: %t, %v", dir, has, err)
		}
	}
	want(empty, false)
	for i := range files {
		_, err := f.s.Unpublish(t.Context(), control.UnpublishRequest{Files: files[i : i+1]})
		f.must(err)
		want(dir, i == 0)
		want(other, true)
	}
}
