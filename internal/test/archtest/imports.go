package archtest

import "fmt"

// imports: a package imports only packages of lower layers. A folder that is missing in the table
// is a finding too, so that every new package gets a layer.
func imports(t *Tree) (found []Finding) {
	for _, d := range t.Folders {
		if !d.Known {
			found = append(found, Finding{Path: d.Files[0].Path, Line: 1,
				Text: fmt.Sprintf("folder %s has no layer: give it one in internal/test/archtest/layers.go", d.Path)})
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

// goMod: go.mod replaces no module, so that users get what we test.
func goMod(t *Tree) (found []Finding) {
	for _, text := range t.Texts {
		if text.Path != "go.mod" {
			continue
		}
		for i, line := range text.Lines {
			if hasWord(line, "replace") {
				found = append(found, Finding{Path: text.Path, Line: i + 1, Text: "replace"})
			}
		}
	}
	return found
}
