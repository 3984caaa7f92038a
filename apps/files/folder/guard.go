package folder

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// These hooks let tests simulate accounts.
var (
	testHookHome       = owner.protectedHome
	testHookLocalHomes = localHomes
)

// A guard recognizes the directories that [Options.Delete] and [Options.Perms] spare.
type guard struct {
	isStateDir func(dir string) bool
	state      fs.FileInfo           // the parent of the records, which need not hold a key
	homes      map[owner]fs.FileInfo // nil for an owner without a protected one
	localHomes map[string][]string   // by their last element, so that few need a stat; nil until used
}

func newGuard(options Options) *guard {
	g := &guard{isStateDir: options.IsStateDir, homes: make(map[owner]fs.FileInfo)}
	if options.Records != "" {
		g.state, _ = os.Stat(filepath.Dir(options.Records))
	}
	return g
}

// protects returns what kind of protected directory dir is, or "".
func (g *guard) protects(dir string) string {
	switch info, err := os.Stat(dir); {
	case err != nil: // Then it cannot be emptied either.
	case os.SameFile(info, g.state), g.holdsKey(dir):
		return "a state directory"
	case g.isHome(dir, info):
		return "a home directory"
	case info.Name() == "lost+found" && !ownerOf(info).isUser():
		return "a part of the file system"
	}
	return ""
}

func (g *guard) isHome(dir string, info fs.FileInfo) bool {
	return os.SameFile(info, g.homeOf(ownerOf(info))) || g.isLocalHome(dir)
}

func (g *guard) holdsKey(dir string) bool { return g.isStateDir != nil && g.isStateDir(dir) }

func (g *guard) homeOf(o owner) fs.FileInfo {
	if _, ok := g.homes[o]; !ok {
		g.homes[o], _ = os.Stat(testHookHome(o))
	}
	return g.homes[o]
}

func (g *guard) isLocalHome(dir string) bool {
	if g.localHomes == nil {
		g.localHomes = make(map[string][]string)
		for _, home := range testHookLocalHomes() {
			name := filepath.Base(home)
			g.localHomes[name] = append(g.localHomes[name], home)
		}
	}
	return slices.ContainsFunc(g.localHomes[filepath.Base(dir)], func(home string) bool { return SameFile(home, dir) })
}

// checkTarget returns an error if dir, a result of realPath, is unlikely to hold only a copy.
func (g *guard) checkTarget(dir string) error {
	if kind := g.classifyTarget(dir); kind != "" {
		return fmt.Errorf("--delete is refused, because %s is %s: give the copy a directory of its own", dir, kind)
	}
	return nil
}

func (g *guard) classifyTarget(dir string) string {
	isTarget := func(other string) bool { return SameFile(dir, other) }
	parents := Lineage(dir)
	if isTarget(parents[len(parents)-1]) {
		return "the root directory"
	}
	home, err := os.UserHomeDir()
	if err == nil {
		home, err = realPath(home)
	}
	if err == nil && slices.ContainsFunc(Lineage(home), isTarget) {
		return "your home directory, or contains it"
	}
	if slices.ContainsFunc(parents[1:], g.holdsKey) {
		return "in a state directory"
	}
	return g.protects(dir)
}

// Lineage returns the absolute path dir and its ancestors, the root last.
func Lineage(dir string) []string {
	all := []string{dir}
	for dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
		all = append(all, dir)
	}
	return all
}

// SameFile reports whether both paths lead to the same existing file.
func SameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
