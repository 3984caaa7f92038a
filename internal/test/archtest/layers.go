package archtest

import (
	"path"
	"strings"
)

// Package is a package, or a folder of packages, with the rules for its imports.
type Package struct {
	// Path is the folder, relative to the module. "." is the root package. A last element "*" stands
	// for any one folder. Folders below belong to it too.
	Path string
	// Layer is its layer in docs/architecture.md. A package imports only packages of lower layers.
	Layer int
	// Kind says whether it has a layer.
	Kind PackageKind
	// Only lists everything that it may import of this module. If it is empty, the layers decide.
	Only []string
}

// PackageKind says how the rules treat a package.
type PackageKind uint8

// The kinds of package.
const (
	Layered  PackageKind = iota // production code, in a layer
	TestOnly                    // support for tests; production code must not import it
	Tool                        // a generator or check; it may import everything, and no package imports it
)

// TopPure is the highest layer of the core. At or below it there is no goroutine, lock, clock or
// socket.
const TopPure = 6

// layers is the drawing of docs/architecture.md as a table. Messages of applications have a package
// of their own (docs/adr/0005-package-for-messages.md).
var layers = []Package{
	{Path: "internal/idspace", Layer: 0},
	{Path: "internal/mono", Layer: 0},
	{Path: "internal/core/window", Layer: 0},
	{Path: "internal/core/setting", Layer: 0},
	{Path: "internal/input", Layer: 0},
	{Path: "internal/core/lease", Layer: 1},
	{Path: "internal/wire", Layer: 1},
	{Path: "internal/core/batch", Layer: 1},
	{Path: "internal/env", Layer: 1},
	{Path: "neighbormap", Layer: 2},
	{Path: "leafset", Layer: 2},
	{Path: "internal/core/pointers", Layer: 2},
	{Path: "internal/core/links", Layer: 2},
	{Path: "surrogate", Layer: 3},
	{Path: "routing", Layer: 4},
	{Path: "internal/core/placement", Layer: 4},
	{Path: "publish", Layer: 5},
	{Path: "locate", Layer: 5},
	{Path: "heartbeat", Layer: 5},
	{Path: "internal/core/membership", Layer: 5},
	{Path: "internal/core/messages", Layer: 5},
	{Path: "internal/core/multicast", Layer: 5},
	{Path: "internal/core/holecheck", Layer: 5},
	{Path: "internal/core/node", Layer: 6},
	{Path: "admission", Layer: 7},
	{Path: "internal/job", Layer: 7, Only: []string{"internal/job"}},
	{Path: "internal/host", Layer: 7},
	{Path: "internal/service", Layer: 7},
	{Path: "internal/sim", Layer: 7},
	{Path: ".", Layer: 8},
	{Path: "docs", Layer: 8},
	{Path: "delegated", Layer: 9, Only: []string{".", "internal/input", "internal/job"}},
	{Path: "aggregate", Layer: 9, Only: []string{"aggregate"}},
	{Path: "metrics", Layer: 9, Only: []string{"."}},
	{Path: "mirror", Layer: 9, Only: []string{".", "mirror", "internal/job"}},
	{Path: "cmd/tapestry", Layer: 10},
	{Path: "examples/*", Layer: 10, Only: []string{".", "mirror"}},
	{Path: "bench", Layer: 10, Only: []string{".", "internal/test/p2ptest"}},
	{Path: "release", Layer: 10, Only: []string{}},
	{Path: "internal/test/integration", Kind: TestOnly},
	{Path: "internal/wire/gen", Kind: Tool},
	{Path: "internal/test/archtest", Kind: Tool},
}

// beside lists imports within a layer that are allowed as exceptions. env defines what a state
// machine can use. That includes messages, leases and the headers of batches, so env imports their
// packages. batch imports wire because these headers are messages. p2p checks certificates. The
// services connect the stores of their layer to a node.
var beside = map[[2]string]bool{
	{"internal/env", "internal/wire"}:        true,
	{"internal/env", "internal/core/batch"}:  true,
	{"internal/env", "internal/core/lease"}:  true,
	{"internal/core/batch", "internal/wire"}: true,
	{"internal/host", "admission"}:           true,
	{"internal/host", "internal/job"}:        true,
	{"internal/service", "internal/job"}:     true,
}

// PackageOf finds the entry for a folder: the one with the longest path. A folder whose name ends
// in "test" is only for tests.
func PackageOf(folder string) (pkg Package, ok bool) {
	for _, r := range layers {
		if within(folder, r.Path) && (!ok || len(r.Path) > len(pkg.Path)) {
			pkg, ok = r, true
		}
	}
	if pkg.Kind != Tool && strings.HasSuffix(path.Base(folder), "test") {
		return Package{Path: folder, Kind: TestOnly}, true
	}
	if strings.HasSuffix(pkg.Path, "*") {
		pkg.Path = folder
	}
	return pkg, ok
}

// within reports whether folder matches pattern, or is below a folder that does.
func within(folder, pattern string) bool {
	if pattern == "." {
		return folder == "."
	}
	have, want := strings.Split(folder, "/"), strings.Split(pattern, "/")
	if len(have) < len(want) {
		return false
	}
	match, err := path.Match(pattern, strings.Join(have[:len(want)], "/"))
	return err == nil && match
}

// Pure reports whether the package belongs to the core.
func (r Package) Pure() bool { return r.Kind == Layered && r.Layer <= TopPure }

// mayImport returns why r must not import to, or "" if it may.
func (r Package) mayImport(to Package) string {
	switch {
	case r.Kind != Layered:
		return ""
	case r.Path == to.Path:
		return ""
	case to.Kind == TestOnly:
		return "is support for tests"
	case to.Kind == Tool:
		return "is a tool"
	case len(r.Only) > 0 && !contains(r.Only, to.Path):
		return "is not for " + r.Path + ": it may see " + strings.Join(r.Only, ", ") + " alone"
	case to.Layer > r.Layer:
		return "is above"
	case to.Layer == r.Layer && !beside[[2]string{r.Path, to.Path}]:
		return "is beside: strangers to each other"
	}
	return ""
}

func contains(list []string, s string) bool {
	for _, have := range list {
		if have == s {
			return true
		}
	}
	return false
}
