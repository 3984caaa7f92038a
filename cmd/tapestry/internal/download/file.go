package download

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/space"
	"github.com/tapestry-dolr/tapestry/internal/atomicfile"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A Daemon downloads files. A *control.Client is one.
type Daemon interface {
	control.Downloader
	Fetch(ctx context.Context, g tapestry.GUID) (io.ReadCloser, control.Fetched, error)
}

// A File is a complete download under a temporary name.
type File struct {
	control.Fetched
	part   part
	unlock func() // nil if the name is random
	placed bool
}

// ToDir downloads g to a temporary file in dir, resuming an earlier attempt. mode, if not nil, has
// the permissions that the file must have. progress is called with the bytes so far and the size.
func ToDir(ctx context.Context, d Daemon, g tapestry.GUID, dir string, mode fs.FileInfo, progress func(done, total int64)) (*File, error) {
	name, flags := filepath.Join(dir, ".tapestry-get-"+g.String()), os.O_RDWR
	unlock, ok := lock(name)
	if !ok {
		name, flags = name+"-"+rand.Text(), os.O_RDWR|os.O_CREATE|os.O_EXCL
	}
	f := &File{unlock: unlock}
	var err error
	if f.part.File, err = os.OpenFile(name, flags, 0o666); err == nil && mode != nil {
		err = f.part.Chmod(mode.Mode().Perm() | 0o600)
	}
	if path := new(fs.PathError); errors.As(err, &path) && path.Op == "open" {
		path.Op, path.Path = "create a file in", dir
	}
	if err == nil {
		err = f.receive(ctx, d, g, progress)
	}
	if err == nil && mode != nil {
		err = f.part.Chmod(mode.Mode().Perm())
	}
	if err == nil {
		return f, nil
	}
	if f.placed = f.part.resumable && ok; f.placed {
		err = fmt.Errorf("%w; run the command again to resume, or delete %s", err, name)
	}
	f.Close()
	return nil, err
}

func (f *File) receive(ctx context.Context, d Daemon, g tapestry.GUID, progress func(done, total int64)) error {
	resume, err := f.part.checkpoint(g)
	if err != nil {
		return err
	}
	var done *control.Fetched
	guard := space.NewGuard(f.part.File)
	q := control.DownloadRequest{Items: []transfer.Item{{GUID: g, Checkpoint: resume}}, MaxClaim: guard.MaxClaim()}
	err = d.Download(ctx, q, func(frame control.Frame) error {
		switch {
		case frame.Failed != nil:
			return frame.Failed
		case frame.Done != nil:
			done = frame.Done
			return nil
		}
		if err := guard.Admit(frame); err != nil {
			return err
		}
		progress(frame.Progress(), frame.Size)
		return f.part.write(frame)
	})
	switch {
	case errors.Is(err, control.ErrOldDaemon):
		return f.receiveInOrder(ctx, d, g)
	case err != nil:
		return err
	case done == nil:
		return errors.New("daemon response: the download has no result")
	}
	f.Fetched = *done
	return f.part.Truncate(f.Size)
}

func (f *File) receiveInOrder(ctx context.Context, d Daemon, g tapestry.GUID) error {
	body, got, err := d.Fetch(ctx, g)
	if err != nil {
		return err
	}
	defer body.Close()
	f.Fetched, f.part.resumable = got, false
	if err := f.part.Truncate(0); err != nil {
		return err
	}
	if err := space.Require(filepath.Dir(f.part.Name()), got.Size); err != nil {
		return err
	}
	return CopyVerified(f.part, body, g)
}

// CopyVerified copies the body of Daemon.Fetch and verifies its hash. The daemon has verified the
// file already, but the connection to the daemon can break too.
func CopyVerified(to io.Writer, body io.Reader, want tapestry.GUID) error {
	g, err := tapestry.GUIDFromReader(io.TeeReader(body, to))
	if err == nil && g != want {
		err = fmt.Errorf("the daemon sent %s instead of %s", g, want)
	}
	return err
}

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, offset int64) (int, error) { return f.part.ReadAt(p, offset) }

// Place renames the file to path, atomically and durably.
func (f *File) Place(path string) error {
	err := atomicfile.Place(f.part.File, path)
	f.placed = err == nil
	return err
}

// Close deletes the file, unless it has been placed. It is idempotent.
func (f *File) Close() {
	if f.part.File != nil {
		f.part.Close()
		if !f.placed {
			os.Remove(f.part.Name())
		}
	}
	if f.unlock != nil {
		f.unlock()
	}
	f.part.File, f.unlock = nil, nil
}
