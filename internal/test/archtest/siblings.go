package archtest

import (
	"go/ast"
	"slices"
	"strings"
)

// siblings checks that no two directories with the same parent import each other, directly or
// through a third. A directory includes those below it. Test support is exempt.
func siblings(p *pass) {
	type edge struct {
		from, to string
		file     *File
		spec     *ast.ImportSpec
	}
	var edges []edge
	next := map[string][]string{}
	for d, f := range p.production {
		for _, spec := range f.Imports {
			imported, isLocal := p.local(unquote(spec.Path))
			from, to, ok := diverge(d.Path, imported)
			if isLocal && ok && d.Package.Kind == Layered {
				edges = append(edges, edge{from, to, f, spec})
				next[from] = append(next[from], to)
			}
		}
	}
	for _, e := range edges {
		if reaches(next, e.to, e.from, map[string]bool{}) {
			p.report(e.file, e.spec, "%s imports %s, which depends on it", e.from, e.to)
		}
	}
}

// diverge returns the sibling directories that contain a and b. There are none if one of the two
// contains the other.
func diverge(a, b string) (aboveA, aboveB string, ok bool) {
	as, bs := strings.Split(a, "/"), strings.Split(b, "/")
	for i := range min(len(as), len(bs)) {
		if as[i] != bs[i] {
			return strings.Join(as[:i+1], "/"), strings.Join(bs[:i+1], "/"), a != "." && b != "."
		}
	}
	return "", "", false
}

func reaches(next map[string][]string, from, to string, seen map[string]bool) bool {
	if from == to {
		return true
	}
	if seen[from] {
		return false
	}
	seen[from] = true
	return slices.ContainsFunc(next[from], func(step string) bool { return reaches(next, step, to, seen) })
}
