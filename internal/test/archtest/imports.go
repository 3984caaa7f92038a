package archtest

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// imports checks that each package imports only packages of lower layers. It also reports packages
// that are missing from the layer table, so that every new package gets a layer.
func imports(t *Tree) (found []Finding) {
	for _, d := range t.Folders {
		isOverview := len(d.Files) == 1 && path.Base(d.Files[0].Path) == "doc.go" && len(d.Files[0].Decls) == 0
		if !d.Known && !isOverview {
			found = append(found, Finding{Path: d.Files[0].Path, Line: 1,
				Text: fmt.Sprintf("directory %s has no layer: add it to internal/test/archtest/layers.go", d.Path)})
		}
	}
	t.production(func(d *Folder, f *File) {
		for _, spec := range f.Imports {
			folder, ok := t.local(unquote(spec.Path))
			if !ok {
				continue
			}
			to, known := PackageOf(folder)
			if why := d.Package.mayImport(to); known && why != "" {
				found = append(found, t.find(f, spec, "%s imports %s, which %s", d.Package.Path, folder, why))
			}
		}
	})
	return found
}

// commandPackages checks that cmd/tapestry gains no importable package, whose exported names would
// have to stay compatible.
func commandPackages(t *Tree) (found []Finding) {
	for _, d := range t.Folders {
		name, ok := strings.CutPrefix(d.Path, "cmd/tapestry/")
		f := d.Files[0]
		importable := f.Name.Name != "main" && !slices.Contains(strings.Split(name, "/"), "internal")
		if ok && importable {
			found = append(found, t.find(f, f.Name, "%s is importable: move it to cmd/tapestry/internal", d.Path))
		}
	}
	return found
}

// goMod checks that go.mod has no replace directive, so that users build the tested dependencies.
func goMod(t *Tree) (found []Finding) {
	for _, text := range t.Texts {
		if text.Path != "go.mod" {
			continue
		}
		for i, line := range text.Lines {
			if hasWord(line, "replace") {
				found = append(found, Finding{Path: text.Path, Line: i + 1, Text: "replace directive"})
			}
		}
	}
	return found
}
