package archtest

import (
	"go/ast"
	"go/types"
	"strings"
)

// packageDocs checks that each package has exactly one package comment.
func packageDocs(p *pass) {
	for _, d := range p.Folders {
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
			p.report(first, first.Name, "directory %s has no package doc", d.Path)
		case len(documented) > 1:
			p.report(documented[1], documented[1].Doc, "directory %s has a second package doc", d.Path)
		default:
			p.packageDoc(documented[0])
		}
	}
}

func (p *pass) packageDoc(f *File) {
	begin, text := "Package "+f.Name.Name+" ", f.Doc.Text()
	if f.Name.Name == "main" {
		begin = "Command "
	}
	if !strings.HasPrefix(text, begin) {
		p.report(f, f.Doc, "package doc does not begin with %q", begin)
	}
}

// exportedDocs checks that every exported name in layers 0 to 8, or its declaration group, has a
// comment. Methods that implement an interface are exempt, because the interface documents them.
func exportedDocs(p *pass) {
	for _, d := range p.Folders {
		if d.Package.Kind != Layered || d.Package.Layer > 8 {
			continue
		}
		inInterface := interfaceMethods(d)
		for _, f := range d.Files {
			if f.Test || f.Generated {
				continue
			}
			for _, decl := range f.Decls {
				p.undocumented(f, decl, inInterface)
			}
		}
	}
}

// interfaceMethods returns the names of the methods that the package's interfaces declare, and of
// well-known methods of standard library interfaces.
func interfaceMethods(d *Folder) map[string]bool {
	inInterface := map[string]bool{"Error": true, "Unwrap": true, "Is": true, "Len": true, "Less": true, "Swap": true}
	for _, f := range d.Files {
		for i := range nodes[*ast.InterfaceType](f) {
			for _, m := range i.Methods.List {
				for _, name := range m.Names {
					inInterface[name.Name] = true
				}
			}
		}
	}
	return inInterface
}

func (p *pass) undocumented(f *File, decl ast.Decl, inInterface map[string]bool) {
	switch decl := decl.(type) {
	case *ast.FuncDecl:
		method := decl.Recv != nil
		if method && (inInterface[decl.Name.Name] || !ast.IsExported(receiver(decl))) {
			return
		}
		if decl.Name.IsExported() && decl.Doc == nil {
			p.report(f, decl, "%s is not documented", decl.Name.Name)
		}
	case *ast.GenDecl:
		if decl.Doc != nil {
			return
		}
		for _, spec := range decl.Specs {
			if name := exportedBare(spec); name != "" {
				p.report(f, spec, "%s is not documented", name)
			}
		}
	}
}

// exportedBare returns the exported name that spec declares without a comment, or "".
func exportedBare(spec ast.Spec) string {
	switch spec := spec.(type) {
	case *ast.TypeSpec:
		if spec.Name.IsExported() && spec.Doc == nil && spec.Comment == nil {
			return spec.Name.Name
		}
	case *ast.ValueSpec:
		if spec.Doc != nil || spec.Comment != nil {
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
