package share

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
)

// A collection is what a publish request finds at its paths.
type collection struct {
	items     []content.Item    // one that has yet to be hashed has only a name
	failed    []control.Failure // unreadable files, and paths in which everything was skipped
	skipped   []control.Skipped
	sensitive []folder.Sensitive
	excluded  map[string]bool
	several   bool // the request has more than one path

	dirs []string // those of the paths that are directories with files
	size int64    // of items
}

// collect hashes the files at the paths of q, recursing into directories but skipping daemon state
// directories. It follows a symbolic link only if it is one of the paths. It returns an error if
// none of them is usable, or if an entry is sensitive.
func (s *Service) collect(ctx context.Context, disk fs.StatFS, q control.PublishRequest, cache hashCache) (*collection, error) {
	c := &collection{items: make([]content.Item, 0, len(cache.known)), excluded: map[string]bool{}, several: len(q.Paths) > 1}
	screen := cache.newScreen(q.Credentials)
	for i, path := range q.Paths {
		err := s.publishable(path)
		if err == nil {
			err = c.walk(ctx, path, cache, folder.Scanner{Exclude: q.Exclude[i], Include: q.Include[i], Screen: screen, SkipDir: s.skipDir})
		}
		if ctx.Err() != nil {
			return new(collection), fmt.Errorf("reading %s: %w", path, ctx.Err())
		} else if err != nil {
			c.fail(path, err)
		}
	}
	if err := sensitiveError(c.sensitive); err != nil {
		return new(collection), err
	}
	files := newProgressFS(ctx, disk)
	files.done.Total = c.size
	found := c.items
	c.items = c.items[:0]
	for _, item := range found {
		var err error
		name := item.Name
		if item.SHA256 == nil {
			item, err = cache.hash(files, name)
		} else {
			files.advance(item.Size)
		}
		switch {
		case ctx.Err() != nil:
			return c, fmt.Errorf("reading %s: %w", name, ctx.Err())
		case err != nil:
			c.fail(name, err)
		default:
			c.items = append(c.items, item)
		}
	}
	isUsable := func(path string) bool {
		return !slices.ContainsFunc(c.failed, func(f control.Failure) bool { return f.Path == path })
	}
	if len(c.items) == 0 && len(c.failed) > 0 && !slices.ContainsFunc(q.Paths, isUsable) {
		return c, &control.Error{Code: control.BadRequest, Message: c.failed[0].Reason}
	}
	return c, nil
}

func (c *collection) fail(name string, err error) {
	c.failed = append(c.failed, control.Failure{Path: name, Reason: err.Error()})
}

// walk adds the entries at and below path to c. It hashes nothing.
func (c *collection) walk(ctx context.Context, path string, cache hashCache, scanner folder.Scanner) error {
	nameOf := func(string) string { return path }
	info, err := os.Stat(path)
	isDir := err == nil && info.IsDir()
	dir := filepath.Dir(path)
	if isDir {
		dir = filepath.Clean(path)
		nameOf = func(p string) string {
			if p == "." {
				return dir
			}
			return folder.PathIn(dir, p)
		}
	}
	found, skipped := len(c.items), len(c.skipped)
	scanner.Visit = func(e folder.Entry, info fs.FileInfo) {
		if e.Kind == folder.File {
			name := nameOf(e.Path)
			item, _ := cache.match(osFS{}, name, info)
			item.Name = name
			c.items = append(c.items, item)
			c.size += e.Size
		} else if e.Kind == folder.Link {
			c.skipped = append(c.skipped, control.Skipped{Path: nameOf(e.Path), Reason: "a symbolic link"})
		}
	}
	l, err := scanner.Scan(ctx, path)
	if isDir && len(c.items) > found {
		c.dirs = append(c.dirs, nameOf("."))
	}
	for _, e := range l.Skipped {
		c.skipped = append(c.skipped, control.Skipped{Path: nameOf(e.Path), Reason: e.Reason})
	}
	for _, p := range l.Excluded {
		c.excluded[nameOf(p)] = true
	}
	for _, e := range l.Sensitive {
		// A path from the top would match in all the request's paths. One of the host matches only
		// here, provided that dir needs no quoting.
		if top := filepath.ToSlash(dir); c.several && e.Pattern[0] == '/' && folder.QuotePattern(top) == top {
			e.Pattern = strings.TrimSuffix(top, "/") + e.Pattern
		}
		e.Path = nameOf(e.Path)
		c.sensitive = append(c.sensitive, e)
	}
	for _, e := range l.Unreadable {
		c.fail(nameOf(e.Path), fmt.Errorf("%s: %s", nameOf(e.Path), e.Reason))
	}
	if err == nil && len(c.skipped) > skipped && len(c.items) == found && len(l.Unreadable) == 0 && !c.excluded[path] {
		return fmt.Errorf("%s: nothing to publish: symbolic links, special files, state directories and excluded entries are skipped", path)
	}
	return err
}

