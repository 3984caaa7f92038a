package archtest

import (
	"os"
	"path/filepath"
	"strings"
	"unicode/utf8"
)

// maxColumns is the maximum width of a comment line. A tab counts as one column.
const maxColumns = 100

// width checks that full-line comments are at most maxColumns wide. Indented text in a comment,
// such as a command or a diagram, may be wider.
func width(p *pass) {
	for _, f := range p.files {
		if f.Generated {
			continue
		}
		source, err := os.ReadFile(filepath.Join(p.Dir, f.Path))
		if err != nil {
			continue // unlikely, because Load has just parsed the file
		}
		for i, line := range strings.Split(string(source), "\n") {
			if prose(line) && utf8.RuneCountInString(line) > maxColumns {
				p.reportLine(f.Path, i+1, "comment line is wider than 100 columns")
			}
		}
	}
}

// prose reports whether a source line is a full-line comment that is not preformatted.
func prose(line string) bool { return strings.HasPrefix(strings.TrimLeft(line, "\t "), "// ") }
