package archtest

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// imports checks that each package imports only packages of lower layers. It also reports packages
// that are missing from the layer table, so that every new package gets a layer.
func imports(p *pass) {
	for _, d := range p.Folders {
		isOverview := len(d.Files) == 1 && path.Base(d.Files[0].Path) == "doc.go" && len(d.Files[0].Decls) == 0
		if !d.Known && !isOverview {
			p.reportLine(d.Files[0].Path, 1, fmt.Sprintf("directory %s has no layer: add it to internal/test/archtest/layers.go", d.Path))
		}
	}
	for d, f := range p.production {
		for _, spec := range f.Imports {
			folder, ok := p.local(unquote(spec.Path))
			if !ok {
				continue
			}
			to, known := PackageOf(folder)
			if why := d.Package.mayImport(to); known && why != "" {
				p.report(f, spec, "%s imports %s, which %s", d.Package.Path, folder, why)
			}
		}
	}
}

// commandPackages checks that cmd/tapestry gains no importable package, whose exported names would
// have to stay compatible.
func commandPackages(p *pass) {
	for _, d := range p.Folders {
		name, ok := strings.CutPrefix(d.Path, "cmd/tapestry/")
		f := d.Files[0]
		importable := f.Name.Name != "main" && !slices.Contains(strings.Split(name, "/"), "internal")
		if ok && importable {
			p.report(f, f.Name, "%s is importable: move it to cmd/tapestry/internal", d.Path)
		}
	}
}

var replaceDirective = regexp.MustCompile(`\breplace\b`)

// goMod checks that go.mod has no replace directive, so that users build the tested dependencies.
func goMod(p *pass) {
	for _, text := range p.Texts {
		if text.Path != "go.mod" {
			continue
		}
		for i, line := range text.Lines {
			if replaceDirective.MatchString(line) {
				p.reportLine(text.Path, i+1, "replace directive")
			}
		}
	}
}