// excludes reports whether the request has excluded the file name, or a directory above it.
func (c *collection) excludes(name string) bool {
	return slices.ContainsFunc(folder.Lineage(name), func(p string) bool { return c.excluded[p] })
}

// publishable rejects paths inside a daemon's state directory, even through symbolic links. That
// directory holds the private key, with which anyone could impersonate the node.
func (s *Service) publishable(path string) error {
	if !filepath.IsAbs(path) {
		return fmt.Errorf("%s: not an absolute path", path)
	}
	dir, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	for _, dir := range folder.Lineage(dir) {
		if s.cfg.IsStateDir(dir) {
			return fmt.Errorf("%s: not published, because %s is the state directory of a daemon and contains its private key", path, dir)
		}
	}
	return nil
}

// osFS is an fs.FS that opens files by absolute path. It fails at once on a stalled disk.
type osFS struct{}

var _ fs.StatFS = osFS{} // without Stat, fs.Stat would open the file

// Open implements fs.FS.
func (osFS) Open(name string) (fs.File, error) {
	var f *os.File // If it opens too late, the garbage collector closes it.
	err := disks.do(name, 0, func() (err error) {
		f, err = localpath.Open(name)
		return err
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

// Stat implements fs.StatFS.
func (osFS) Stat(name string) (fs.FileInfo, error) {
	var info fs.FileInfo
	err := disks.do(name, 0, func() (err error) {
		info, err = os.Stat(name)
		return err
	})
	if err != nil {
		return nil, err
	}
	return info, nil
}

// progressFS is the file system that one request hashes files from. It reports the bytes read, and
// aborts reads, even within a large file, when the request is canceled.
type progressFS struct {
	fs.StatFS
	ctx    context.Context
	report func(control.Progress) // nil if the client did not ask for progress
	done   control.Progress
	buf    [32 << 10]byte
}

func newProgressFS(ctx context.Context, disk fs.StatFS) *progressFS {
	return &progressFS{StatFS: disk, ctx: ctx, report: control.Watched(ctx), done: control.Progress{Stage: "reading", Bytes: true}}
}

// Open implements fs.FS.
func (r *progressFS) Open(name string) (fs.File, error) {
	f, err := r.StatFS.Open(name)
	if err != nil {
		return nil, err
	}
	return progressFile{f, r}, nil
}

// advance reports that more bytes are done.
func (r *progressFS) advance(bytes int64) {
	r.done.Done += bytes
	if r.report != nil {
		r.report(r.done)
	}
}

type progressFile struct {
	fs.File
	parent *progressFS
}

// WriteTo implements io.WriterTo, so that io.Copy does not allocate a buffer for each file.
func (f progressFile) WriteTo(w io.Writer) (int64, error) {
	return io.CopyBuffer(w, struct{ io.Reader }{f}, f.parent.buf[:])
}

// Read implements io.Reader.
func (f progressFile) Read(p []byte) (int, error) {
	if err := f.parent.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := f.File.Read(p)
	f.parent.advance(int64(n))
	return n, err
}
