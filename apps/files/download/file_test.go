package download

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// fakeDaemon has one file. It fails after budget chunks.
type fakeDaemon struct {
	data         []byte
	budget, sent int
}

func (d *fakeDaemon) Download(_ context.Context, q control.DownloadRequest, emit func(control.Frame) error) error {
	h, size := transfer.NewHasher(), int64(len(d.data))
	h.Write(d.data)
	end := q.Items[0].Offset
	if end == 0 {
		end = size
	}
	for ; end > 0; d.sent++ {
		if d.sent == d.budget {
			return io.ErrClosedPipe
		}
		at := transfer.Checkpoint{Size: size, Offset: (end - 1) / transfer.ChunkSize * transfer.ChunkSize}
		if at.Offset > 0 {
			at.State = h.States()[at.Offset/transfer.ChunkSize-1]
		}
		if err := emit(control.Frame{Checkpoint: at, Data: d.data[at.Offset:end], Verified: true}); err != nil {
			return err
		}
		end = at.Offset
	}
	return emit(control.Frame{Done: &control.Fetched{Size: size}})
}

func getter(d Daemon) *Getter {
	return &Getter{Daemon: d, Delta: new(Reuser), Progress: func(_, _ int64) {}}
}

func TestInterruptedFile(t *testing.T) {
	data := make([]byte, 4*transfer.ChunkSize+1)
	rand.NewChaCha8([32]byte{}).Read(data)
	g := tapestry.GUIDFromBytes(data)
	var unlock func() // of another download
	for name, c := range map[string]struct {
		between func(t *testing.T, part string) error
		chunks  int // that the second run needs
		left    int // files in the directory afterwards
	}{
		"resumes": {between: func(*testing.T, string) error { return nil }, chunks: 2, left: 1},
		"lost data": {chunks: 5, left: 1, between: func(_ *testing.T, part string) error {
			b, err := os.ReadFile(part)
			if err == nil {
				b[3*transfer.ChunkSize]++
				err = os.WriteFile(part, b, 0o600)
			}
			return err
		}},
		"in use": {chunks: 5, left: 2, between: func(_ *testing.T, part string) error {
			unlock, _ = lock(part, 0o666)
			return nil
		}},
		"planted link": {chunks: 5, left: 3, between: func(t *testing.T, part string) error {
			ostest.SkipOnWindows(t, "symbolic links without a privilege")
			return errors.Join(os.Rename(part, part+"x"), os.Symlink(part+"x", part))
		}},
		"hard link": {chunks: 5, left: 3, between: func(_ *testing.T, part string) error { return os.Link(part, part+"x") }},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			get := func(d *fakeDaemon) (*File, error) { return getter(d).ToDir(t.Context(), g, Destination{Dir: dir}) }
			if _, err := get(&fakeDaemon{data: data, budget: 3}); err == nil {
				t.Fatal("a truncated file was accepted")
			}
			if err := c.between(t, filepath.Join(dir, ".tapestry-get-"+g.String())); err != nil {
				t.Fatal(err)
			}
			d, path := &fakeDaemon{data: data, budget: 9}, filepath.Join(dir, "got")
			f, err := get(d)
			if err == nil {
				err = f.Place(path)
				f.Close()
			}
			if unlock != nil {
				unlock()
				unlock = nil
			}
			got, _ := os.ReadFile(path)
			left, _ := os.ReadDir(dir)
			if err != nil || !bytes.Equal(got, data) || d.sent != c.chunks || len(left) != c.left {
				t.Errorf("%d bytes from %d chunks, leaving %v: %v", len(got), d.sent, left, err)
			}
		})
	}
}
