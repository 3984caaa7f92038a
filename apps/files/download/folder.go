package download

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/delta"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// Manifest returns the bytes of f if they are a folder's manifest, and nil otherwise.
func (f *File) Manifest() ([]byte, error) {
	start := make([]byte, len(folder.Magic)+1)
	n, _ := f.ReadAt(start, 0)
	if !BeginsManifest(start[:n]) {
		return nil, nil
	}
	manifest := make([]byte, min(f.Size, folder.MaxManifest+1)) // Decode rejects the extra byte.
	_, err := f.ReadAt(manifest, 0)
	return manifest, err
}

// BeginsManifest reports whether start is the beginning of a manifest of any version.
func BeginsManifest(start []byte) bool {
	version, ok := bytes.CutPrefix(start, []byte(folder.Magic))
	return ok && len(version) > 0 && '0' <= version[0] && version[0] <= '9'
}

// A Restored describes a restored folder.
type Restored struct {
	folder.Report
	Downloaded int64 `json:"downloaded"` // in this run, in bytes
}

// ToFolder restores v in dir. If some entries fail, it goes on with the others, lists the failures
// in its result, and returns an error.
func (g *Getter) ToFolder(ctx context.Context, v folder.Version, dir string, options folder.Options) (Restored, error) {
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
	t, err := folder.Prepare(ctx, dir, v, options)
	if err != nil {
		return Restored{}, err
	}
	defer t.Close()
	r := &restorer{Getter: g, target: t, folder: tapestry.GUIDFromBytes(v.Manifest)}
	reused := g.Delta.Reused()
	if err := r.fetch(ctx, t.Missing()); err != nil {
		return Restored{}, fmt.Errorf("%w; run the command again to resume, or delete .tapestry-partial in %s", err, dir)
	}
	err = t.Finish()
	if err == nil && options.Delete {
		err = t.Verify(ctx)
	}
	switch {
	case errors.Is(err, context.Canceled):
		err = fmt.Errorf("%w; run the command again to resume", err)
	case err != nil && !errors.As(err, new(*folder.ConflictError)) && !errors.As(err, new(*folder.InexactError)):
		err = fmt.Errorf("%w; once that is fixed, run the command again to resume", err)
	}
	return Restored{t.Report(), max(r.received-(g.Delta.Reused()-reused), 0)}, err
}

// maxRequestPaths bounds the paths in one request, in bytes, so that the daemon accepts its size.
const maxRequestPaths = 4 << 20

// errAbandoned ends a request, so that the rest of a file that cannot be written is not sent.
var errAbandoned = errors.New("a file was abandoned")

// A restorer passes the frames of downloads to a folder.Target.
type restorer struct {
	*Getter
	target  *folder.Target
	folder  tapestry.GUID
	entries []folder.Entry // the items of the current request
	part    part           // the file of partOf, unless that is nil
	partOf  *folder.Entry

	done, total int64 // bytes of complete files, and of all
	received    int64
}

func (r *restorer) fetch(ctx context.Context, missing []folder.Entry) error {
	for _, e := range missing {
		r.total += e.Size
	}
	for len(missing) > 0 {
		n := r.requestLength(missing)
		switch err := r.request(ctx, missing[:n]); {
		case errors.Is(err, errAbandoned):
			missing = r.target.Missing()
		case err != nil:
			return err
		default:
			missing = missing[n:]
		}
	}
	return nil
}

// requestLength returns how many of entries go into the next request. They share a staging
// directory, so that their patches are kept on their own file system.
func (r *restorer) requestLength(entries []folder.Entry) (n int) {
	staging := path.Dir(r.target.TempName(entries[0]))
	for size := 0; n < min(len(entries), control.MaxDownloadItems) && size < maxRequestPaths; n++ {
		if path.Dir(r.target.TempName(entries[n])) != staging {
			break
		}
		size += len(entries[n].Path)
	}
	return n
}

func (r *restorer) request(ctx context.Context, entries []folder.Entry) error {
	defer r.closePart()
	r.entries = entries
	q := control.DownloadRequest{Folder: r.folder}
	indexes := make(map[tapestry.GUID]int, len(entries))
	var paths [][][]byte
	for i, e := range entries {
		q.Items = append(q.Items, r.itemOf(e))
		indexes[q.Items[i].GUID] = i
		paths = append(paths, [][]byte{[]byte(r.target.TempName(e)), []byte(e.Path)})
	}
	dir := r.target.Root().Name()
	q.Share = r.sharing(dir, paths)
	r.Delta.Dir = filepath.Dir(filepath.Join(dir, r.target.TempName(entries[0])))
	r.Delta.Basis = func(g tapestry.GUID) (delta.Basis, error) {
		return delta.FileBasis(r.target.OpenBasis(entries[indexes[g]]))
	}
	return r.Daemon.Download(ctx, q, r.handle)
}

func (r *restorer) itemOf(e folder.Entry) transfer.Item {
	item := transfer.Item{GUID: tapestry.GUID(e.SHA256[:]), Size: e.Size}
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
	case !r.target.Needs(*e): // Its last chunk has completed it, or it has failed.
		return nil
	case f.Done != nil && f.Done.Size == e.Size:
		return r.commit(e)
	case f.Done != nil:
		return r.target.Fail(*e, fmt.Errorf("it has %d bytes, but the manifest says %d", f.Done.Size, e.Size))
	case f.Failed != nil:
		return r.target.Fail(*e, f.Failed)
	case f.Offset+int64(len(f.Data)) > e.Size: // The server or the manifest lies. Done or Failed follows.
		return nil
	}
	r.received += int64(len(f.Data))
	r.Progress(r.done+f.Progress(), r.total)
	if f.Verified && int64(len(f.Data)) == e.Size {
		r.closePart()
		r.done += e.Size
		return r.target.Write(*e, f.Data)
	}
	err := r.openPart(e)
	if err == nil {
		err = r.part.write(f)
	}
	switch {
	case err != nil:
		return cmp.Or(r.target.Fail(*e, err), errAbandoned)
	case f.Verified && f.Offset == 0:
		return r.commit(e)
	}
	return nil
}

func (r *restorer) commit(e *folder.Entry) error {
	if err := r.openPart(e); err != nil {
		return r.target.Fail(*e, err)
	}
	err := r.part.Truncate(e.Size)
	if err == nil && e.Size > transfer.ChunkSize { // A later run repairs what a power failure destroys, but not cheaply.
		err = r.part.Sync()
	}
	err = cmp.Or(err, r.part.Close())
	r.partOf = nil
	r.done += e.Size
	if err != nil {
		return r.target.Fail(*e, err)
	}
	return r.target.Commit(*e)
}

func (r *restorer) openPart(e *folder.Entry) error {
	if r.partOf == e {
		return nil
	}
	r.closePart()
	file, err := r.target.Root().OpenFile(r.target.TempName(*e), os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return err
	}
	r.part = part{File: file}
	r.partOf = e
	return nil
}

func (r *restorer) closePart() {
	if r.partOf != nil {
		r.part.Close()
		r.part, r.partOf = part{}, nil
	}
}
