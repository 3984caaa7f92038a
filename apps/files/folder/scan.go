package folder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// A Scanner lists directory trees.
type Scanner struct {
	// Exclude holds patterns with *, ? and [], as in a shell. One without a slash matches a name at
	// any depth, and one with a slash matches the path from the top. A trailing slash is ignored.
	Exclude []string
	// Screen, if not nil, makes the scan leave out the [Sensitive] entries.
	Screen  *Screen
	Include []string // like Exclude; "." is only the top itself
	// FollowLinks replaces the symbolic links that leave the tree with their targets. It follows no
	// link into an excluded path, or into a directory that SkipDir rejects.
	FollowLinks bool
	// SkipDir, if not nil, returns a reason to leave out a directory and its content, or "". The
	// path has no symbolic links.
	SkipDir func(osPath string) string
	// Known, if not nil, returns the digest of the file at the path p of the manifest, if info shows
	// that it need not be read.
	Known func(p string, info fs.FileInfo) (sum [32]byte, ok bool)
	// Expected is about how many files are known. It saves growing the listing.
	Expected int
	// Visit, if not nil, gets the entries instead of the listing, so no limit applies. The top may
	// then be a file, whose path is its name. Only files have an info.
	Visit func(e Entry, info fs.FileInfo)
}

// A Listing is the result of a scan.
type Listing struct {
	// The entries are in canonical order, and only known files have a SHA256. A directory has an
	// entry only if nothing in it is listed.
	*Manifest
	Skipped      []Skipped   // excluded entries, special files and the temporary files of a [Target]
	Excluded     []string    // the paths of Skipped that a pattern matches
	Unreadable   []Skipped   // including links that cannot be followed
	Sensitive    []Sensitive // see Scanner.Screen
	OutsideLinks []string    // the listed links that leave the tree
	Followed     []string    // the links that are listed as their targets

	unlistable []string // those of Skipped that are neither excluded nor temporary
}

// Omitted returns the paths that the listing lacks although no pattern excludes them.
func (l *Listing) Omitted() []string {
	paths := slices.Clone(l.unlistable)
	for _, e := range l.Unreadable {
		paths = append(paths, e.Path)
	}
	return paths
}

// Skipped is an entry that a [Listing] leaves out.
type Skipped struct {
	Path   string // slash-separated, relative to the top of the tree
	Reason string
}

// AddUnreadable records that the entry p cannot be read.
func (l *Listing) AddUnreadable(p string, err error) {
	if withPath := new(fs.PathError); errors.As(err, &withPath) {
		err = withPath.Err
	}
	l.Unreadable = append(l.Unreadable, Skipped{p, err.Error()})
}

// Scan lists dir, which may itself be a symbolic link. It reads no files, and stops as soon as the
// tree exceeds a limit.
func (c Scanner) Scan(ctx context.Context, dir string) (Listing, error) {
	patterns, excludeErr := ParsePatterns(c.Exclude)
	include, includeErr := ParsePatterns(c.Include)
	top, topErr := realPath(dir)
	info, err := os.Stat(top)
	if err := cmp.Or(excludeErr, includeErr, topErr, err); err != nil {
		return Listing{}, err
	}
	s := scan{Scanner: c, Manifest: new(Manifest), top: top, topInfo: info, patterns: patterns, include: include, size: len(header)}
	s.absolute = slices.DeleteFunc(slices.Clone(patterns), func(p pattern) bool { return !isRooted(p.text) || !strings.Contains(p.literal, "/") })
	s.Entries = slices.Grow(s.Entries, c.Expected)
	s.known = slices.Grow(s.known, c.Expected)
	s.screenTop(dir)
	if !info.IsDir() && c.Visit != nil {
		err = s.add(ctx, position{path: filepath.Base(dir), osPath: top}, fs.FileInfoToDirEntry(info))
		return s.Listing, err
	}
	children, err := os.ReadDir(top)
	if err == nil {
		err = s.walk(ctx, position{osPath: top, base: top}, children)
	}
	return s.Listing, err
}

// A scan is one run of a Scanner.
type scan struct {
	Scanner
	Listing
	top      string
	topInfo  fs.FileInfo
	patterns Patterns
	include  Patterns
	absolute Patterns // those that may be paths of this host, behind a link
	count    tally
	size     int // of the encoding
	line     []byte
}

// list adds an entry, unless the manifest has no room for it.
func (s *scan) list(e Entry) error {
	if s.Visit != nil {
		s.Visit(e, nil)
		return nil
	}
	s.line = appendEntry(s.line[:0], &e)
	s.size += len(s.line)
	err := s.count.add(&e)
	if s.size > MaxManifest {
		err = errTooLarge
	}
	if err != nil {
		return fmt.Errorf("%s is too large for one folder: %w; share its subdirectories separately, or exclude some", s.top, err)
	}
	s.Entries = append(s.Entries, e)
	return nil
}

