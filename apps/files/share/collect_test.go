package share

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
)

// collect calls Service.collect without a hash cache or state directories.
func collect(ctx context.Context, disk fs.StatFS, paths []string) ([]content.Item, []control.Failure, error) {
	s := Service{cfg: Config{IsStateDir: func(string) bool { return false }}}
	c, err := s.collect(ctx, disk, control.PublishRequest{Paths: paths}, hashCache{})
	return c.items, c.failed, err
}

// faultyFS is a file system whose files are unreadable, vanish, or grow during a read, depending on
// their names.
type faultyFS struct{ osFS }

func (d faultyFS) Open(name string) (fs.File, error) {
	switch filepath.Base(name) {
	case "secret":
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrPermission}
	case "gone":
		return nil, errors.Join(os.Remove(name), &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist})
	case "growing":
		f, err := os.OpenFile(name, os.O_RDWR|os.O_APPEND, 0)
		return &growing{File: f, to: f}, err
	}
	return d.osFS.Open(name)
}

// growing is a file that is appended to during the first read.
type growing struct {
	fs.File
	to io.StringWriter
}

func (g *growing) Read(p []byte) (int, error) {
	n, err := g.File.Read(p)
	if g.to != nil {
		_, err = g.to.WriteString("more")
		g.to = nil
	}
	return n, err
}

// Files that are unreadable or change during hashing are listed as failed. The others are still
// collected.
func TestCollectSkipsUnreadableFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"a", "gone", "growing", "secret", "z"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(name), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	dangling := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink("nowhere", dangling); err != nil {
		t.Fatal(err)
	}
	items, failed, err := collect(t.Context(), faultyFS{}, []string{dangling, dir, filepath.Join(dir, "nosuch")})
	if err != nil {
		t.Fatal(err)
	}
	var good, bad []string
	for _, i := range items {
		good = append(good, filepath.Base(i.Name))
	}
	for _, f := range failed {
		bad = append(bad, filepath.Base(f.Path))
		if f.Reason == "" || !f.GUID.IsZero() {
			t.Errorf("%+v", f)
		}
	}
	if !slices.Equal(good, []string{"a", "z"}) || !slices.Equal(bad, []string{"link", "nosuch", "gone", "growing", "secret"}) {
		t.Errorf("collected %v, failed %v", good, bad)
	}
	if _, _, err := collect(t.Context(), faultyFS{}, []string{dangling, filepath.Join(dir, "secret")}); control.CodeOf(err) != control.BadRequest {
		t.Errorf("no readable path: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := collect(ctx, faultyFS{}, []string{dir}); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled context: %v", err)
	}
}

func TestCollectCancelsWithinLargeFile(t *testing.T) {
	large := filepath.Join(t.TempDir(), "large")
	if err := os.WriteFile(large, make([]byte, 1<<20), 0o666); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var last control.Progress
	ctx = control.WithProgress(ctx, func(p control.Progress) {
		last = p
		cancel()
	})
	if _, _, err := collect(ctx, osFS{}, []string{large}); !errors.Is(err, context.Canceled) {
		t.Errorf("%v", err)
	}
	if last.Total != 1<<20 || last.Done == 0 || last.Done == last.Total {
		t.Errorf("read %d of %d", last.Done, last.Total)
	}
}
