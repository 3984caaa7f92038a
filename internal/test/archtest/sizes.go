package archtest

import (
	"go/ast"
	"strings"
)

// Size limits for functions, files and types. Code that exceeds them tends to mix message handling
// with state management.
const (
	maxFunction = 80
	maxFile     = 600
	maxMethods  = 120
)

// sizes checks that no function or file outside tests exceeds its line limit.
func sizes(p *pass) {
	for _, f := range p.production {
		if f.Lines > maxFile {
			p.report(f, f.Name, "%d lines, at most %d allowed", f.Lines, maxFile)
		}
		for _, fn := range functions(f) {
			if n := p.length(fn); n > maxFunction {
				p.report(f, fn, "%s has %d lines, at most %d allowed", fn.Name.Name, n, maxFunction)
			}
		}
	}
}

// methodCounts checks that no type outside tests has too many methods. Each can reach all of the
// type's fields, however small the files are. So can those of a type that embeds a pointer to it.
func methodCounts(p *pass) {
	embedded := map[string][]string{} // by type, the types of its package to which it embeds a pointer
	for d, f := range p.production {
		for spec := range nodes[*ast.TypeSpec](f) {
			embedded[d.Path+"."+spec.Name.Name] = embeddedPointers(spec)
		}
	}
	counts := map[string]int{}
	for d, f := range p.production {
		for _, fn := range functions(f) {
			receiver, _, isMethod := strings.Cut(callerName(fn), ".")
			if !isMethod {
				continue
			}
			for _, reached := range append([]string{receiver}, embedded[d.Path+"."+receiver]...) {
				name := d.Path + "." + reached
				counts[name]++
				if counts[name] == maxMethods+1 {
					p.report(f, fn, "%s has over %d methods: split it into parts that own their state", reached, maxMethods)
				}
			}
		}
	}
}

func embeddedPointers(spec *ast.TypeSpec) (names []string) {
	s, ok := spec.Type.(*ast.StructType)
	if !ok {
		return nil
	}
	for _, field := range s.Fields.List {
		if star, ok := field.Type.(*ast.StarExpr); ok && len(field.Names) == 0 {
			if name, ok := star.X.(*ast.Ident); ok {
				names = append(names, name.Name)
			}
		}
	}
	return names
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
