package folder

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

const (
	ownerWrite = 0o200
	anyWrite   = 0o222
)

// A readOnlyState is the state of a directory that must be read-only after the restore.
type readOnlyState uint8

const (
	notOwned readOnlyState = iota + 1 // read-only, and only root can write to it
	locked                            // read-only, but the user may change that
	unlocked                          // writable until Target.Close, or yet to be created
)

// readOnlyDirs tracks the read-only directories of an update. What the update adds to one is
// read-only too.
type readOnlyDirs struct {
	tree   *tree
	byPath map[string]readOnlyState
	// journal is a file that lists the paths while any may be unlocked, so that the next restore can
	// lock them after a crash. It is "" if there is no record.
	journal string
}

// load takes over the directories of an interrupted update.
func (r *readOnlyDirs) load(record *Record) {
	if record == nil {
		return
	}
	r.journal = record.path + ".readonly"
	text, _ := input.ReadBytes(r.journal, input.MaxIndex)
	for p := range strings.SplitAfterSeq(string(text), "\x00") {
		if p, ok := strings.CutSuffix(p, "\x00"); ok {
			r.byPath[p] = unlocked
		}
	}
}

// save must precede the first call of unlock.
func (r *readOnlyDirs) save() error {
	if r.journal == "" || len(r.byPath) == 0 {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(r.journal), 0o700); err != nil {
		return err
	}
	return atomicfile.Rewrite(r.journal, func(f *os.File) error {
		_, err := f.WriteString(strings.Join(slices.Collect(maps.Keys(r.byPath)), "\x00") + "\x00")
		return err
	})
}

// note adds an existing directory, if it is read-only.
func (r *readOnlyDirs) note(dir *occupant) {
	switch {
	case !hasExecutableBit || dir.mode&ownerWrite != 0:
	case dir.owner.isUser():
		r.byPath[dir.path] = locked
	default:
		r.byPath[dir.path] = notOwned
	}
}

// inherit adds the directories that come with e, which is new from the path top on.
func (r *readOnlyDirs) inherit(top string, e *Entry) {
	if !r.holds(top) {
		return
	}
	p := e.Path
	if e.Kind != Dir {
		p, _ = split(p)
	}
	for ; len(p) >= len(top); p, _ = split(p) {
		r.byPath[p] = unlocked
	}
}

// holds reports whether p is in a read-only directory.
func (r *readOnlyDirs) holds(p string) bool {
	parent, _ := split(p)
	return r.byPath[parent] != 0
}

// unlock lets the user write to the directory p, if it is locked. If that fails, so does the write.
func (r *readOnlyDirs) unlock(p string) {
	if r.byPath[p] != locked {
		return
	}
	if info, err := r.tree.lstat(path.Clean(p)); err == nil && r.tree.setMode(p, info.Mode()|ownerWrite) == nil {
		r.byPath[p] = unlocked
	}
}

// lockAll makes the unlocked directories read-only, as far as they exist.
func (r *readOnlyDirs) lockAll() (failure error) {
	defer r.tree.cursor.truncate(0)
	for p, state := range r.byPath {
		if state != unlocked {
			continue
		}
		if info, err := r.tree.lstat(path.Clean(p)); err == nil && info.IsDir() && info.Mode()&ownerWrite != 0 {
			failure = errors.Join(failure, r.tree.setMode(p, info.Mode()&^ownerWrite))
		}
	}
	if failure != nil || r.journal == "" {
		return failure
	}
	if err := os.Remove(r.journal); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
