package archtest

import (
	"go/ast"
	"regexp"
	"slices"
)

var firstWord = regexp.MustCompile(`^\w+`)

// namedComments checks that the doc comment of a function or type starts with its name. This
// catches comments that were not updated after a rename.
func namedComments(p *pass) {
	for _, f := range p.production {
		check := func(doc *ast.CommentGroup, name string) {
			if doc == nil {
				return
			}
			if first := firstWord.FindString(doc.Text()); !slices.Contains([]string{name, "A", "An", "The"}, first) {
				p.report(f, doc, "the comment of %s begins with %q", name, first)
			}
		}
		for _, decl := range f.Decls {
			switch decl := decl.(type) {
			case *ast.FuncDecl:
				check(decl.Doc, decl.Name.Name)
			case *ast.GenDecl:
				for _, spec := range decl.Specs {
					if s, ok := spec.(*ast.TypeSpec); ok && s.Doc != nil {
						check(s.Doc, s.Name.Name)
					} else if ok && len(decl.Specs) == 1 {
						check(decl.Doc, s.Name.Name)
					}
				}
			}
		}
	}
}
