package folder

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// maxLinks is the number of symbolic links that Linux follows in one path.
const maxLinks = 40

// A schedule is a plan in the order of the switch, which is that of the fields. It lets a path that
// resolves in both versions resolve throughout.
type schedule struct {
	aliases      []*occupant       // deletions whose names the file system cannot tell from new ones
	spellings    map[string]string // the new paths of those names
	abandoned    []*occupant       // deletions in the detours of earlier runs, which must not pile up
	additions    []step
	replacements []step // of a file by a file
	swaps        []*swap
	deletions    []*occupant
}

func (t *Target) newSchedule() *schedule {
	s := new(schedule)
	swaps := t.findSwaps()
	for st := range t.steps() {
		switch w := enclosing(swaps, st.Path); {
		case w != nil:
			w.steps = append(w.steps, st)
		case t.replace[st.Path] != nil:
			s.replacements = append(s.replacements, st)
		default:
			s.additions = append(s.additions, st)
		}
	}
	s.spellings = t.findAliases()
	for _, o := range t.deletions {
		switch w := enclosing(swaps, o.path); {
		case enclosing(s.spellings, o.path) != "":
			s.aliases = append(s.aliases, o)
		case w == nil && slices.ContainsFunc(strings.Split(o.path, "/"), isSiblingName):
			s.abandoned = append(s.abandoned, o)
		case w == nil:
			s.deletions = append(s.deletions, o)
		case w.old != o:
			w.content = append(w.content, o)
		}
	}
	s.swaps = t.orderSwaps(swaps)
	return s
}

// enclosing returns the value for p or its nearest ancestor below the top, or the zero value.
func enclosing[V any](byPath map[string]V, p string) (none V) {
	for ; p != ""; p, _ = split(p) {
		if v, ok := byPath[p]; ok {
			return v
		}
	}
	return none
}

// orderSwaps puts a link after the swaps that its new target depends on, and before those that its
// old target depends on. Otherwise links come last.
func (t *Target) orderSwaps(swaps map[string]*swap) (ordered []*swap) {
	all := slices.SortedFunc(maps.Values(swaps), func(a, b *swap) int {
		return cmp.Or(slices.Index(creationOrder, a.kind)-slices.Index(creationOrder, b.kind), comparePaths(a.old.path, b.old.path))
	})
	earlier := make(map[string][]string)
	for _, w := range all {
		p := w.old.path
		for _, s := range w.steps {
			if s.Kind == Link {
				earlier[p] = append(earlier[p], traverse(s.Path, t.newLink)...)
			}
		}
		for _, o := range w.outgoing() {
			if o.mode&fs.ModeSymlink == 0 {
				continue
			}
			for _, passed := range traverse(o.path, t.oldLink) {
				earlier[passed] = append(earlier[passed], p)
			}
		}
	}
	visited := make(map[string]bool)
	var visit func(p string)
	visit = func(p string) {
		if swaps[p] == nil || visited[p] {
			return
		}
		visited[p] = true
		for _, other := range earlier[p] {
			visit(other)
		}
		ordered = append(ordered, swaps[p])
	}
	for _, w := range all {
		visit(w.old.path)
	}
	return ordered
}

// oldLink returns the target of p on the disk, or "" if it is no link.
func (t *Target) oldLink(p string) string {
	target, _ := t.root.Readlink(p)
	return filepath.ToSlash(target)
}

// newLink returns the target of p in the manifest, or "" if it is no link.
func (t *Target) newLink(p string) string {
	if e := t.entryAt(p); e != nil {
		return e.Target
	}
	return ""
}

// traverse returns the paths that are looked up to resolve p, as far as they are in the tree.
func traverse(p string, readLink func(string) string) (passed []string) {
	dir := ""
	for links := 0; p != "" && !path.IsAbs(p) && links < maxLinks; {
		name, rest, _ := strings.Cut(p, "/")
		at := path.Join(dir, name)
		if at == ".." {
			break
		}
		passed = append(passed, at)
		p = strings.TrimLeft(rest, "/")
		if target := readLink(at); target != "" {
			p = target + "/" + p
			links++
		} else {
			dir = at
		}
	}
	return passed
}

// carryOut changes the tree.
func (t *Target) carryOut(s *schedule) error {
	if err := t.deleteAll(slices.Concat(s.aliases, s.abandoned)); err != nil {
		return err
	}
	for _, former := range slices.Sorted(maps.Keys(s.spellings)) {
		p := s.spellings[former]
		if err := t.skip(p, t.clearAlias(former, p)); err != nil {
			return err
		}
	}
	for _, steps := range [][]step{s.additions, s.replacements} {
		if err := t.require(func() error { return t.createAll(slices.Values(steps)) }); err != nil {
			return err
		}
	}
	for _, w := range s.swaps {
		if err := t.require(func() error { return t.swap(w) }); err != nil {
			return err
		}
	}
	return t.deleteAll(s.deletions)
}

// require runs a part of the switch on which the rest depends, and returns an error if an entry
// fails in it. Links do not count where there can be none, or no update would ever complete.
func (t *Target) require(part func() error) error {
	before := len(t.report.Failed)
	if err := part(); err != nil {
		return err
	}
	for _, f := range t.report.Failed[before:] {
		if !errors.Is(f.err, errNoLinks) {
			return fmt.Errorf("the update is incomplete: %w", t.failure())
		}
	}
	return nil
}
