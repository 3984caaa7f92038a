package download

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/folder"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/space"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// Manifest returns the bytes of f if they are a folder's manifest, and nil otherwise.
func (f *File) Manifest() ([]byte, error) {
	start := make([]byte, len(folder.Magic)+1)
	if n, _ := f.ReadAt(start, 0); n < len(start) || string(start[:n-1]) != folder.Magic || start[n-1] < '0' || start[n-1] > '9' {
		return nil, nil
	}
	return io.ReadAll(io.NewSectionReader(f, 0, folder.MaxManifest+1)) // Decode rejects the extra byte.
}

// A Restored describes a restored folder.
type Restored struct {
	Files      int   `json:"files"`      // all regular files
	Size       int64 `json:"size"`       // of all files, in bytes
	Downloaded int64 `json:"downloaded"` // in this run, in bytes
}

// ToFolder restores in dir the tree that the manifest m with the GUID g describes. If some files
// cannot be downloaded, it restores the others and returns an error.
func ToFolder(ctx context.Context, d Daemon, g tapestry.GUID, m *folder.Manifest, dir string, force bool, progress func(done, total int64)) (Restored, error) {
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return Restored{}, fmt.Errorf("the object is a folder, but %s is a file: remove it, or choose another path", dir)
	}
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return Restored{}, err
	}
	unlock, ok := lockDir(dir)
	if !ok {
		return Restored{}, fmt.Errorf("another download is writing to %s", dir)
	}
	defer unlock()
	t, err := folder.Prepare(ctx, dir, m, force)
	if err != nil {
		return Restored{}, err
	}
	defer t.Close()
	if err := space.Require(dir, t.Growth()); err != nil {
		return Restored{}, err
	}
	r := &restorer{target: t, progress: progress}
	defer r.closePart()
	var result Restored
	for _, e := range m.Entries {
		if e.Kind == folder.File {
			result.Files, result.Size = result.Files+1, result.Size+e.Size
		}
	}
	missing := t.Missing()
	for _, e := range missing {
		r.total += e.Size
	}
	for r.entries = range slices.Chunk(missing, control.MaxDownloadItems) {
		q := control.DownloadRequest{Folder: g}
		for _, e := range r.entries {
			q.Items = append(q.Items, r.itemOf(e))
		}
		if err := d.Download(ctx, q, r.handle); err != nil {
			return result, fmt.Errorf("%w; run the command again to resume, or delete .tapestry-partial in %s", err, dir)
		}
	}
	result.Downloaded = r.received
	if err := t.Finish(); err != nil || r.failures == 0 {
		return result, err
	}
	return result, fmt.Errorf("the folder lacks %d of its files; the first is %w", r.failures, r.firstFailure)
}

// A restorer passes the frames of downloads to a folder.Target.
type restorer struct {
	target   *folder.Target
	entries  []folder.Entry // the items of the current request
	part     part           // the file of partOf; File is nil if none is open
	partOf   *folder.Entry
	progress func(done, total int64)

	done, total  int64 // bytes of complete files, and of all
	received     int64
	failures     int
	firstFailure error
}

func (r *restorer) itemOf(e folder.Entry) transfer.Item {
	item := transfer.Item{GUID: tapestry.GUID(e.SHA256[:]), Checkpoint: transfer.Checkpoint{Size: e.Size}}
	if e.Size <= transfer.ChunkSize {
		return item
	}
	if f, err := r.target.Root().OpenFile(r.target.TempName(e), os.O_RDWR, 0); err == nil {
		defer f.Close()
		if c, _ := (&part{File: f}).checkpoint(item.GUID); c.Size == e.Size { // Otherwise it restarts.
			item.Checkpoint = c
		}
	}
	return item
}

func (r *restorer) handle(f control.Frame) error {
	e := &r.entries[f.Item]
	switch {
	case f.Done != nil && f.Done.Size == e.Size && r.partOf == e:
		return r.commit(e)
	case f.Done != nil && f.Done.Size == e.Size: // Its last chunk has completed it.
		return nil
	case f.Done != nil:
		r.fail(e, fmt.Errorf("it has %d bytes, but the manifest says %d", f.Done.Size, e.Size))
		return nil
	case f.Failed != nil:
		r.fail(e, f.Failed)
		return nil
	case f.Offset+int64(len(f.Data)) > e.Size: // The server or the manifest lies. Done or Failed follows.
		return nil
	}
	r.received += int64(len(f.Data))
	r.progress(r.done+f.Progress(), r.total)
	if f.Verified && int64(len(f.Data)) == e.Size {
		r.closePart()
		r.done += e.Size
		return r.target.Write(*e, f.Data)
	}
	if r.partOf != e {
		r.closePart()
		file, err := r.target.Root().OpenFile(r.target.TempName(*e), os.O_RDWR|os.O_CREATE, 0o666)
		if err != nil {
			return err
		}
		r.part, r.partOf = part{File: file}, e
	}
	if err := r.part.write(f); err != nil || !f.Verified || f.Offset > 0 {
		return err
	}
	return r.commit(e)
}

func (r *restorer) commit(e *folder.Entry) error {
	err := r.part.Truncate(e.Size)
	if err == nil && e.Size > transfer.ChunkSize { // A later run repairs what a power failure destroys, but not cheaply.
		err = r.part.Sync()
	}
	err = errors.Join(err, r.part.Close())
	r.part, r.partOf, r.done = part{}, nil, r.done+e.Size
	if err != nil {
		return err
	}
	return r.target.Commit(*e)
}

func (r *restorer) fail(e *folder.Entry, err error) {
	if r.failures++; r.firstFailure == nil {
		r.firstFailure = fmt.Errorf("%q: %w", e.Path, err)
	}
}

func (r *restorer) closePart() {
	if r.partOf != nil {
		r.part.Close()
		r.part, r.partOf = part{}, nil
	}
}
