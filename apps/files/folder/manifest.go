package folder

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
)

// Limits of a manifest.
const (
	MaxManifest = 512 << 20 // bytes of the encoding
	MaxFiles    = 2_000_000 // files and links
	MaxEntries  = 3_000_000 // files, links and directories, including implied directories
	MaxDepth    = 128       // elements of a path
	MaxPath     = 4095      // bytes of a path
	MaxTarget   = 4095      // bytes of a link target
)

// staging is the name of the staging directory. All names that begin with it are reserved for
// temporary files, at any depth and in any case.
const staging = ".tapestry-partial"

var emptySHA256 = sha256.Sum256(nil)

// Kind is the type of an [Entry].
type Kind uint8

// The kinds of entries.
const (
	File Kind = iota // a regular file
	Link             // a symbolic link
	Dir              // a directory
)

// An Entry is a file, a symbolic link or a directory. Fields that do not apply to its kind are
// ignored.
type Entry struct {
	Path       string // slash-separated, relative to the top of the tree
	Kind       Kind
	Executable bool     // of a File
	Size       int64    // of a File
	SHA256     [32]byte // of a File; may be left zero if Size is 0
	Target     string   // of a Link
}

// A Manifest describes a directory tree. The parent directories of an entry are implied, so only
// empty directories need an entry.
type Manifest struct {
	Entries []Entry

	known []hint // of the files that a scan has found unchanged, in canonical order
}

// canonical validates m and returns its entries in canonical order, without implied directories.
func (m *Manifest) canonical() ([]*Entry, error) {
	all := make([]*Entry, len(m.Entries))
	for i := range m.Entries {
		all[i] = &m.Entries[i]
		if err := all[i].check(); err != nil {
			return nil, fmt.Errorf("%.200q: %w", all[i].Path, err)
		}
	}
	slices.SortFunc(all, func(a, b *Entry) int { return comparePaths(a.Path, b.Path) })
	kept := all[:0]
	for i, e := range all {
		if i+1 < len(all) {
			switch next := all[i+1].Path; {
			case next == e.Path:
				return nil, fmt.Errorf("%q is listed twice", next)
			case below(next, e.Path) && e.Kind == Dir:
				continue
			case below(next, e.Path):
				return nil, fmt.Errorf("%q is below %q, which is not a directory", next, e.Path)
			}
		}
		kept = append(kept, e)
	}
	if err := checkTotals(kept); err != nil {
		return nil, err
	}
	return kept, checkDigests(kept)
}

var (
	errTooManyFiles = fmt.Errorf("more than %d files and links", MaxFiles)
	errTooMany      = fmt.Errorf("more than %d files, links and directories", MaxEntries)
)

// A tally counts entries in canonical order.
type tally struct {
	files    int // and links
	entries  int // including implied directories
	previous string
}

// add counts e, and returns an error if that exceeds a limit.
func (t *tally) add(e *Entry) error {
	t.entries += 1 + strings.Count(e.Path[commonPrefix(t.previous, e.Path):], "/")
	t.previous = e.Path
	if e.Kind != Dir {
		t.files++
	}
	switch {
	case t.files > MaxFiles:
		return errTooManyFiles
	case t.entries > MaxEntries:
		return errTooMany
	}
	return nil
}

// checkTotals checks the number and the total size of entries that are in canonical order.
func checkTotals(entries []*Entry) error {
	var count tally
	var size int64
	for _, e := range entries {
		if err := count.add(e); err != nil {
			return err
		}
		if e.Kind == File {
			if e.Size > math.MaxInt64-size {
				return errors.New("the total size overflows 63 bits")
			}
			size += e.Size
		}
	}
	return nil
}

// checkDigests checks that files with equal digests have equal sizes.
func checkDigests(entries []*Entry) error {
	type file struct {
		prefix uint64 // of the digest; it spares the sort most cache misses
		*Entry
	}
	files := make([]file, 0, len(entries))
	for _, e := range entries {
		if e.hasData() {
			files = append(files, file{binary.BigEndian.Uint64(e.SHA256[:]), e})
		}
	}
	slices.SortFunc(files, func(a, b file) int {
		if a.prefix != b.prefix {
			return cmp.Compare(a.prefix, b.prefix)
		}
		return bytes.Compare(a.SHA256[:], b.SHA256[:])
	})
	for i := 1; i < len(files); i++ {
		if a, b := files[i-1], files[i]; a.prefix == b.prefix && a.SHA256 == b.SHA256 && a.Size != b.Size {
			return fmt.Errorf("%q and %q have the same SHA-256 but different sizes", a.Path, b.Path)
		}
	}
	return nil
}

func (e *Entry) hasData() bool { return e.Kind == File && e.Size > 0 }

func (e *Entry) check() error {
	switch e.Kind {
	case File:
		if e.Size < 0 {
			return errors.New("negative size")
		}
		unset := e.Size == 0 && e.SHA256 == [32]byte{}
		if !unset && (e.Size == 0) != (e.SHA256 == emptySHA256) {
			return errors.New("the SHA-256 does not match the size")
		}
	case Link:
		if e.Target == "" || strings.Contains(e.Target, "\x00") {
			return errors.New("invalid link target")
		}
		if len(e.Target) > MaxTarget {
			return fmt.Errorf("the link target is longer than %d bytes", MaxTarget)
		}
	case Dir:
	default:
		return fmt.Errorf("unknown kind %d", e.Kind)
	}
	return checkPath(e.Path)
}

func checkPath(p string) error {
	switch {
	case len(p) > MaxPath:
		return fmt.Errorf("the path is longer than %d bytes", MaxPath)
	case strings.HasPrefix(p, "/"):
		return errors.New("the path is absolute")
	case strings.Contains(p, "\x00"):
		return errors.New("the path contains a NUL byte")
	case strings.Count(p, "/") >= MaxDepth:
		return fmt.Errorf("the path has more than %d elements", MaxDepth)
	}
	for name := range strings.SplitSeq(p, "/") {
		if name == "" || name == "." || name == ".." {
			return fmt.Errorf("invalid path element %q", name)
		}
		if reserved(name) {
			return fmt.Errorf("names that begin with %s are reserved", staging)
		}
	}
	return nil
}

func reserved(name string) bool {
	return len(name) >= len(staging) && strings.EqualFold(name[:len(staging)], staging)
}

// below reports whether p is a descendant of dir.
func below(p, dir string) bool {
	return len(p) > len(dir) && p[len(dir)] == '/' && strings.HasPrefix(p, dir)
}

func commonPrefix(a, b string) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

// comparePaths orders paths element by element, so that every subtree is contiguous.
func comparePaths(a, b string) int {
	switch n := commonPrefix(a, b); {
	case n == len(a) || n == len(b):
		return cmp.Compare(len(a), len(b))
	case a[n] == '/':
		return -1
	case b[n] == '/':
		return 1
	default:
		return cmp.Compare(a[n], b[n])
	}
}

// comparePath compares the path of e with p, for a binary search in canonical order.
func (e *Entry) comparePath(p string) int { return comparePaths(e.Path, p) }
