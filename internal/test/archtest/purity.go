package archtest

import (
	"go/ast"
	"go/token"
	"slices"
)

// forbiddenImports lists the packages that the core must not import, including their subpackages.
// I/O and concurrency belong to the host.
var forbiddenImports = []string{
	"context", "crypto/rand", "github.com/libp2p", "io/ioutil", "log", "math/rand", "net", "os",
	"runtime", "sync", "syscall", "testing",
}

// allowedImports lists exceptions to forbiddenImports. The core may use the *rand.Rand that env
// provides, but not the global generator.
var allowedImports = map[string]bool{"math/rand/v2": true}

// forbiddenNames lists functions that the core must not call, although it may import their
// packages.
var forbiddenNames = map[string][]string{
	"time": {"Now", "After", "Sleep", "NewTimer", "NewTicker", "Tick", "AfterFunc", "Since", "Until"},
}

// seededRandNames lists the names in math/rand/v2 that do not use the global generator.
var seededRandNames = []string{"Rand", "Source", "PCG", "ChaCha8", "Zipf", "New", "NewPCG", "NewChaCha8", "NewZipf"}

// purity checks that the core uses no goroutines, channels, select, locks, contexts, wall clock,
// global randomness, sockets, files or libp2p.
func purity(p *pass) {
	for d, f := range p.production {
		if !d.Package.Pure() {
			continue
		}
		for _, spec := range f.Imports {
			if imported := unquote(spec.Path); isForbidden(imported) {
				p.report(f, spec, "imports %s", imported)
			}
		}
		for n := range ast.Preorder(f.File) {
			if why := impure(f, n); why != "" {
				p.report(f, n, "%s", why)
			}
		}
	}
}

func isForbidden(imported string) bool {
	return !allowedImports[imported] && slices.ContainsFunc(forbiddenImports, func(c string) bool { return within(imported, c) })
}

func impure(f *File, n ast.Node) string {
	switch n := n.(type) {
	case *ast.GoStmt:
		return "go statement"
	case *ast.SelectStmt:
		return "select"
	case *ast.ChanType:
		return "channel"
	case *ast.SendStmt:
		return "send to a channel"
	case *ast.UnaryExpr:
		if n.Op == token.ARROW {
			return "receive from a channel"
		}
	case *ast.SelectorExpr:
		return impureName(f.calledFrom(n))
	}
	return ""
}

func impureName(imported, name string) string {
	if slices.Contains(forbiddenNames[imported], name) || (imported == "math/rand/v2" && !slices.Contains(seededRandNames, name)) {
		return imported + "." + name
	}
	return ""
}
