package folder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"
)

// testHookProbeName lets tests simulate a file system that ignores case.
var testHookProbeName = func(name string) string { return name }

var caseFolder = cases.Fold()

// fold returns a key that is equal for names that a file system may treat as one.
func fold(name string) string {
	if !strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return strings.ToLower(name)
	}
	return caseFolder.String(norm.NFD.String(strings.ToUpper(name)))
}

// dropClashes drops the entries whose names the file system cannot tell from earlier ones.
func (s *selection) dropClashes() {
	s.entries = s.appendDistinct(make([]*Entry, 0, len(s.entries)), "", s.entries)
}

// appendDistinct appends the entries below the directory p to kept. Of names that the file system
// cannot distinguish, it keeps the first and rejects the others.
func (s *selection) appendDistinct(kept []*Entry, p string, entries []*Entry) []*Entry {
	first := make(map[string]string)
	similar := make(map[string][]string) // without the first
	for name := range children(p, entries) {
		key := fold(name)
		if _, ok := first[key]; ok {
			similar[key] = append(similar[key], name)
		} else {
			first[key] = name
		}
	}
	clashes := make(map[string]error)
	for key, names := range similar {
		if s.tree.canceled() == nil {
			s.tree.probe(p, slices.Insert(names, 0, first[key]), clashes)
		}
	}
	for name, group := range children(p, entries) {
		switch child := join(p, name); {
		case clashes[name] != nil:
			for _, e := range group {
				s.report.reject(e.Path, clashes[name])
			}
		case group[0].Path == child:
			kept = append(kept, group[0])
		default:
			kept = s.appendDistinct(kept, child, group)
		}
	}
	return kept
}

// probe creates the names in a temporary directory, and adds those that exist already to clashes.
// Case sensitivity can be set per directory and is inherited, so it uses the deepest existing
// ancestor of p. Other errors recur when the entry is created.
func (t *tree) probe(p string, names []string, clashes map[string]error) {
	const scratch = staging + "-probe"
	dir, _ := t.cursor.enter(p, nil)
	if dir.RemoveAll(scratch) != nil || dir.Mkdir(scratch, 0o700) != nil {
		return
	}
	defer dir.RemoveAll(scratch)
	for _, name := range names {
		f, err := dir.OpenFile(path.Join(scratch, testHookProbeName(name)), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err == nil {
			f.Close()
		} else if errors.Is(err, fs.ErrExist) {
			clashes[name] = fmt.Errorf("%q and %q differ only in case or Unicode normalization, "+
				"which this file system does not distinguish", names[0], name)
		}
	}
}

// ignoresCase reports whether p exists, and can also be reached by another spelling.
func (t *tree) ignoresCase(p string) bool {
	if _, err := t.lstat(p); err != nil {
		return false
	}
	dir, name := split(p)
	other := strings.Map(invertCase, name)
	if other == name {
		return dir != "" && t.ignoresCase(dir)
	}
	if _, err := t.lstat(join(dir, other)); err != nil {
		return false
	}
	names, err := t.list(dir)
	return err != nil || !slices.Contains(names, other) || !slices.Contains(names, name)
}

func invertCase(r rune) rune {
	if unicode.IsUpper(r) {
		return unicode.ToLower(r)
	}
	return unicode.ToUpper(r)
}
