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
func naming(t *Tree) (found []Finding) {
	for _, d := range t.Folders {
		if name := path.Base(d.Path); vagueName.MatchString(name) {
			found = append(found, t.find(d.Files[0], d.Files[0].Name, "directory name %s is too vague", name))
		}
	}
	t.production(func(_ *Folder, f *File) {
		for _, fn := range functions(f) {
			rest, get := strings.CutPrefix(fn.Name.Name, "Get")
			if get && !slices.Contains(allowedGetters, fn.Name.Name) && rest != "" && unicode.IsUpper(rune(rest[0])) {
				found = append(found, t.find(f, fn, "%s: omit the Get prefix", fn.Name.Name))
			}
		}
	})
	return found
}

// conditions checks that no expression relies on && binding more tightly than ||.
func conditions(t *Tree) (found []Finding) {
	is := func(e ast.Node, op token.Token) bool {
		b, ok := e.(*ast.BinaryExpr)
		return ok && b.Op == op
	}
	t.production(func(_ *Folder, f *File) {
		ast.Inspect(f.File, func(n ast.Node) bool {
			if b, _ := n.(*ast.BinaryExpr); is(n, token.LOR) && (is(b.X, token.LAND) || is(b.Y, token.LAND)) {
				found = append(found, t.find(f, b, "&& inside || needs parentheses or a name"))
			}
			return true
		})
	})
	return found
}

// errorTexts checks that error strings start in lower case, have no final period or newline, and
// avoid "failed to".
func errorTexts(t *Tree) (found []Finding) {
	t.production(func(_ *Folder, f *File) {
		names := f.names()
		ast.Inspect(f.File, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok || len(call.Args) == 0 {
				return true
			}
			imported, name := calledFrom(names, call.Fun)
			if imported+"."+name != "errors.New" && imported+"."+name != "fmt.Errorf" {
				return true
			}
			if lit, ok := call.Args[0].(*ast.BasicLit); ok && badError(unquote(lit)) {
				found = append(found, t.find(f, call, "error string %s: use lower case, no final punctuation and no \"failed to\"", lit.Value))
			}
			return true
		})
	})
	return found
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
func tests(t *Tree) (found []Finding) {
	for _, d := range t.Folders {
		for _, f := range d.Files {
			if f.Test {
				found = append(found, t.sleepsAndSkips(f)...)
			}
		}
	}
	return found
}

func (t *Tree) sleepsAndSkips(f *File) (found []Finding) {
	names := f.names()
	var bubbles []ast.Node
	ast.Inspect(f.File, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		switch imported, name := calledFrom(names, call.Fun); {
		case imported == "testing/synctest" && name == "Test":
			bubbles = append(bubbles, call)
		case t.sleeps(imported, name) && !inside(bubbles, call) && !t.marked(f, call, "bubble") && !t.marked(f, call, "realtime"):
			found = append(found, t.find(f, call, "%s.%s outside a bubble", path.Base(imported), name))
		}
		if skips(call) && path.Dir(f.Path) != "internal/test/ostest" {
			found = append(found, t.find(f, call, "skipped test"))
		}
		return true
	})
	return found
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
func fuzzed(t *Tree) (found []Finding) {
	for _, d := range t.Folders {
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
				found = append(found, t.find(f, fn, "missing fuzz test Fuzz%s", receiver(fn)))
			}
		}
	}
	return found
}

// unfinishedWord matches markers of unfinished work. Each marker is split in two, so that a search
// for it does not find this file.
var unfinishedWord = regexp.MustCompile(`\b(TO` + `DO|FIX` + `ME|XX` + `X|HA` + `CK)\b`)

// unfinished checks that no comment or text file contains a marker of unfinished work.
func unfinished(t *Tree) (found []Finding) {
	for _, d := range t.Folders {
		for _, f := range d.Files {
			for _, group := range f.Comments {
				for _, c := range group.List {
					if word := unfinishedWord.FindString(c.Text); word != "" {
						found = append(found, t.find(f, c, "%s", word))
					}
				}
			}
		}
	}
	for _, text := range t.Texts {
		for i, line := range text.Lines {
			if word := unfinishedWord.FindString(line); word != "" {
				found = append(found, Finding{Path: text.Path, Line: i + 1, Text: word})
			}
		}
	}
	return found
}

// hasWord reports whether text contains word as a whole word.
func hasWord(text, word string) bool {
	return regexp.MustCompile(`\b` + regexp.QuoteMeta(word) + `\b`).MatchString(text)
}
