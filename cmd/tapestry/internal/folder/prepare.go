package folder

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A ConflictError reports that other content is in the way of a manifest's entries.
type ConflictError struct {
	Paths []string // slash-separated, relative to the target
	// NonEmpty is the subset of Paths that are non-empty directories, which force does not replace.
	NonEmpty []string
}

// Error lists the first few paths.
func (e *ConflictError) Error() string {
	const limit = 10
	var list []string
	for _, p := range e.Paths[:min(len(e.Paths), limit)] {
		item := fmt.Sprintf("%q", p)
		if slices.Contains(e.NonEmpty, p) {
			item += " (a non-empty directory)"
		}
		list = append(list, item)
	}
	if len(e.Paths) > limit {
		list = append(list, fmt.Sprintf("and %d more", len(e.Paths)-limit))
	}
	return "other content is in the way: " + strings.Join(list, ", ")
}

// Prepare creates dir if necessary and compares it with m, which must not change while the Target
// is in use. Entries that are already correct are kept, and their executable bit is fixed. Files
// that m does not list are left alone.
//
// If other content is in the way, Prepare changes nothing and returns a [*ConflictError]. With
// force, only non-empty directories are conflicts; anything else is replaced when its replacement
// is complete. Prepare fails if the file system cannot distinguish two of the names.
func Prepare(ctx context.Context, dir string, m *Manifest, force bool) (*Target, error) {
	entries, err := m.canonical()
	if err != nil {
		return nil, fmt.Errorf("invalid folder manifest: %w", err)
	}
	for _, e := range entries {
		if !representable(e.Path) {
			return nil, fmt.Errorf("%q is not a valid file name on this system", e.Path)
		}
	}
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	t := &Target{root: root, canceled: ctx.Err, cursor: cursor{root: root}, replace: make(map[string]bool)}
	if err := t.prepare(ctx, entries, force); err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// A comparison collects the differences between a target and a manifest. It only reads.
type comparison struct {
	*Target
	force     bool
	conflicts ConflictError
	chmod     []*Entry // correct except for the executable bit
	buf       []byte
}

func (t *Target) prepare(ctx context.Context, entries []*Entry, force bool) error {
	c := comparison{Target: t, force: force, buf: make([]byte, 256<<10)}
	if info, err := t.root.Lstat(staging); err == nil && !info.IsDir() {
		c.inTheWay(staging)
	}
	for _, e := range entries {
		if err := ctx.Err(); err != nil {
			return err
		}
		switch present, err := c.compare(ctx, e); {
		case err != nil:
			return fmt.Errorf("%q: %w", e.Path, err)
		case present:
		case e.hasData():
			t.files = append(t.files, e)
		default:
			t.others = append(t.others, e)
		}
	}
	if len(c.conflicts.Paths) > 0 {
		conflicts := c.conflicts
		return &conflicts
	}
	if err := t.checkNames(ctx, "", entries); err != nil {
		return err
	}
	t.index()
	// A complete tree may be read-only.
	if err := t.prepareStaging(); err != nil && len(t.files) > 0 {
		return err
	}
	for _, e := range c.chmod {
		if err := t.fixMode(e); err != nil {
			return fmt.Errorf("%q: %w", e.Path, err)
		}
	}
	return nil
}

func (c *comparison) inTheWay(p string) {
	if paths := c.conflicts.Paths; c.force {
		c.replace[p] = true
	} else if len(paths) == 0 || paths[len(paths)-1] != p {
		c.conflicts.Paths = append(paths, p)
	}
}

// compare reports whether e is present, and records what is in its way.
func (c *comparison) compare(ctx context.Context, e *Entry) (present bool, err error) {
	parent, name := split(e.Path)
	dir, err := c.cursor.enter(parent, nil)
	if p, ok := errors.AsType[notDirError](err); ok {
		c.inTheWay(string(p))
		return false, nil
	}
	var info fs.FileInfo
	if err == nil {
		info, err = dir.Lstat(name)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, err
	case info.IsDir() && e.Kind == Dir:
		return true, nil
	case info.IsDir():
		if empty, err := isEmpty(dir, name); err != nil || !empty {
			c.conflicts.Paths = append(c.conflicts.Paths, e.Path)
			c.conflicts.NonEmpty = append(c.conflicts.NonEmpty, e.Path)
			return false, err
		}
	case e.Kind == Link && info.Mode()&fs.ModeSymlink != 0:
		target, err := dir.Readlink(name)
		if err != nil || filepath.ToSlash(target) == e.Target {
			return err == nil, err
		}
	case e.Kind == File && info.Mode().IsRegular() && info.Size() == e.Size:
		same, err := c.sameContent(ctx, dir, name, e)
		if err != nil && !(c.force && errors.Is(err, fs.ErrPermission)) {
			return false, err
		}
		if same {
			if hasExecutableBit && executable(info) != e.Executable {
				c.chmod = append(c.chmod, e)
			}
			return true, nil
		}
	}
	c.inTheWay(e.Path)
	return false, nil
}

func (c *comparison) sameContent(ctx context.Context, dir *os.Root, name string, e *Entry) (bool, error) {
	if e.Size == 0 {
		return true, nil
	}
	f, _, err := openRegular(dir, name)
	if err != nil {
		return false, err
	}
	defer f.Close()
	h := sha256.New()
	for ctx.Err() == nil {
		n, err := f.Read(c.buf)
		h.Write(c.buf[:n])
		if err == io.EOF {
			return [32]byte(h.Sum(nil)) == e.SHA256, nil
		}
		if err != nil {
			return false, err
		}
	}
	return false, ctx.Err()
}

func isEmpty(dir *os.Root, name string) (bool, error) {
	f, err := dir.Open(name)
	if err != nil {
		return false, err
	}
	defer f.Close()
	if _, err := f.Readdirnames(1); err != io.EOF {
		return false, err
	}
	return true, nil
}

// prepareStaging creates the staging directory, or removes from an existing one whatever would
// redirect the caller's writes. It also determines the umask.
func (t *Target) prepareStaging() error {
	dir, err := t.cursor.enter(staging, t.mkdir)
	if err != nil {
		return err
	}
	leftovers, err := fs.ReadDir(dir.FS(), ".")
	if err != nil {
		return err
	}
	for _, d := range leftovers {
		if info, err := dir.Lstat(d.Name()); err != nil || !info.Mode().IsRegular() || hardLinked(info) {
			if err := dir.RemoveAll(d.Name()); err != nil {
				return err
			}
		}
	}
	// The umask system call cannot read the mask without changing it for all goroutines.
	f, err := createNew(dir, "umask", 0o777)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil {
		t.umask = 0o777 &^ info.Mode()
	}
	return errors.Join(err, f.Close(), dir.Remove("umask"))
}

// fixMode sets or clears the executable bit of a file that has the right content.
func (t *Target) fixMode(e *Entry) error {
	parent, name := split(e.Path)
	dir, err := t.cursor.enter(parent, nil)
	if err != nil {
		return err
	}
	f, info, err := openRegular(dir, name)
	if err != nil {
		return err
	}
	defer f.Close()
	if hardLinked(info) {
		// The mode is shared with the file's other names.
		t.replace[e.Path] = true
		return t.place(e, f)
	}
	mode := info.Mode().Perm() &^ 0o111
	if e.Executable {
		mode |= 0o100 | (mode&0o444)>>2&^t.umask
	}
	return chmod(f, mode)
}

// chmod sets the mode of f, if the file system has modes.
func chmod(f *os.File, mode fs.FileMode) error {
	if !hasExecutableBit {
		return nil
	}
	if err := f.Chmod(mode); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return nil
}
