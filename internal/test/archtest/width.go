package archtest

import (
	"os"
	"path/filepath"
	"strings"
	"unicode/utf8"
)

// maxColumns is the greatest width of a line of comment. A tab counts as one column.
const maxColumns = 100

// width: comments on their own lines are narrow enough to read beside the code. Indented text in
// them, such as a command or a drawing, may be wider.
func width(t *Tree) (found []Finding) {
	for _, d := range t.Folders {
		for _, f := range d.Files {
			if f.Generated {
				continue
			}
			source, err := os.ReadFile(filepath.Join(t.Dir, filepath.FromSlash(f.Path)))
			if err != nil {
				continue // it was parsed a moment ago
			}
			for i, line := range strings.Split(string(source), "\n") {
				if prose(line) && utf8.RuneCountInString(line) > maxColumns {
					found = append(found, Finding{Path: f.Path, Line: i + 1, Text: "a line of comment is wider than 100 columns"})
				}
			}
		}
	}
	return found
}

// prose reports whether a line of code is a comment with plain text.
func prose(line string) bool { return strings.HasPrefix(strings.TrimLeft(line, "\t "), "// ") }
