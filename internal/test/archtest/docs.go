package archtest

import (
	"go/ast"
	"go/types"
	"strings"
)

// packageDocs checks that each package has exactly one package comment.
func packageDocs(t *Tree) (found []Finding) {
	for _, d := range t.Folders {
		var documented []*File
		var first *File
		for _, f := range d.Files {
			if strings.HasSuffix(f.Path, "_test.go") {
				continue
			}
			if first == nil {
				first = f
			}
			if f.Doc != nil && f.Doc.Text() != "" && !f.Generated {
				documented = append(documented, f)
			}
		}
		switch {
		case first == nil:
		case len(documented) == 0:
			found = append(found, t.find(first, first.Name, "directory %s has no package doc", d.Path))
		case len(documented) > 1:
			found = append(found, t.find(documented[1], documented[1].Doc, "directory %s has a second package doc", d.Path))
		default:
			found = append(found, t.packageDoc(documented[0])...)
		}
	}
	return found
}

func (t *Tree) packageDoc(f *File) (found []Finding) {
	begin, text := "Package "+f.Name.Name+" ", f.Doc.Text()
	if f.Name.Name == "main" {
		begin = "Command "
	}
	if !strings.HasPrefix(text, begin) {
		found = append(found, t.find(f, f.Doc, "package doc does not begin with %q", begin))
	}
	return found
}

// exportedDocs checks that every exported name in layers 0 to 8, or its declaration group, has a
// comment. Methods that implement an interface are exempt, because the interface documents them.
func exportedDocs(t *Tree) (found []Finding) {
	for _, d := range t.Folders {
		if d.Package.Kind != Layered || d.Package.Layer > 8 {
			continue
		}
		inInterface := interfaceMethods(d)
		for _, f := range d.Files {
			if f.Test || f.Generated {
				continue
			}
			for _, decl := range f.Decls {
				found = append(found, t.undocumented(f, decl, inInterface)...)
			}
		}
	}
	return found
}

// interfaceMethods returns the names of the methods that the package's interfaces declare, and of
// well-known methods of standard library interfaces.
func interfaceMethods(d *Folder) map[string]bool {
	inInterface := map[string]bool{"Error": true, "Unwrap": true, "Is": true, "Len": true, "Less": true, "Swap": true}
	for _, f := range d.Files {
		ast.Inspect(f.File, func(n ast.Node) bool {
			if i, ok := n.(*ast.InterfaceType); ok {
				for _, m := range i.Methods.List {
					for _, name := range m.Names {
						inInterface[name.Name] = true
					}
				}
			}
			return true
		})
	}
	return inInterface
}

func (t *Tree) undocumented(f *File, decl ast.Decl, inInterface map[string]bool) (found []Finding) {
	switch decl := decl.(type) {
	case *ast.FuncDecl:
		method := decl.Recv != nil
		if method && (inInterface[decl.Name.Name] || !ast.IsExported(receiver(decl))) {
			return nil
		}
		if decl.Name.IsExported() && decl.Doc == nil {
			found = append(found, t.find(f, decl, "%s is not documented", decl.Name.Name))
		}
	case *ast.GenDecl:
		if decl.Doc != nil && decl.Lparen.IsValid() {
			return nil
		}
		for _, spec := range decl.Specs {
			if name := exportedBare(decl, spec); name != "" {
				found = append(found, t.find(f, spec, "%s is not documented", name))
			}
		}
	}
	return found
}

// exportedBare returns the exported name that spec declares without a comment, or "".
func exportedBare(decl *ast.GenDecl, spec ast.Spec) string {
	switch spec := spec.(type) {
	case *ast.TypeSpec:
		if spec.Name.IsExported() && spec.Doc == nil && spec.Comment == nil && decl.Doc == nil {
			return spec.Name.Name
		}
	case *ast.ValueSpec:
		if spec.Doc != nil || spec.Comment != nil || decl.Doc != nil {
			return ""
		}
		for _, name := range spec.Names {
			if name.IsExported() {
				return name.Name
			}
		}
	}
	return ""
}

// receiver returns the name of a method's receiver type.
func receiver(decl *ast.FuncDecl) string {
	name, _, _ := strings.Cut(types.ExprString(decl.Recv.List[0].Type), "[")
	return strings.TrimPrefix(name, "*")
}
