package archtest

import (
	"errors"
	"go/ast"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// removalsFile lists the permitted calls of RemoveAll.
const removalsFile = "internal/test/archtest/removeall.txt"

// removals checks that the uses of RemoveAll match removalsFile, because the product deletes only
// what it has created. It goes by name, which covers os.Root and the files of all platforms.
func removals(t *Tree) []Finding {
	permitted, found := t.permittedRemovals()
	for _, d := range t.Folders {
		for _, f := range d.Files {
			if !strings.HasSuffix(f.Path, "_test.go") {
				found = append(found, t.matchRemovals(d, f, permitted)...)
			}
		}
	}
	for caller, lines := range permitted {
		for _, line := range lines {
			found = append(found, Finding{Path: removalsFile, Line: line, Text: caller + " has no such call: delete the line"})
		}
	}
	return found
}

// permittedRemovals returns the line numbers of removalsFile by caller.
func (t *Tree) permittedRemovals() (permitted map[string][]int, found []Finding) {
	text, err := os.ReadFile(filepath.Join(t.Dir, removalsFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, []Finding{{Path: removalsFile, Line: 1, Text: err.Error()}}
	}
	permitted = map[string][]int{}
	for i, line := range strings.Split(string(text), "\n") {
		switch caller, reason, _ := strings.Cut(strings.TrimSpace(line), ":"); {
		case caller == "" || strings.HasPrefix(caller, "#"):
		case reason == "":
			found = append(found, Finding{Path: removalsFile, Line: i + 1, Text: "want DIRECTORY FUNCTION: reason"})
		default:
			permitted[caller] = append(permitted[caller], i+1)
		}
	}
	return permitted, found
}

// matchRemovals takes one line out of permitted for each use in f, and reports those without one.
func (t *Tree) matchRemovals(d *Folder, f *File, permitted map[string][]int) (found []Finding) {
	for _, decl := range f.Decls {
		caller := d.Path + " " + callerName(decl)
		for n := range ast.Preorder(decl) {
			switch sel, ok := n.(*ast.SelectorExpr); {
			case !ok || sel.Sel.Name != "RemoveAll":
			case len(permitted[caller]) > 0:
				permitted[caller] = permitted[caller][1:]
			default:
				found = append(found, t.find(f, n, "RemoveAll may delete a user's files: delete by name, or add %q to %s", caller+": reason", removalsFile))
			}
		}
	}
	return found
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
