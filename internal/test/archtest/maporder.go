package archtest

import (
	"fmt"
	"go/ast"
	"go/types"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/tools/go/packages"
)

// mapOrder checks that the core does not iterate over maps, with range or with the iterators of
// package maps, because the same seed must produce the same run. Iterators that are passed directly
// to slices.Sorted or slices.SortedFunc are exempt, as are lines with an "unordered" marker.
func mapOrder(p *pass) {
	files := map[string]*File{}
	var patterns []string
	for d, f := range p.production {
		if !d.Package.Pure() {
			continue
		}
		name := filepath.Join(p.Dir, f.Path)
		files[name] = f
		patterns = append(patterns, "./"+d.Path)
	}
	if len(patterns) == 0 {
		return
	}
	loaded, err := packages.Load(&packages.Config{
		Mode: packages.LoadSyntax,
		Dir:  p.Dir,
		Env:  append(os.Environ(), "GOWORK=off"),
		Fset: p.fset,
	}, slices.Compact(patterns)...)
	if err != nil {
		p.reportLine("go.mod", 1, err.Error())
		return
	}
	for _, pkg := range loaded {
		for _, e := range pkg.Errors {
			p.reportLine(pkg.PkgPath, 0, fmt.Sprintf("does not compile: %v", e))
		}
		for _, syntax := range pkg.Syntax {
			if f := files[p.fset.Position(syntax.Package).Filename]; f != nil {
				p.unordered(f, syntax, pkg.TypesInfo)
			}
		}
	}
}

// unordered reports the unordered map iterations in one type-checked file.
func (p *pass) unordered(f *File, syntax *ast.File, info *types.Info) {
	inOrder := map[ast.Node]bool{} // calls whose result is sorted immediately
	for n := range ast.Preorder(syntax) {
		switch n := n.(type) {
		case *ast.RangeStmt:
			if n.Key != nil && isMap(info.TypeOf(n.X)) && !p.marked(f, n, "unordered") {
				p.report(f, n, "ranges over a map: sort its keys, or add // unordered: <reason>")
			}
		case *ast.CallExpr:
			imported, name := f.calledFrom(n.Fun)
			if imported == "slices" && len(n.Args) > 0 && (name == "Sorted" || name == "SortedFunc") {
				inOrder[n.Args[0]] = true
			}
			if imported == "maps" && isIterator(name) && !inOrder[n] && !p.marked(f, n, "unordered") {
				p.report(f, n, "maps.%s is unordered: sort the result, or add // unordered: <reason>", name)
			}
		}
	}
}

func isIterator(name string) bool { return name == "Keys" || name == "Values" || name == "All" }

func isMap(t types.Type) bool {
	if t == nil {
		return false
	}
	_, ok := t.Underlying().(*types.Map)
	return ok
}
