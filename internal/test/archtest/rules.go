package archtest

import (
	"cmp"
	"fmt"
	"go/ast"
	"slices"
	"strings"
)

// Rule is a project convention that can be checked automatically.
type Rule struct {
	Name  string
	check func(*pass)
}

// Rules returns all rules. Any finding of a rule fails TestModule.
func Rules() []Rule {
	return []Rule{
		{"imports", imports},
		{"siblings", siblings},
		{"command-packages", commandPackages},
		{"purity", purity},
		{"map-order", mapOrder},
		{"remove-all", removals.check},
		{"dials", dials.check},
		{"hosts", hosts.check},
		{"package-doc", packageDocs},
		{"exported-doc", exportedDocs},
		{"comment-name", namedComments},
		{"size", sizes},
		{"methods", methodCounts},
		{"conditions", conditions},
		{"naming", naming},
		{"errors", errorTexts},
		{"tests", tests},
		{"fuzz", fuzzed},
		{"unfinished", unfinished},
		{"citations", citations},
		{"width", width},
		{"go.mod", goMod},
	}
}

// Check runs the rule over t.
func (r Rule) Check(t *Tree) []Finding {
	p := &pass{Tree: t, rule: r.Name}
	r.check(p)
	slices.SortFunc(p.found, func(a, b Finding) int {
		return cmp.Or(strings.Compare(a.Path, b.Path), a.Line-b.Line)
	})
	return p.found
}

// A pass collects the findings of one rule in a tree.
type pass struct {
	*Tree
	rule  string
	found []Finding
}

// report adds a finding at the position of an AST node.
func (p *pass) report(f *File, at ast.Node, format string, args ...any) {
	p.reportLine(f.Path, p.line(at.Pos()), fmt.Sprintf(format, args...))
}

// reportProse adds the findings that find returns for each comment and each line of a text file.
func (p *pass) reportProse(find func(text string) []string) {
	for _, f := range p.files {
		for _, group := range f.Comments {
			for _, c := range group.List {
				for _, finding := range find(c.Text) {
					p.report(f, c, "%s", finding)
				}
			}
		}
	}
	for _, text := range p.Texts {
		for i, line := range text.Lines {
			for _, finding := range find(line) {
				p.reportLine(text.Path, i+1, finding)
			}
		}
	}
}

func (p *pass) reportLine(path string, line int, text string) {
	p.found = append(p.found, Finding{p.rule, path, line, text})
}
