package archtest

import "go/ast"

// Size limits for functions and files. Code that exceeds them tends to mix message handling with
// state management.
const (
	maxFunction = 80
	maxFile     = 600
)

// sizes checks that no function or file outside tests exceeds its line limit.
func sizes(t *Tree) (found []Finding) {
	t.production(func(_ *Folder, f *File) {
		if f.Lines > maxFile {
			found = append(found, t.find(f, f.Name, "%d lines, at most %d allowed", f.Lines, maxFile))
		}
		for _, fn := range functions(f) {
			if n := t.length(fn); n > maxFunction {
				found = append(found, t.find(f, fn, "%s has %d lines, at most %d allowed", fn.Name.Name, n, maxFunction))
			}
		}
	})
	return found
}

func functions(f *File) (all []*ast.FuncDecl) {
	for _, decl := range f.Decls {
		if fn, ok := decl.(*ast.FuncDecl); ok {
			all = append(all, fn)
		}
	}
	return all
}

// length returns the number of lines of a function, without its comment.
func (t *Tree) length(fn *ast.FuncDecl) int { return t.line(fn.End()) - t.line(fn.Type.Func) + 1 }
