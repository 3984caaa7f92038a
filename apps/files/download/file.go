package download

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/delta"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/apps/files/space"
	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// ErrNotFolder means that an object is a file, although a folder is required.
var ErrNotFolder = errors.New("the object is a file, not a folder")

// A Destination describes where a file is going.
type Destination struct {
	Dir, Name string
	// Old, if not nil, has the permissions that the file inherits.
	Old fs.FileInfo
	// Mask, if not nil, returns the permissions that the file must lack. Until then, it is private.
	Mask func() fs.FileMode
	// Basis, if not nil, opens an older version.
	Basis func(tapestry.GUID) (delta.Basis, error)
	// FolderOnly ends the download with ErrNotFolder if the object is too large for a manifest.
	FolderOnly bool
}

// A File is a complete download under a temporary name.
type File struct {
	control.Fetched
	to     Destination
	part   part
	unlock func() // nil if the name is random
	placed bool
}

// ToDir downloads an object to a temporary file in to.Dir, resuming an earlier attempt.
func (g *Getter) ToDir(ctx context.Context, guid tapestry.GUID, to Destination) (*File, error) {
	const perm = 0o600
	name, flags := filepath.Join(to.Dir, ".tapestry-get-"+guid.String()), os.O_RDWR
	unlock, ok := lock(name, perm)
	if !ok {
		name, flags = name+"-"+rand.Text(), os.O_RDWR|os.O_CREATE|os.O_EXCL
	}
	f := &File{to: to, unlock: unlock}
	var err error
	if f.part.File, err = os.OpenFile(name, flags, perm); err == nil {
		f.part.Chmod(perm) // An earlier run may have opened it to others. Not all file systems have modes.
	}
	if path := new(fs.PathError); errors.As(err, &path) && path.Op == "open" {
		path.Op, path.Path = "create a file in", to.Dir
	}
	if err == nil {
		err = f.receive(ctx, g, guid, to)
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

func (f *File) receive(ctx context.Context, g *Getter, guid tapestry.GUID, to Destination) error {
	resume, err := f.part.checkpoint(guid)
	if err != nil {
		return err
	}
	var done *control.Fetched
	awaitsMode := g.Share && !to.FolderOnly
	guard := space.NewGuard(f.part.File)
	q := control.DownloadRequest{Items: []transfer.Item{{GUID: guid, Checkpoint: resume}}}
	q.Share = g.sharing(to.Dir, [][][]byte{{[]byte(filepath.Base(f.part.Name())), []byte(to.Name)}})
	g.Delta.Dir = to.Dir
	g.Delta.Basis = to.Basis
	defer func() { g.Delta.Basis = nil }() // It may hold a large manifest.
	err = g.Daemon.Download(ctx, q, func(frame control.Frame) error {
		switch {
		case frame.Failed != nil:
			return frame.Failed
		case frame.Done != nil:
			done = frame.Done
			return nil
		case to.FolderOnly && frame.Verified && frame.Size > folder.MaxManifest:
			return ErrNotFolder
		}
		if err := guard.Admit(space.Write{Data: frame.Data, Done: frame.Progress(), Size: frame.Size, Verified: frame.Verified}); err != nil {
			return err
		}
		if awaitsMode && frame.Size > transfer.ChunkSize { // The daemon of another user passes on what it can read.
			awaitsMode = false
			if perm, err := f.mode(); err == nil {
				f.part.Chmod(perm | 0o600)
			}
		}
		g.Progress(frame.Progress(), frame.Size)
		return f.part.write(frame)
	})
	switch {
	case err != nil:
		return err
	case done == nil:
		return errors.New("daemon response: the download has no result")
	}
	f.Fetched = *done
	return f.part.Truncate(f.Size)
}

// CopyVerified copies body, and returns an error unless its SHA-256 begins with want. The daemon
// verifies only the GUID, and the connection to it can break too.
func CopyVerified(to io.Writer, body io.Reader, want []byte) error {
	h := sha256.New()
	_, err := io.Copy(io.MultiWriter(h, to), body)
	if sum := h.Sum(nil); err == nil && !bytes.HasPrefix(sum, want) {
		err = fmt.Errorf("the content has the SHA-256 %x instead of %x", sum, want)
	}
	return err
}

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, offset int64) (int, error) { return f.part.ReadAt(p, offset) }

// mode returns the permissions of the old file, or else of a new one, less the mask.
func (f *File) mode() (fs.FileMode, error) {
	info := f.to.Old
	if info == nil { // A default ACL may override the umask.
		probe, err := os.OpenFile(f.part.Name()+"-"+rand.Text(), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
		if err != nil {
			return 0, err
		}
		info, err = probe.Stat()
		if err := errors.Join(err, probe.Close(), os.Remove(probe.Name())); err != nil {
			return 0, err
		}
	}
	if f.to.Mask == nil {
		return info.Mode().Perm(), nil
	}
	return info.Mode().Perm() &^ f.to.Mask(), nil
}

// Place gives the file its permissions, and renames it to path, atomically and durably.
func (f *File) Place(path string) error {
	perm, err := f.mode()
	if err != nil {
		return err
	}
	f.part.Chmod(perm) // If this fails, the file stays private, or its file system has no modes.
	err = atomicfile.Place(f.part.File, path)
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
