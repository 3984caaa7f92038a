package folder

import (
	"slices"
	"strings"
	"unicode"
)

// A selection is a version without its excluded entries.
type selection struct {
	entries  []*Entry // in canonical order
	excluded []*Entry
	emptied  []*Entry // those of entries that stand for a directory whose content is all excluded
}

// excludes reports whether the options exclude the path p itself. Where case is ignored, they also
// exclude the other spellings of what exists.
func (t *Target) excludes(p string) bool {
	x := t.options.Exclude
	if len(x.exact) == 0 {
		return false
	}
	return x.matches(p) || (anyMatches(x.folded, fold(p)) && t.root != nil && t.ignoresCase(p))
}

// filter applies the exclusions to entries, which are in canonical order.
func (t *Target) filter(entries []*Entry) (s selection) {
	if len(t.options.Exclude.exact) == 0 {
		return selection{entries: entries}
	}
	s.add(t.excludes, "", entries)
	return s
}

// add filters the entries below the directory p.
func (s *selection) add(excludes func(string) bool, p string, entries []*Entry) {
	before := len(s.entries)
	for name, group := range children(p, entries) {
		switch child := join(p, name); {
		case excludes(child):
			s.excluded = append(s.excluded, group...)
		case group[0].Path == child:
			s.entries = append(s.entries, group[0])
		default:
			s.add(excludes, child, group)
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
	if len(c.options.Exclude.exact) == 0 {
		return names
	}
	return slices.DeleteFunc(names, func(name string) bool {
		p := join(dir, name)
		if reserved(name) || !c.excludes(p) {
			return false
		}
		c.keepsExcluded = true
		c.report.Excluded = append(c.report.Excluded, p)
		return true
	})
}

// ignoresCase reports whether p exists, and can also be reached by another spelling.
func (t *Target) ignoresCase(p string) bool {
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
		c.report.Excluded = append(c.report.Excluded, topMatch(e.Path, c.excludes))
	}
	slices.SortFunc(c.report.Excluded, comparePaths)
	c.report.Excluded = slices.Compact(c.report.Excluded)
}