// A position is where a scan has found an entry.
type position struct {
	path   string   // in the manifest
	osPath string   // with no link among its parents
	base   string   // the top, or the target of the last link in via
	via    []string // the links that were followed
}

// PathIn returns the path of an entry of the folder in dir. Both must be clean, which makes it much
// faster than [filepath.Join].
func PathIn(dir, entry string) string {
	const separator = string(filepath.Separator)
	return strings.TrimSuffix(dir, separator) + separator + filepath.FromSlash(entry)
}

// IsOwn reports whether this process runs as root or as the owner of dir.
func IsOwn(dir string) bool {
	info, err := os.Stat(dir)
	return err == nil && (os.Geteuid() == 0 || ownerOf(info).isUser())
}

// IsWritable reports whether this process may write to dir, or dir does not exist.
func IsWritable(dir string) bool {
	err := checkWriteAccess(dir)
	return err == nil || errors.Is(err, fs.ErrNotExist)
}

// walk lists the children of a directory.
func (s *scan) walk(ctx context.Context, dir position, children []fs.DirEntry) error {
	for _, child := range children {
		if err := ctx.Err(); err != nil {
			return err
		}
		at := dir
		at.path = join(dir.path, child.Name())
		at.osPath = PathIn(dir.osPath, child.Name())
		if err := s.add(ctx, at, child); err != nil {
			return err
		}
	}
	return nil
}

func (s *scan) add(ctx context.Context, at position, d fs.DirEntry) error {
	if reason := s.excluded(at.path); reason != "" {
		s.Skipped = append(s.Skipped, Skipped{at.path, reason})
		if !reserved(path.Base(at.path)) {
			s.Excluded = append(s.Excluded, at.path)
		}
		return nil
	}
	if len(at.via) > 0 && s.absolute.Covers(rootless(at.osPath)) {
		s.omit(at.path, "its target is excluded")
		return nil
	}
	if reason := s.unlistableType(at, d); reason != "" {
		s.omit(at.path, reason)
		return nil
	}
	if err := checkPath(at.path); err != nil && s.Visit == nil {
		return fmt.Errorf("%q: %w", at.path, err)
	}
	if d.Type()&fs.ModeSymlink != 0 && !d.IsDir() {
		return s.addLink(ctx, at, d)
	}
	info, err := d.Info()
	if err != nil {
		s.AddUnreadable(at.path, err)
		return nil
	}
	if s.isSensitive(at, info) {
		return nil
	}
	if d.IsDir() {
		return s.addDir(ctx, at)
	}
	e := Entry{Path: at.path, Kind: File, Size: info.Size(), Executable: info.Mode()&0o100 != 0}
	if s.Visit != nil {
		s.Visit(e, info)
		return nil
	}
	if s.Known != nil {
		if sum, ok := s.Known(e.Path, info); ok {
			e.SHA256 = sum
			s.known = append(s.known, hintOf(e.Path, info))
		}
	}
	return s.list(e)
}

func (s *scan) addDir(ctx context.Context, at position) error {
	children, err := os.ReadDir(at.osPath)
	if err != nil {
		s.AddUnreadable(at.path, err)
		return nil
	}
	before := len(s.Entries)
	err = s.walk(ctx, at, children)
	if err == nil && len(s.Entries) == before {
		return s.list(Entry{Path: at.path, Kind: Dir})
	}
	return err
}

// excluded returns the reason to leave out the path p, or "".
func (s *scan) excluded(p string) string {
	if reserved(path.Base(p)) {
		return "an unfinished download"
	}
	if text := s.patterns.Match(p); text != "" {
		return "excluded by " + text
	}
	return ""
}

// omit leaves out an entry that no pattern excludes.
func (s *scan) omit(p, reason string) {
	s.Skipped = append(s.Skipped, Skipped{p, reason})
	s.unlistable = append(s.unlistable, p)
}

// unlistableType returns the reason why a manifest cannot have an entry, or "".
func (s *scan) unlistableType(at position, d fs.DirEntry) string {
	switch t := d.Type(); {
	case t.IsDir() && s.SkipDir != nil:
		return s.SkipDir(at.osPath)
	case t.IsDir(), t.IsRegular(), t&fs.ModeSymlink != 0:
		return ""
	case t&fs.ModeSocket != 0:
		return "a socket"
	case t&fs.ModeNamedPipe != 0:
		return "a named pipe"
	case t&fs.ModeDevice != 0:
		return "a device"
	}
	return "not a regular file"
}
