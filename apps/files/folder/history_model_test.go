package folder_test

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// patterns are the exclusions of random histories, each with a model of the paths that it covers.
var patterns = []struct {
	text   string
	covers *regexp.Regexp
}{
	{"d", regexp.MustCompile(`(^|/)d(/|$)`)},
	{"*.[!a]", regexp.MustCompile(`(^|/)a\.b(/|$)`)},
	{"/a/", regexp.MustCompile(`^a(/|$)`)},
	{"d/a*", regexp.MustCompile(`^d/a`)},
	{"*/c*", regexp.MustCompile(`^[^/]+/c`)},
}

func (a attempt) excludes(p string) bool {
	for _, pattern := range patterns {
		if slices.Contains(a.exclude, pattern.text) && pattern.covers.MatchString(p) {
			return true
		}
	}
	return false
}

// mustRemove returns the temporary paths that an exclusion does not protect. It protects those in
// an excluded directory, and a directory under a temporary name that holds an excluded path.
func (a attempt) mustRemove(temporary []string) []string {
	return slices.DeleteFunc(slices.Clone(temporary), func(p string) bool {
		parent, _, _ := strings.Cut(p, ".tapestry-")
		holds := func(q string) bool { return strings.HasPrefix(q+"/", p+"/") && a.excludes(q) }
		return a.excludes(parent) || (strings.Contains(p, ".tapestry-partial-") && slices.ContainsFunc(temporary, holds))
	})
}

// checkExcluded checks that not even a crash has changed, created or deleted an excluded path.
func (w *world) checkExcluded(a attempt, before, got map[string]node) {
	if a.editAt > 0 {
		return // checkNothingLost covers the user's files.
	}
	for _, tree := range []map[string]node{before, got} {
		for p := range tree {
			if was, is := before[p], got[p]; a.excludes(p) && was != is {
				w.Fatalf("the excluded %q has changed from %v %.30q to %v %.30q", p, was.mode, was.data, is.mode, is.data)
			}
		}
	}
}

// excludedInTheWay reports whether tree has an excluded path below a file or link of the version.
func (w *world) excludedInTheWay(a attempt, tree map[string]node) bool {
	for p := range tree {
		for dir := filepath.Dir(p); dir != "." && a.excludes(p); dir = filepath.Dir(dir) {
			if want, ok := w.want[dir]; ok && !want.mode.IsDir() && !a.excludes(dir) {
				return true
			}
		}
	}
	return false
}

// locked returns n as after chmod u-w.
func (n node) locked() node {
	if n.mode&fs.ModeSymlink == 0 {
		n.mode &^= 0o200
	}
	return n
}

// checkReadOnly checks that only a crash leaves anything writable, and then only directories. It
// locks those in both trees, so that the other checks can ignore them.
func (w *world) checkReadOnly(crashed bool, before, got map[string]node) {
	for p, n := range got {
		if n != n.locked() && !(crashed && n.mode.IsDir()) {
			w.Fatalf("%q is %v in a read-only copy", p, n.mode)
		}
		got[p] = n.locked()
	}
	for p, n := range before {
		before[p] = n.locked()
	}
}

// checkConsent checks that an update has asked before it deleted most files or bytes of the tree.
func (w *world) checkConsent(a attempt, before, got map[string]node) {
	if w.asked || a.Delete || a.editAt > 0 || w.interrupted || w.discarding {
		return
	}
	contents := make(map[string]bool)
	for _, n := range w.want {
		contents[n.data] = true
	}
	var files, size int // what is lost, less what is not
	for p, n := range before {
		if n.mode.IsDir() {
			continue
		}
		sign := -1
		if _, exists := got[p]; !exists && !contents[n.data] {
			sign = 1
		}
		files += sign
		if n.mode.IsRegular() {
			size += sign * len(n.data)
		}
	}
	if files > 0 || size > 0 {
		w.Fatal("most of the copy is lost without consent")
	}
}
