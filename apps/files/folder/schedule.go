package folder

import (
	"cmp"
	"io/fs"
	"maps"
	"path"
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

func newSchedule(p *plan, selected *selection, tree *tree) *schedule {
	s := new(schedule)
	swaps := p.findSwaps(selected)
	for st := range p.steps() {
		switch w := enclosing(swaps, st.Path); {
		case w != nil:
			w.steps = append(w.steps, st)
		case p.replace[st.Path] != nil:
			s.replacements = append(s.replacements, st)
		default:
			s.additions = append(s.additions, st)
		}
	}
	s.spellings = tree.findAliases(p.respelled)
	for _, o := range p.deletions {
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
	s.swaps = orderSwaps(swaps, tree.readLink, selected.linkTarget)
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
// old target depends on. Otherwise links come last. Links that depend on each other in a cycle have
// no safe order, and may dangle for a moment.
func orderSwaps(swaps map[string]*swap, oldLink, newLink func(string) string) (ordered []*swap) {
	all := slices.SortedFunc(maps.Values(swaps), func(a, b *swap) int {
		return cmp.Or(slices.Index(creationOrder, a.kind)-slices.Index(creationOrder, b.kind), comparePaths(a.old.path, b.old.path))
	})
	earlier := make(map[string][]string)
	for _, w := range all {
		p := w.old.path
		for _, s := range w.steps {
			if s.Kind == Link {
				earlier[p] = append(earlier[p], traverse(s.Path, newLink)...)
			}
		}
		for _, o := range w.outgoing() {
			if o.mode&fs.ModeSymlink == 0 {
				continue
			}
			for _, passed := range traverse(o.path, oldLink) {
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
