package folder

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
)

// Skipped is an entry that [Scan] left out.
type Skipped struct {
	Path   string // slash-separated, relative to the top of the tree
	Reason string
}

// Scan lists dir in canonical order. It follows dir itself if that is a symbolic link, but no link
// below it. It reads no files: SHA256 is left zero. A directory has an entry only if nothing in it
// is listed.
//
// exclude holds patterns for [path.Match]. A pattern without a slash matches a name at any depth,
// and one with a slash matches the path from the top. A trailing slash is ignored. If skipDir is
// not nil, it is called for each directory below dir, and returns a reason to leave it out or "".
//
// Excluded entries, special files and the temporary files of a [Target] are reported in skipped.
// An unreadable directory is an error.
func Scan(ctx context.Context, dir string, exclude []string, skipDir func(osPath string) string) (m *Manifest, skipped []Skipped, err error) {
	s := scanner{skipDir: skipDir}
	for _, text := range exclude {
		glob := strings.TrimRight(filepath.ToSlash(text), "/")
		if name, ok := strings.CutPrefix(glob, "**/"); ok && !strings.Contains(name, "/") {
			glob = name
		}
		if strings.Contains(glob, "**") {
			return nil, nil, fmt.Errorf("exclude %q: ** is supported only as in **/NAME", text)
		}
		anchored := strings.Contains(glob, "/")
		glob = strings.TrimPrefix(strings.TrimPrefix(glob, "./"), "/")
		if _, err := path.Match(glob, ""); err != nil || glob == "" {
			return nil, nil, fmt.Errorf("exclude %q: %w", text, path.ErrBadPattern)
		}
		s.exclude = append(s.exclude, pattern{text, glob, anchored})
	}
	if err := s.walk(ctx, dir, ""); err != nil {
		return nil, nil, err
	}
	return &Manifest{Entries: s.entries}, s.skipped, nil
}

type pattern struct {
	text, glob string
	anchored   bool
}

type scanner struct {
	exclude []pattern
	skipDir func(string) string
	entries []Entry
	skipped []Skipped
	count   int // entries and implied directories
}

// walk lists the directory dir, whose entries have paths that begin with prefix.
func (s *scanner) walk(ctx context.Context, dir, prefix string) error {
	children, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	// filepath.Join would resolve "link/.." lexically, which selects another directory.
	if !os.IsPathSeparator(dir[len(dir)-1]) {
		dir += string(filepath.Separator)
	}
	for _, child := range children {
		if err := ctx.Err(); err != nil {
			return err
		}
		p, osPath := prefix+child.Name(), dir+child.Name()
		if reason := s.skip(p, osPath, child); reason != "" {
			s.skipped = append(s.skipped, Skipped{p, reason})
		} else if err := s.add(ctx, p, osPath, child); err != nil {
			return err
		}
	}
	return nil
}

func (s *scanner) add(ctx context.Context, p, osPath string, d fs.DirEntry) error {
	if err := checkPath(p); err != nil {
		return fmt.Errorf("%q: %w", p, err)
	}
	if s.count++; s.count > MaxEntries {
		return errTooMany
	}
	e := Entry{Path: p}
	switch {
	case d.IsDir():
		before := len(s.entries)
		if err := s.walk(ctx, osPath, p+"/"); err != nil || len(s.entries) > before {
			return err
		}
		e.Kind = Dir
	case d.Type().IsRegular():
		info, err := d.Info()
		if err != nil {
			return err
		}
		e.Kind, e.Size, e.Executable = File, info.Size(), executable(info)
	default:
		target, err := os.Readlink(osPath)
		if err != nil {
			return err
		}
		e.Kind, e.Target = Link, filepath.ToSlash(target)
	}
	s.entries = append(s.entries, e)
	return nil
}

// skip returns the reason to leave out an entry, or "".
func (s *scanner) skip(p, osPath string, d fs.DirEntry) string {
	if reserved(d.Name()) {
		return "an unfinished download"
	}
	for _, x := range s.exclude {
		subject := d.Name()
		if x.anchored {
			subject = p
		}
		if ok, _ := path.Match(x.glob, subject); ok {
			return "excluded by " + x.text
		}
	}
	switch t := d.Type(); {
	case t.IsDir() && s.skipDir != nil:
		return s.skipDir(osPath)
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

func executable(info fs.FileInfo) bool { return info.Mode()&0o100 != 0 }
