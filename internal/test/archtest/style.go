package archtest

import (
	"go/ast"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// vagueName matches directory names that do not describe a package's purpose.
var vagueName = regexp.MustCompile(`^(util|utils|common|helper|helpers|misc|manager|managers|handler|handlers|types|models)$`)

// allowedGetters lists method names that external interfaces require: libp2p's routing.ValueStore,
// boxo's DelegatedRouter, go-datastore, oras-go's auth.Cache, and LevelDB's storage.Storage.
var allowedGetters = []string{"GetValue", "GetIPNS", "GetClosestPeers", "GetPublicKey", "GetSize", "GetToken", "GetMeta", "GetOldest"}

// naming checks that no package has a vague name, and that no function name starts with Get.
func naming(p *pass) {
	for _, d := range p.Folders {
		if name := path.Base(d.Path); vagueName.MatchString(name) {
			p.report(d.Files[0], d.Files[0].Name, "directory name %s is too vague", name)
		}
	}
	for _, f := range p.production {
		for _, fn := range functions(f) {
			rest, get := strings.CutPrefix(fn.Name.Name, "Get")
			if get && !slices.Contains(allowedGetters, fn.Name.Name) && rest != "" && unicode.IsUpper(rune(rest[0])) {
				p.report(f, fn, "%s: omit the Get prefix", fn.Name.Name)
			}
		}
	}
}

// conditions checks that no expression relies on && binding more tightly than ||.
func conditions(p *pass) {
	isAnd := func(e ast.Expr) bool {
		b, ok := e.(*ast.BinaryExpr)
		return ok && b.Op == token.LAND
	}
	for _, f := range p.production {
		for b := range nodes[*ast.BinaryExpr](f) {
			if b.Op == token.LOR && (isAnd(b.X) || isAnd(b.Y)) {
				p.report(f, b, "&& inside || needs parentheses or a name")
			}
		}
	}
}

// errorTexts checks that error strings start in lower case, have no final period or newline, and
// avoid "failed to".
func errorTexts(p *pass) {
	for _, f := range p.production {
		for call := range nodes[*ast.CallExpr](f) {
			imported, name := f.calledFrom(call.Fun)
			if len(call.Args) == 0 || (imported+"."+name != "errors.New" && imported+"."+name != "fmt.Errorf") {
				continue
			}
			if lit, ok := call.Args[0].(*ast.BasicLit); ok && badError(unquote(lit)) {
				p.report(f, call, "error string %s: use lower case, no final punctuation and no \"failed to\"", lit.Value)
			}
		}
	}
}

// capitalized matches a string that starts with a capitalized word. It does not match a mixed-case
// Go name.
var capitalized = regexp.MustCompile(`^[A-Z][a-z]+[ ,.]`)

func badError(text string) bool {
	return capitalized.MatchString(text) || strings.Contains(text, "failed to") || strings.HasSuffix(text, ".") || strings.HasSuffix(text, "\n")
}

// tests checks that tests sleep only inside a synctest bubble. A sleep in a helper needs a "bubble"
// marker, and a poll or a timeout for real I/O a "realtime" marker. It also checks that tests skip
// only when measured data is missing, or through package ostest.
func tests(p *pass) {
	for _, f := range p.files {
		if f.Test {
			p.sleepsAndSkips(f)
		}
	}
}

func (p *pass) sleepsAndSkips(f *File) {
	var bubbles []ast.Node
	for call := range nodes[*ast.CallExpr](f) {
		switch imported, name := f.calledFrom(call.Fun); {
		case imported == "testing/synctest" && name == "Test":
			bubbles = append(bubbles, call)
		case p.sleeps(imported, name) && !inside(bubbles, call) && !p.marked(f, call, "bubble") && !p.marked(f, call, "realtime"):
			p.report(f, call, "%s.%s outside a bubble", path.Base(imported), name)
		}
		if skips(call) && path.Dir(f.Path) != "internal/test/ostest" {
			p.report(f, call, "skipped test")
		}
	}
}

// sleeps reports whether a function waits for a duration.
func (t *Tree) sleeps(imported, name string) bool {
	if imported == "time" {
		return name == "Sleep" || name == "After"
	}
	return imported == t.Module+"/internal/base/job" && name == "Sleep"
}

func inside(places []ast.Node, n ast.Node) bool {
	return slices.ContainsFunc(places, func(p ast.Node) bool { return p.Pos() <= n.Pos() && n.End() <= p.End() })
}

func skips(call *ast.CallExpr) bool {
	sel, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || !slices.Contains([]string{"Skip", "Skipf", "SkipNow"}, sel.Sel.Name) {
		return false
	}
	for _, arg := range call.Args {
		if lit, ok := arg.(*ast.BasicLit); ok && strings.Contains(lit.Value, "measured data") {
			return false
		}
	}
	return true
}

// fuzzed checks that every type with a check method in protocol/wire has a fuzz test named after
// it. These types are the link messages and the envelope bodies.
func fuzzed(p *pass) {
	for _, d := range p.Folders {
		if d.Path != "protocol/wire" {
			continue
		}
		have := map[string]bool{}
		for _, f := range d.Files {
			for _, fn := range functions(f) {
				have[fn.Name.Name] = true
			}
		}
		for _, f := range d.Files {
			for _, fn := range functions(f) {
				if fn.Name.Name != "check" || fn.Recv == nil || have["Fuzz"+receiver(fn)] {
					continue
				}
				p.report(f, fn, "missing fuzz test Fuzz%s", receiver(fn))
			}
		}
	}
}

// unfinishedWord matches markers of unfinished work. Each marker is split in two, so that a search
// for it does not find this file.
var unfinishedWord = regexp.MustCompile(`\b(TO` + `DO|FIX` + `ME|XX` + `X|HA` + `CK)\b`)

// unfinished checks that no comment or text file contains a marker of unfinished work.
func unfinished(p *pass) {
	p.reportProse(func(text string) []string { return unfinishedWord.FindAllString(text, 1) })
}
