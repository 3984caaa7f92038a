package archtest

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	citation = regexp.MustCompile(`docs/([\w/.-]+\.md)(?: §(\d+(?:\.\d+)*))?`)
	heading  = regexp.MustCompile(`^#+ (\d+(?:\.\d+)*)\.? `)
	link     = regexp.MustCompile(`\]\(([^)\s#]+)(?:#[^)\s]*)?\)`)
	// codeRow matches a Markdown table row that links to a Go file and lists functions in it.
	codeRow = regexp.MustCompile("^\\| \\[[^]]+\\]\\(([^)]+\\.go)\\) \\| (`\\w+`(?:, `\\w+`)*) \\|")
)

// citations checks that cited documents and sections exist, that relative links in documents point
// to existing files, and that functions listed in a table beside such a link exist in that file.
func citations(p *pass) {
	sections := map[string]map[string]bool{}
	for _, text := range p.Texts {
		sections[text.Path] = map[string]bool{}
		for _, line := range text.Lines {
			if m := heading.FindStringSubmatch(line); m != nil {
				sections[text.Path][m[1]] = true
			}
		}
	}
	p.reportProse(func(text string) []string { return badCitations(sections, text) })
	for _, text := range p.Texts {
		p.links(text)
	}
}

func badCitations(sections map[string]map[string]bool, comment string) (bad []string) {
	for _, m := range citation.FindAllStringSubmatch(comment, -1) {
		if known, ok := sections["docs/"+m[1]]; !ok || (m[2] != "" && !known[m[2]]) {
			bad = append(bad, "cites "+m[0]+", which does not exist")
		}
	}
	slices.Sort(bad)
	return slices.Compact(bad)
}

func (p *pass) links(text *Text) {
	code := false
	for i, line := range text.Lines {
		if strings.HasPrefix(line, "```") {
			code = !code
		}
		if code || path.Ext(text.Path) != ".md" {
			continue
		}
		for _, m := range link.FindAllStringSubmatch(line, -1) {
			to := path.Join(path.Dir(text.Path), m[1])
			if strings.Contains(m[1], ":") {
				continue
			}
			if _, err := os.Stat(filepath.Join(p.Dir, to)); err != nil {
				p.reportLine(text.Path, i+1, "links to "+m[1]+", which does not exist")
			}
		}
		if m := codeRow.FindStringSubmatch(line); m != nil {
			for _, name := range p.missingFunctions(path.Join(path.Dir(text.Path), m[1]), m[2]) {
				p.reportLine(text.Path, i+1, m[1]+" has no function "+name)
			}
		}
	}
}

// missingFunctions returns the functions in the comma-separated list names that file does not
// declare.
func (t *Tree) missingFunctions(file, names string) (missing []string) {
	has := map[string]bool{}
	for _, f := range t.files {
		if f.Path == file {
			for _, fn := range functions(f) {
				has["`"+fn.Name.Name+"`"] = true
			}
		}
	}
	for name := range strings.SplitSeq(names, ", ") {
		if !has[name] {
			missing = append(missing, name)
		}
	}
	return missing
}
