package folder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
)

// A cursor holds the directories along one path open, so that operations on neighboring files
// resolve a single name. Unlike an [os.Root], it does not follow links that stay inside the root.
type cursor struct {
	root   *os.Root
	names  []string
	dirs   []*os.Root // dirs[i] is the directory names[:i+1]
	detour detour
}

// A detour puts a sibling in the place of a path. The zero value changes nothing.
type detour struct{ from, to string }

// apply returns where p is on the disk.
func (d detour) apply(p string) string {
	if p == d.from || below(p, d.from) {
		return d.to + p[len(d.from):]
	}
	return p
}

// divert calls do with d in effect.
func (c *cursor) divert(d detour, do func() error) error {
	c.truncate(0)
	c.detour = d
	defer func() {
		c.truncate(0)
		c.detour = detour{}
	}()
	return do()
}

// name returns the name that p has in its parent on the disk.
func (c *cursor) name(p string) string {
	_, name := split(c.detour.apply(p))
	return name
}

// A notDirError is the path of something that is in the place of a directory.
type notDirError string

func (e notDirError) Error() string { return fmt.Sprintf("%q is not a directory", string(e)) }

// split returns the parent of p, which is "" at the top, and its last element.
func split(p string) (dir, name string) {
	i := strings.LastIndexByte(p, '/')
	return p[:max(i, 0)], p[i+1:]
}

// join is the inverse of split.
func join(dir, name string) string {
	if dir == "" {
		return name
	}
	return dir + "/" + name
}

// enter opens the directory p. The result is valid until the next call. If create is not nil, it
// is called for each element that is missing or not a directory. With an error, enter returns the
// deepest ancestor that it opened.
func (c *cursor) enter(p string, create func(parent *os.Root, p string) error) (*os.Root, error) {
	dir := c.root
	if p == "" {
		return dir, nil
	}
	depth, end := 0, -1
	for name := range strings.SplitSeq(p, "/") {
		end += 1 + len(name)
		if depth == len(c.names) || c.names[depth] != name {
			c.truncate(depth)
			child, err := c.openDir(dir, p[:end])
			if create != nil && (errors.Is(err, fs.ErrNotExist) || err == notDirError(p[:end])) {
				if err = create(dir, p[:end]); err == nil {
					child, err = c.openDir(dir, p[:end])
				}
			}
			if err != nil {
				return dir, err
			}
			c.names, c.dirs = append(c.names, name), append(c.dirs, child)
		}
		dir = c.dirs[depth]
		depth++
	}
	return dir, nil
}

// parent enters the parent of p, and also returns the last element of p.
func (c *cursor) parent(p string, create func(parent *os.Root, p string) error) (*os.Root, string, error) {
	parent, _ := split(p)
	dir, err := c.enter(parent, create)
	return dir, c.name(p), err
}

// truncate closes all but the first depth directories.
func (c *cursor) truncate(depth int) {
	for _, dir := range c.dirs[depth:] {
		dir.Close()
	}
	c.names, c.dirs = c.names[:depth], c.dirs[:depth]
}

// openDir opens the last element of p in parent, unless that is a link.
func (c *cursor) openDir(parent *os.Root, p string) (*os.Root, error) {
	name := c.name(p)
	info, err := parent.Lstat(name)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		return nil, notDirError(p)
	}
	dir, err := parent.OpenRoot(name)
	if err != nil {
		return nil, err
	}
	if opened, err := dir.Stat("."); err != nil || !os.SameFile(info, opened) {
		dir.Close()
		return nil, errors.Join(errReplaced, err)
	}
	return dir, nil
}

var errReplaced = errors.New("replaced by another process")

// openRegular opens a regular file for reading, unless name is a link.
func openRegular(dir *os.Root, name string) (*os.File, fs.FileInfo, error) {
	info, err := dir.Lstat(name)
	if err != nil {
		return nil, nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, nil, fmt.Errorf("%q is not a regular file", name)
	}
	f, err := dir.OpenFile(name, os.O_RDONLY|nonblock, 0)
	if err != nil {
		return nil, nil, err
	}
	if opened, err := f.Stat(); err != nil || !os.SameFile(info, opened) {
		f.Close()
		return nil, nil, errors.Join(errReplaced, err)
	}
	return f, info, nil
}

// createNew creates a temporary file. It removes a leftover instead of writing through it.
func createNew(dir *os.Root, name string, perm fs.FileMode) (*os.File, error) {
	// With nonblock, package os saves the system calls that set and clear that flag.
	const flag = os.O_RDWR | os.O_CREATE | os.O_EXCL | nonblock
	f, err := dir.OpenFile(name, flag, perm)
	if errors.Is(err, fs.ErrExist) && dir.Remove(name) == nil {
		return dir.OpenFile(name, flag, perm)
	}
	return f, err
}
