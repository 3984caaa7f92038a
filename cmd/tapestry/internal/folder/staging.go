package folder

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
)

func tempName(sum [32]byte) string { return staging + "/" + hex.EncodeToString(sum[:]) }

// stagedName returns the path at which b.entries[i] is staged.
func (b *blob) stagedName(i int) string {
	name := tempName(b.entries[0].SHA256)
	if i > 0 {
		name += "-" + strconv.Itoa(i)
	}
	return name
}

// blobNamed returns the blob that has the given name in the staging directory, or nil.
func (t *Target) blobNamed(name string) *blob {
	sum, err := hex.DecodeString(name)
	if err != nil || len(sum) != 32 {
		return nil
	}
	return t.bySum[[32]byte(sum)]
}

// findStaged marks the blobs that an earlier run has completed.
func (t *Target) findStaged() {
	names, _ := t.list(staging)
	for _, name := range names {
		if b := t.blobNamed(name); b != nil {
			e := *b.entries[0]
			o, err := t.examine(b.stagedName(0))
			b.staged = err == nil && o.mayEqual(e) && t.read(o) == nil && o.equals(e)
		}
	}
}

// filterStaging removes from the staging directory, if there is one, what keep rejects.
func (t *Target) filterStaging(keep func(name string, o *occupant) bool) error {
	names, _ := t.list(staging)
	for _, name := range names {
		p := staging + "/" + name
		if o, err := t.examine(p); err == nil && keep(name, o) {
			continue
		}
		if err := t.root.RemoveAll(p); err != nil {
			return err
		}
	}
	return nil
}

// unlinkStaging removes whatever would redirect writes to the staging directory.
func (t *Target) unlinkStaging() error {
	return t.filterStaging(func(_ string, o *occupant) bool { return o.mode.IsRegular() && !o.linked })
}

// prepareStaging creates the staging directory, or removes what this run cannot use from it. The
// directory is private if any file is; otherwise a daemon of another user can serve from it.
func (t *Target) prepareStaging() error {
	dir, err := t.cursor.enter(staging, t.mkdir)
	if err != nil {
		return err
	}
	if err := t.probeModes(dir); err != nil {
		return err
	}
	if t.private {
		info, err := dir.Stat(".")
		if err != nil {
			return err
		}
		if err := t.fixMode(modeChange{staging, info.Mode() &^ 0o077}); err != nil {
			return err
		}
	}
	return t.filterStaging(func(name string, o *occupant) bool {
		b := t.blobNamed(name)
		if b == nil || !b.staged && (b.source != nil || o.mode&0o200 == 0) {
			return false
		}
		b.allocated = o.allocated
		return true
	})
}

// peakGrowth returns how many more bytes the directory holds at most while the plan is carried out.
// An old file and its replacement exist side by side: one pair at a time, or all if staged.
func (t *Target) peakGrowth() int64 {
	var growth, overlap int64
	for _, b := range t.blobs {
		size := b.entries[0].Size
		switch {
		case b.moved:
			continue
		case b.staged:
			size = min(size, b.allocated)
		case b.source != nil:
			size = min(size, b.source.allocated)
		case t.hints.Sparse(b.entries[0].Path): // Its size says nothing about its needs.
			continue
		}
		growth -= min(size, b.allocated)
		for _, e := range b.entries {
			growth += size
			if o := t.replace[e.Path]; o != nil && !o.linked && !t.deferred && b.source == nil && len(b.entries) == 1 {
				freed := min(size-min(size, b.allocated), o.allocated)
				growth -= freed
				overlap = max(overlap, freed)
			}
		}
	}
	return growth + overlap
}

// stage writes b.entries[i] to the staging directory.
func (t *Target) stage(b *blob, i int, content io.Reader) error {
	dir, name, err := t.cursor.parent(b.stagedName(i), nil)
	if err != nil {
		return err
	}
	return t.writeNew(dir, name, b.entries[i], content)
}

// openStaged opens the staged file of b.entries[i].
func (t *Target) openStaged(b *blob, i int) (*os.File, error) {
	f, info, err := openRegular(t.root, b.stagedName(i))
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
func (t *Target) removeStaging() error {
	t.cursor.truncate(0)
	switch info, err := t.root.Lstat(staging); {
	case errors.Is(err, fs.ErrNotExist), err == nil && !info.IsDir():
		return nil
	case !t.complete:
		t.root.Remove(staging) // fails unless it is empty
		return nil
	}
	return t.root.RemoveAll(staging)
}
