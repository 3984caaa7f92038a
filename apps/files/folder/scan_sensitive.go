package folder

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
)

// Sensitive is an entry that may hold secrets, and is listed only if [Scanner.Include] matches it.
// That is every hidden entry, every entry that fewer users may read than the top, and every
// credential of tapestry.
//
// A directory stands for all that it holds, except that a credential needs a pattern that matches
// the file itself. The top is sensitive too if its name is hidden, or that of a file's directory.
type Sensitive struct {
	Skipped
	// Pattern includes or excludes the entry. That of the top is ".", and cannot exclude it.
	Pattern string
}

// screenTop records the top if it is in a hidden directory, or is one. name is the path by which
// the user has given it.
func (s *scan) screenTop(name string) {
	entry := "."
	dirs := []string{name, s.top}
	reason := "hidden"
	if !s.topInfo.IsDir() {
		entry = filepath.Base(name)
		dirs = []string{filepath.Dir(name), filepath.Dir(s.top)}
		reason = "in a hidden directory"
	}
	if s.Screen == nil || s.include.Covers(".") || s.include.Covers(entry) || (entry != "." && s.excluded(entry) != "") {
		return
	}
	for _, dir := range dirs {
		if base := filepath.Base(dir); hasHiddenName(base) && !s.include.Covers(base) {
			s.Sensitive = append(s.Sensitive, Sensitive{Skipped{entry, reason}, "."})
			return
		}
	}
}

// isSensitive reports whether an entry is sensitive and not included, and if so records it.
func (s *scan) isSensitive(at position, info fs.FileInfo) bool {
	if s.Screen == nil {
		return false
	}
	var reason string
	subject := "/" + at.path
	switch name := path.Base(at.path); {
	case info.Mode().IsRegular() && s.include.Match(at.path) == "" && s.Screen.isCredential(at.osPath, info):
		reason = "a key, token or secret of tapestry"
	case s.include.Covers(at.path):
		return false
	case hasHiddenName(name), hasHiddenAttribute(info):
		reason = "hidden"
		subject = name // One pattern then serves for all directories.
	case s.leadsToHidden(at):
		reason = "a link to a hidden entry"
	case hasFewerReaders(info, s.topInfo):
		reason = "fewer users may read it than the folder"
	default:
		return false
	}
	if info.Mode()&fs.ModeSymlink == 0 && isDenied(at.osPath) { // It is reported as unreadable.
		return false
	}
	s.Sensitive = append(s.Sensitive, Sensitive{Skipped{at.path, reason}, QuotePattern(subject)})
	return true
}

// leadsToHidden reports whether at is a followed link, with a hidden name on the way from the top
// to its target.
func (s *scan) leadsToHidden(at position) bool {
	switch at.osPath {
	case s.top:
		return hasHiddenName(filepath.Base(s.top))
	case at.base:
		target, err := filepath.Rel(s.top, at.osPath)
		return hasHiddenName(target) || (err != nil && hasHiddenName(at.osPath)) // on another drive
	}
	return false
}

// hasHiddenName reports whether an element of a path of this host begins with a dot.
func hasHiddenName(name string) bool {
	for element := range strings.SplitSeq(name, string(filepath.Separator)) {
		if strings.HasPrefix(element, ".") && element != "." && element != ".." {
			return true
		}
	}
	return false
}

// hasFewerReaders reports whether the group or the other users may read top, but not entry.
func hasFewerReaders(entry, top fs.FileInfo) bool {
	const groupAccess = 0o050
	granted := entry.Mode()
	if granted&fs.ModeSymlink != 0 {
		return false
	}
	if !ownerOf(entry).hasGroupOf(ownerOf(top)) { // The group of top counts among the others.
		granted = granted&^groupAccess | granted<<3&groupAccess
	}
	if entry.IsDir() {
		return top.Mode()&dirAccess&^granted != 0
	}
	readers := top.Mode()
	if top.IsDir() {
		readers |= readers << 2 // The permission to search suffices to read a file.
	}
	return readers&fileAccess&^granted != 0
}

// isDenied reports whether this process lacks the permission to read a file or directory.
func isDenied(name string) bool {
	f, err := os.OpenFile(name, os.O_RDONLY|nonblock, 0)
	if err == nil {
		f.Close()
	}
	return errors.Is(err, fs.ErrPermission)
}
