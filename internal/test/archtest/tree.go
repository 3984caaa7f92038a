package archtest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"iter"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// Tree is the input of the rules: all text files of a module and all its parsed Go files,
// regardless of build tags.
type Tree struct {
	Dir     string // the module's root directory
	Module  string // the module's path, from go.mod
	Folders []*Folder
	Texts   []*Text
	fset    *token.FileSet
}

// Folder is a directory that contains Go files.
type Folder struct {
	Path    string // relative to the module; "." is the root
	Package Package
	Known   bool // whether the layer table lists the package
	Files   []*File
}

// File is one Go file.
type File struct {
	*ast.File
	Path      string // relative to the module
	Lines     int
	Test      bool // a _test.go file, or any file of a test support package
	Generated bool
	marks     map[int]string    // by line number, the comments on that line or directly above it
	names     map[string]string // the path of each import, by its local name
}

// Text is a text file: documentation, a script or a schema.
type Text struct {
	Path  string
	Lines []string
}

// Finding is a violation of a rule at a source line.
type Finding struct {
	Rule string
	Path string
	Line int
	Text string
}

// String returns f in the form that editors use to jump to a line.
func (f Finding) String() string { return fmt.Sprintf("%s:%d: %s: %s", f.Path, f.Line, f.Rule, f.Text) }

// Load parses the module in dir.
func Load(dir string) (*Tree, error) {
	gomod, err := os.ReadFile(filepath.Join(dir, "go.mod"))
	if err != nil {
		return nil, err
	}
	module := regexp.MustCompile(`(?m)^module\s+(\S+)`).FindSubmatch(gomod)
	if module == nil {
		return nil, fmt.Errorf("%s: go.mod has no module directive", dir)
	}
	t := &Tree{Dir: dir, Module: string(module[1]), fset: token.NewFileSet()}
	err = fs.WalkDir(os.DirFS(dir), ".", t.visit)
	return t, err
}

func (t *Tree) visit(rel string, d fs.DirEntry, err error) error {
	if err != nil {
		return err
	}
	name := filepath.Join(t.Dir, rel)
	switch {
	case d.IsDir():
		if d.Name() == ".git" || d.Name() == "testdata" {
			return filepath.SkipDir
		}
	case path.Ext(rel) == ".go":
		return t.addFile(name, rel)
	case isText(rel):
		return t.addText(name, rel)
	}
	return nil
}

func isText(rel string) bool {
	switch path.Ext(rel) {
	case ".md", ".proto", ".sh", ".yml", ".yaml", ".mod":
		return true
	}
	return path.Base(rel) == "Makefile" || strings.HasPrefix(rel, ".ci/")
}

func (t *Tree) addText(name, rel string) error {
	b, err := os.ReadFile(name)
	t.Texts = append(t.Texts, &Text{Path: rel, Lines: strings.Split(string(b), "\n")})
	return err
}

func (t *Tree) addFile(name, rel string) error {
	syntax, err := parser.ParseFile(t.fset, name, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	folder := t.folder(path.Dir(rel))
	f := &File{
		File:      syntax,
		Path:      rel,
		Lines:     t.fset.File(syntax.Pos()).LineCount(),
		Test:      strings.HasSuffix(rel, "_test.go") || folder.Package.Kind == TestOnly,
		Generated: ast.IsGenerated(syntax),
		marks:     map[int]string{},
		names:     importNames(syntax),
	}
	for _, group := range syntax.Comments {
		for _, c := range group.List {
			f.marks[t.line(c.Pos())] += c.Text
			f.marks[t.line(group.End())+1] += c.Text
		}
	}
	folder.Files = append(folder.Files, f)
	return nil
}

func (t *Tree) folder(rel string) *Folder {
	for _, f := range t.Folders {
		if f.Path == rel {
			return f
		}
	}
	f := &Folder{Path: rel}
	if f.Package, f.Known = PackageOf(rel); !f.Known {
		f.Package = Package{Path: rel, Kind: Tool}
	}
	t.Folders = append(t.Folders, f)
	return f
}

// files yields every Go file with its directory.
func (t *Tree) files(yield func(*Folder, *File) bool) {
	for _, d := range t.Folders {
		for _, f := range d.Files {
			if !yield(d, f) {
				return
			}
		}
	}
}

// production yields every file that is neither a test nor generated.
func (t *Tree) production(yield func(*Folder, *File) bool) {
	for d, f := range t.files {
		if !f.Test && !f.Generated && !yield(d, f) {
			return
		}
	}
}

// nodes yields the nodes of type N in f, in depth-first order.
func nodes[N ast.Node](f *File) iter.Seq[N] {
	return func(yield func(N) bool) {
		for n := range ast.Preorder(f.File) {
			if n, ok := n.(N); ok && !yield(n) {
				return
			}
		}
	}
}

func (t *Tree) line(p token.Pos) int { return t.fset.Position(p).Line }

// marked reports whether the line of at has the comment "// word: reason".
func (t *Tree) marked(f *File, at ast.Node, word string) bool {
	_, reason, found := strings.Cut(f.marks[t.line(at.Pos())], "// "+word+":")
	return found && strings.TrimSpace(reason) != ""
}

// local returns the directory of an imported package, if the package belongs to this module.
func (t *Tree) local(imported string) (folder string, ok bool) {
	if imported == t.Module {
		return ".", true
	}
	return strings.CutPrefix(imported, t.Module+"/")
}

// importNames maps the local name of each of f's imports to its import path.
func importNames(f *ast.File) map[string]string {
	all := map[string]string{}
	for _, spec := range f.Imports {
		imported := unquote(spec.Path)
		name := path.Base(imported)
		if len(name) > 1 && name[0] == 'v' && name[1] >= '0' && name[1] <= '9' {
			name = path.Base(path.Dir(imported))
		}
		if spec.Name != nil {
			name = spec.Name.Name
		}
		all[name] = imported
	}
	return all
}

func unquote(lit *ast.BasicLit) string {
	s, err := strconv.Unquote(lit.Value)
	if err != nil {
		return lit.Value
	}
	return s
}

// calledFrom returns the import path and the name if e is a qualified identifier, and empty strings
// otherwise.
func (f *File) calledFrom(e ast.Expr) (imported, name string) {
	sel, ok := e.(*ast.SelectorExpr)
	if !ok {
		return "", ""
	}
	if x, ok := sel.X.(*ast.Ident); ok && f.names[x.Name] != "" {
		return f.names[x.Name], sel.Sel.Name
	}
	return "", ""
}
