package archtest

import (
	"go/ast"
	"regexp"
	"slices"
)

var firstWord = regexp.MustCompile(`^\w+`)

// namedComments: the comment of a function or a type begins with its name, so that a new name
// without a new comment is noticed.
func namedComments(t *Tree) (found []Finding) {
	t.production(func(_ *Folder, f *File) {
		say := func(doc *ast.CommentGroup, name string) {
			if doc == nil {
				return
			}
			if first := firstWord.FindString(doc.Text()); !slices.Contains([]string{name, "A", "An", "The"}, first) {
				found = append(found, t.find(f, doc, "the comment of %s begins with %q", name, first))
			}
		}
		for _, decl := range f.Decls {
			switch decl := decl.(type) {
			case *ast.FuncDecl:
				say(decl.Doc, decl.Name.Name)
			case *ast.GenDecl:
				for _, spec := range decl.Specs {
					if s, ok := spec.(*ast.TypeSpec); ok && s.Doc != nil {
						say(s.Doc, s.Name.Name)
					} else if ok && len(decl.Specs) == 1 {
						say(decl.Doc, s.Name.Name)
					}
				}
			}
		}
	})
	return found
}
