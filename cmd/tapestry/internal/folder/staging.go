package folder

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strconv"
)

// stagedName returns the path at which b.entries[i] is staged.
func (t *Target) stagedName(b *blob, i int) string {
	name := t.TempName(*b.entries[i])
	if i > 0 {
		name += "-" + strconv.Itoa(i)
	}
	return name
}

// blobAt returns the blob that is staged at p, or nil.
func (t *Target) blobAt(p string) *blob {
	sum, err := hex.DecodeString(path.Base(p))
	if err != nil || len(sum) != 32 {
		return nil
	}
	if b := t.bySum[[32]byte(sum)]; b != nil && t.stagedName(b, 0) == p {
		return b
	}
	return nil
}

// findStaged marks the blobs that an earlier run has completed on v.
func (t *Target) findStaged(v *volume) {
	names, _ := t.list(v.staging)
	for _, name := range names {
		if b := t.blobAt(join(v.staging, name)); b != nil {
			e := *b.entries[0]
			o, err := t.examine(t.stagedName(b, 0))
			b.staged = err == nil && o.mayEqual(e) && t.read(o) == nil && o.equals(e)
		}
	}
}

// filterStaging removes from the staging directory, if there is one, what keep rejects.
func (t *Target) filterStaging(v *volume, keep func(*occupant) bool) error {
	names, _ := t.list(v.staging)
	for _, name := range names {
		p := join(v.staging, name)
		if o, err := t.examine(p); err == nil && keep(o) {
			continue
		}
		if err := t.root.RemoveAll(p); err != nil {
			return err
		}
	}
	return nil
}

// unlinkStaging removes whatever would redirect writes to the staging directory.
func (t *Target) unlinkStaging(v *volume) error {
	if info, err := t.lstat(v.staging); err == nil && info.IsDir() && info.Mode()&ownerWrite == 0 {
		t.setMode(v.staging, info.Mode()|ownerWrite) // A chmod -R has reached it. If this fails, so do the writes.
	}
	return t.filterStaging(v, func(o *occupant) bool { return o.mode.IsRegular() && !o.linked })
}

// prepareStaging creates the staging directory, or removes what this run cannot use from it. The
// directory is private if any file is; otherwise a daemon of another user can serve from it.
func (t *Target) prepareStaging(v *volume) error {
	dir, err := t.cursor.enter(v.staging, t.mkdir)
	if err != nil {
		return err
	}
	if err := t.probeModes(v, dir); err != nil {
		return err
	}
	if t.private {
		info, err := dir.Stat(".")
		if err != nil {
			return err
		}
		if err := t.setMode(v.staging, info.Mode()&^0o077); err != nil {
			return err
		}
	}
	return t.filterStaging(v, func(o *occupant) bool {
		b := t.blobAt(o.path)
		if b == nil || (!b.staged && (b.source != nil || o.mode&0o200 == 0)) {
			return false
		}
		b.allocated = o.allocated
		return true
	})
}

// stage writes b.entries[i] to the staging directory.
func (t *Target) stage(b *blob, i int, content io.Reader) error {
	dir, name, err := t.cursor.parent(t.stagedName(b, i), nil)
	if err != nil {
		return err
	}
	return t.writeNew(dir, name, b.entries[i], content)
}

// openStaged opens the staged file of b.entries[i].
func (t *Target) openStaged(b *blob, i int) (*os.File, error) {
	f, info, err := openRegular(t.root, t.stagedName(b, i))
	switch size := b.entries[i].Size; {
	case err != nil:
		return nil, err
	case b.moved && !b.source.unchanged(info):
		f.Close()
		return nil, fmt.Errorf("its source %q has changed", b.source.path)
	case info.Size() != size:
		f.Close()
		return nil, fmt.Errorf("got %d bytes, want %d", info.Size(), size)
	}
	return f, nil
}

// removeStaging removes the staging directory, unless a later run may resume from it.
func (t *Target) removeStaging(v *volume) error {
	t.cursor.truncate(0)
	switch info, err := t.root.Lstat(v.staging); {
	case errors.Is(err, fs.ErrNotExist), err == nil && !info.IsDir():
		return nil
	case !t.complete:
		t.root.Remove(v.staging) // fails unless it is empty
		return nil
	}
	return t.root.RemoveAll(v.staging)
}
