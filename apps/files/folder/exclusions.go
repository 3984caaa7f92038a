package folder

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// Exclusions are the paths of a target that a restore neither writes nor deletes. A directory
// stands for all that it holds. The zero value excludes nothing.
//
// A directory that the version lacks stays if it holds an excluded path, and is a conflict if the
// version has a file or link in its place. A target that holds an excluded path keeps its own mode.
type Exclusions struct {
	exact  []exclusion
	folded []exclusion // the same, for a file system that ignores case
}

// An exclusion is what one directory leaves out. That is the target, unless inner or outer is set.
// Behind a link that the directory follows, both may be.
type exclusion struct {
	patterns Patterns
	paths    map[string]bool
	inner    string // the path of the directory in the target
	outer    string // the path of the target in the directory
}

// Add excludes what the patterns match. They are as in [Scanner.Exclude].
func (x *Exclusions) Add(exclude []string) error {
	patterns, err := ParsePatterns(exclude)
	if len(patterns) > 0 {
		x.add(exclusion{patterns: patterns})
	}
	return err
}

// A Share describes what a shared directory leaves out.
type Share struct {
	Dir      string
	Exclude  []string // as in [Scanner]
	Omitted  []string // see [Listing.Omitted]; only those that still exist count
	Followed []string // as in [Listing]
}

// AddShared excludes from target what s leaves out, also behind the links that s follows. It does
// nothing unless one contains the other, or if s leaves out the target.
//
// A restore of the shared version keeps the followed links. Any other version needs Delete or
// Force, which replace them with copies.
func (x *Exclusions) AddShared(target string, s Share) error {
	patterns, err := ParsePatterns(s.Exclude)
	if err != nil || len(s.Exclude)+len(s.Omitted) == 0 {
		return err
	}
	omitted := existing(s.Dir, s.Omitted)
	for _, top := range append([]string{""}, s.Followed...) {
		dir := PathIn(s.Dir, top)
		if info, err := os.Stat(dir); err == nil && !info.IsDir() {
			continue
		}
		inner, outer, ok := relate(target, dir)
		if !ok {
			continue
		}
		e := exclusion{patterns: patterns, paths: omitted}
		outer = path.Join(top, outer)
		if topMatch(outer, e.matches) == "" {
			e.inner = inner
			e.outer = outer
			x.add(e)
		}
	}
	return nil
}

// existing returns those of the paths in dir that may exist.
func existing(dir string, paths []string) map[string]bool {
	set := make(map[string]bool)
	for _, p := range paths {
		if _, err := os.Lstat(PathIn(dir, p)); !errors.Is(err, fs.ErrNotExist) {
			set[p] = true
		}
	}
	return set
}

func (x *Exclusions) add(e exclusion) {
	folded := exclusion{inner: fold(e.inner), outer: fold(e.outer), paths: make(map[string]bool)}
	for _, p := range e.patterns {
		p.glob = fold(p.glob)
		p.literal = fold(p.literal)
		folded.patterns = append(folded.patterns, p)
	}
	for p := range e.paths {
		folded.paths[fold(p)] = true
	}
	x.exact = append(x.exact, e)
	x.folded = append(x.folded, folded)
}

// matches reports whether e names the path p of the target itself.
func (e exclusion) matches(p string) bool {
	if e.inner != "" {
		if !below(p, e.inner) {
			return false
		}
		p = p[len(e.inner)+1:]
	}
	p = join(e.outer, p)
	return e.paths[p] || e.patterns.Match(p) != ""
}

func anyMatches(all []exclusion, p string) bool {
	return slices.ContainsFunc(all, func(e exclusion) bool { return e.matches(p) })
}

// topMatch returns the shortest of p and its ancestors that matches, or "".
func topMatch(p string, matches func(string) bool) (top string) {
	for ; p != ""; p, _ = split(p) {
		if matches(p) {
			top = p
		}
	}
	return top
}

// matches reports whether x names the path p itself.
func (x Exclusions) matches(p string) bool { return anyMatches(x.exact, p) }

// FirstFile returns the path of the first file of m that x excludes, or "".
func (x Exclusions) FirstFile(m *Manifest) string {
	for _, e := range m.Entries {
		if e.Kind == File && topMatch(e.Path, x.matches) != "" {
			return e.Path
		}
	}
	return ""
}

// relate returns the path of dir in target, or else that of target in dir.
func relate(target, dir string) (inner, outer string, ok bool) {
	if inner, ok := pathWithin(target, dir); ok {
		return inner, "", true
	}
	outer, ok = pathWithin(dir, target)
	return "", outer, ok
}

// pathWithin returns the path of name in dir, if it is dir or would be below it.
func pathWithin(dir, name string) (p string, ok bool) {
	resolved, err := realPath(name)
	if parent := filepath.Dir(filepath.Clean(name)); errors.Is(err, fs.ErrNotExist) && parent != filepath.Clean(name) {
		p, ok = pathWithin(dir, parent)
		return join(p, filepath.Base(name)), ok
	}
	if err != nil {
		return "", false
	}
	for _, ancestor := range Lineage(resolved) {
		if SameFile(ancestor, dir) {
			rest := filepath.ToSlash(resolved[len(ancestor):])
			return strings.TrimPrefix(rest, "/"), true
		}
	}
	return "", false
}
