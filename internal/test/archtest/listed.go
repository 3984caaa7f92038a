package archtest

import (
	"errors"
	"go/ast"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A callList is a rule that permits certain calls outside tests only where a file lists them. It
// goes by name, which covers the files of all platforms.
type callList struct {
	file    string
	advice  string
	matches func(d *Folder, n ast.Node) bool
}

// removals exists because the product deletes only what it has created.
var removals = callList{
	file:   "internal/test/archtest/removeall.txt",
	advice: "RemoveAll may delete a user's files: delete by name",
	matches: func(_ *Folder, n ast.Node) bool {
		sel, ok := n.(*ast.SelectorExpr)
		return ok && sel.Sel.Name == "RemoveAll"
	},
}

// dials exists because a loop that dials by its own rules answers failures with more traffic.
var dials = callList{
	file:    "internal/test/archtest/dials.txt",
	advice:  "this starts a handshake: use the dial scheduler",
	matches: startsHandshake,
}

// startsHandshake recognizes the dials of a nodehost.Host, and of a libp2p host, network or
// transport.
func startsHandshake(d *Folder, n ast.Node) bool {
	call, ok := n.(*ast.CallExpr)
	if !ok || slices.ContainsFunc([]string{"bench", "examples", "internal/test/"}, func(p string) bool { return strings.HasPrefix(d.Path, p) }) {
		return false
	}
	sel, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return false
	}
	name, args := sel.Sel.Name, len(call.Args)
	isHostConnect := name == "Connect" && args == 2
	isTransportDial := name == "Dial" && args == 3 && !call.Ellipsis.IsValid()
	onNodeHost := strings.HasSuffix(strings.ToLower(types.ExprString(sel.X)), "host") && (name == "Dial" || name == "Probe")
	return name == "DialPeer" || onNodeHost || isHostConnect || isTransportDial
}

// check reports the calls without a line, and the lines without a call.
func (l callList) check(p *pass) {
	permitted := l.permitted(p)
	for d, f := range p.files {
		if !strings.HasSuffix(f.Path, "_test.go") {
			l.match(p, d, f, permitted)
		}
	}
	for caller, lines := range permitted {
		for _, line := range lines {
			p.reportLine(l.file, line, caller+" has no such call: delete the line")
		}
	}
}

// permitted returns the line numbers of l.file by caller.
func (l callList) permitted(p *pass) map[string][]int {
	text, err := os.ReadFile(filepath.Join(p.Dir, l.file))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		p.reportLine(l.file, 1, err.Error())
		return nil
	}
	permitted := map[string][]int{}
	for i, line := range strings.Split(string(text), "\n") {
		switch caller, reason, _ := strings.Cut(strings.TrimSpace(line), ":"); {
		case caller == "" || strings.HasPrefix(caller, "#"):
		case reason == "":
			p.reportLine(l.file, i+1, "want DIRECTORY FUNCTION: reason")
		default:
			permitted[caller] = append(permitted[caller], i+1)
		}
	}
	return permitted
}

// match takes one line out of permitted for each use in f, and reports those without one.
func (l callList) match(p *pass, d *Folder, f *File, permitted map[string][]int) {
	for _, decl := range f.Decls {
		caller := d.Path + " " + callerName(decl)
		for n := range ast.Preorder(decl) {
			switch {
			case !l.matches(d, n):
			case len(permitted[caller]) > 0:
				permitted[caller] = permitted[caller][1:]
			default:
				p.report(f, n, "%s, or add %q to %s", l.advice, caller+": reason", l.file)
			}
		}
	}
}

// callerName returns "function", "Type.method" or, outside of functions, "var".
func callerName(decl ast.Decl) string {
	f, ok := decl.(*ast.FuncDecl)
	switch {
	case !ok:
		return "var"
	case f.Recv == nil:
		return f.Name.Name
	}
	return strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*") + "." + f.Name.Name
}
