package folder

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
)

// Exclusions are the paths of a target that a restore neither writes nor deletes. A directory
// stands for all that it holds. The zero value excludes nothing.
type Exclusions struct {
	exact  []exclusion
	folded []exclusion // the same, for a file system that ignores case
}

// An exclusion is what one directory leaves out. That is the target, unless inner or outer is set.
type exclusion struct {
	patterns patterns
	paths    map[string]bool
	inner    string // the path of the directory in the target
	outer    string // the path of the target in the directory
}

// Add excludes what the patterns match. They are as in [Scanner.Exclude].
func (x *Exclusions) Add(exclude []string) error {
	patterns, err := parsePatterns(exclude)
	if len(patterns) > 0 {
		x.add(exclusion{patterns: patterns})
	}
	return err
}

// AddShared excludes from target what the shared directory dir leaves out: the matches of exclude,
// and the omitted paths. It does nothing unless the two [Overlap], or if dir leaves out the target.
func (x *Exclusions) AddShared(target, dir string, exclude, omitted []string) error {
	inner, outer, ok := relate(target, dir)
	if !ok || len(exclude)+len(omitted) == 0 {
		return nil
	}
	patterns, err := parsePatterns(exclude)
	if err != nil {
		return err
	}
	e := exclusion{patterns: patterns, paths: make(map[string]bool)}
	for _, p := range omitted {
		e.paths[p] = true
	}
	if topMatch(outer, e.matches) == "" {
		e.inner = inner
		e.outer = outer
		x.add(e)
	}
	return nil
}

func (x *Exclusions) add(e exclusion) {
	folded := exclusion{inner: fold(e.inner), outer: fold(e.outer), paths: make(map[string]bool)}
	for _, p := range e.patterns {
		p.glob = fold(p.glob)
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
	return e.paths[p] || e.patterns.match(p) != ""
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

// top returns the excluded path at or above p, or "".
func (x Exclusions) top(p string) string {
	if len(x.exact) == 0 {
		return ""
	}
	return topMatch(p, func(p string) bool { return anyMatches(x.exact, p) })
}

// FirstFile returns the path of the first file of m that x excludes, or "".
func (x Exclusions) FirstFile(m *Manifest) string {
	for _, e := range m.Entries {
		if e.Kind == File && x.top(e.Path) != "" {
			return e.Path
		}
	}
	return ""
}

// Overlap reports whether two directories are the same, or one contains the other, by whatever
// names they are given. target need not exist.
func Overlap(target, dir string) bool {
	_, _, ok := relate(target, dir)
	return ok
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
	for _, ancestor := range lineage(resolved) {
		if sameFile(ancestor, dir) {
			rest := filepath.ToSlash(resolved[len(ancestor):])
			return strings.TrimPrefix(rest, "/"), true
		}
	}
	return "", false
}

// A selection is a version without its excluded entries.
type selection struct {
	entries  []*Entry // in canonical order
	excluded []*Entry
	emptied  []*Entry // those of entries that stand for a directory whose content is all excluded
}

// filter applies x to entries, which are in canonical order.
func (x Exclusions) filter(entries []*Entry) (s selection) {
	if len(x.exact) == 0 {
		return selection{entries: entries}
	}
	s.add(x, "", entries)
	return s
}

// add filters the entries below the directory p.
func (s *selection) add(x Exclusions, p string, entries []*Entry) {
	before := len(s.entries)
	for name, group := range children(p, entries) {
		switch child := join(p, name); {
		case anyMatches(x.exact, child):
			s.excluded = append(s.excluded, group...)
		case group[0].Path == child:
			s.entries = append(s.entries, group[0])
		default:
			s.add(x, child, group)
		}
	}
	if p != "" && len(s.entries) == before {
		dir := &Entry{Path: p, Kind: Dir}
		s.entries = append(s.entries, dir)
		s.emptied = append(s.emptied, dir)
	}
}

// keepExcluded reports and removes the excluded ones of names, the sorted content of dir.
func (c *comparison) keepExcluded(dir string, names []string) []string {
	x := c.options.Exclude
	if len(x.exact) == 0 {
		return names
	}
	return slices.DeleteFunc(names, func(name string) bool {
		p := join(dir, name)
		excluded := anyMatches(x.exact, p) || (anyMatches(x.folded, fold(p)) && c.ignoresCase(p))
		if !excluded || reserved(name) {
			return false
		}
		c.report.Excluded = append(c.report.Excluded, p)
		return true
	})
}

// ignoresCase reports whether the existing path p can also be reached by another spelling.
func (c *comparison) ignoresCase(p string) bool {
	dir, name := split(p)
	other := strings.Map(invertCase, name)
	if other == name {
		return dir != "" && c.ignoresCase(dir)
	}
	if _, err := c.lstat(join(dir, other)); err != nil {
		return false
	}
	names, err := c.list(dir)
	return err != nil || !slices.Contains(names, other)
}

func invertCase(r rune) rune {
	if unicode.IsUpper(r) {
		return unicode.ToLower(r)
	}
	return unicode.ToUpper(r)
}

// recordExcluded leaves the record of the excluded paths as it is. past is the part of the history
// that they have.
func (c *comparison) recordExcluded(past history) {
	c.older = append(c.older, past...)
	found := make(map[*Entry]bool)
	if len(c.emptied) > 0 {
		for _, e := range c.found {
			found[e] = true
		}
	}
	for _, e := range c.emptied {
		if !found[e] {
			c.older = append(c.older, *e)
		}
	}
	c.found = append(c.found, c.excluded...)
	for _, e := range c.excluded {
		c.report.Excluded = append(c.report.Excluded, c.options.Exclude.top(e.Path))
	}
	slices.SortFunc(c.report.Excluded, comparePaths)
	c.report.Excluded = slices.Compact(c.report.Excluded)
}
