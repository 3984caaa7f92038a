package archtest

import (
	"path"
	"slices"
	"strings"
)

// A Package is a directory tree of packages and the rules for its imports.
type Package struct {
	// Path is the directory relative to the module root, and includes its subdirectories. "." is the
	// root package alone. A final "*" matches any one directory.
	Path string
	// Layer orders the packages. One may import only lower layers.
	Layer int
	// Kind determines whether the layer rules apply.
	Kind PackageKind
	// Only, if not nil, further restricts the imports from this module to the listed paths.
	Only []string
}

// A PackageKind determines which import rules apply to a package.
type PackageKind uint8

// The kinds of package.
const (
	Layered  PackageKind = iota // production code, subject to the layer rules
	TestOnly                    // test support, which production code must not import
	Tool                        // a generator or checker; it may import anything, but production code must not import it
)

// TopPure is the highest layer of the deterministic core. Packages at or below it must not use
// goroutines, locks, clocks or sockets.
const TopPure = 6

// layers refines the picture in docs/design/architecture.md. For why application messages have
// their own package, see docs/design/routing.md#state-machines.
var layers = slices.Concat(
	layer(0, "protocol/idspace", "protocol/keyrange", "protocol/mono", "protocol/window",
		"protocol/defaults"),
	layer(1, "locate/replicas", "protocol/lease", "protocol/wire", "protocol/batch", "protocol/catalog",
		"protocol/env"),
	layer(2, "neighbormap", "leafset", "publish/pointers", "internal/core/dial", "internal/core/roster",
		"neighbormap/links"),
	layer(3, "surrogate", "surrogate/absence"),
	layer(4, "internal/core/recovery", "routing", "publish/placement", "locate/vicinity"),
	layer(5, "publish", "locate", "heartbeat", "heartbeat/membership", "locate/messages",
		"routing/multicast", "routing/holecheck"),
	layer(6, "internal/core/node"),
	layer(7, "admission", "internal/trace", "internal/p2p", "internal/p2p/rostersync", "internal/overlay",
		"internal/feature", "internal/state", "internal/sim"),
	layer(8, ".", "docs"),
	layer(10, "apps", "cmd/tapestry"),
	[]Package{
		{Path: "internal/base", Layer: 7, Only: []string{"internal/base"}},
		{Path: "delegated", Layer: 9, Only: []string{".", "internal/base", "internal/p2p", "internal/overlay", "internal/feature"}},
		{Path: "aggregate", Layer: 9, Only: []string{"aggregate"}},
		{Path: "metrics", Layer: 9, Only: []string{"."}},
		{Path: "mirror", Layer: 9, Only: []string{".", "mirror", "transfer", "internal/base", "locate/replicas"}},
		{Path: "transfer", Layer: 9, Only: []string{".", "internal/base", "internal/p2p", "locate/replicas"}},
		{Path: "service", Layer: 9, Only: []string{".", "service", "internal/base", "locate/replicas", "internal/feature"}},
		{Path: "apps/files/space", Layer: 10, Only: []string{"internal/base"}},
		{Path: "apps/files/filestat", Layer: 10, Only: []string{}},
		{Path: "apps/files/folder", Layer: 10, Only: []string{"apps/files/filestat", "apps/files/space", "internal/base"}},
		{Path: "apps/files/delta", Layer: 10, Only: []string{".", "apps/files/folder", "internal/base", "transfer"}},
		{Path: "examples/*", Layer: 10, Only: []string{".", "mirror", "service", "tapestrytest"}},
		{Path: "bench", Layer: 10, Only: []string{".", "service", "tapestrytest", "internal/test/p2ptest"}},
		{Path: "deploy/release", Layer: 10, Only: []string{}},
		{Path: "internal/test", Kind: TestOnly},
		{Path: ".ci/tools", Kind: Tool},
		{Path: "internal/test/archtest", Kind: Tool},
		{Path: "internal/test/chaos", Kind: Tool},
	},
)

// layer returns the entries of packages whose imports only their layer restricts.
func layer(number int, paths ...string) (all []Package) {
	for _, p := range paths {
		all = append(all, Package{Path: p, Layer: number})
	}
	return all
}

// beside lists, by importer, the imports that are allowed within a layer:
//   - env defines what a state machine can use, which includes messages, leases and batch headers.
//   - batch imports wire, because batch headers are messages.
//   - p2p verifies admission certificates.
//   - The features call the overlay, which calls p2p. All may use base.
//   - The state directory holds the settings of p2p and the data of the features.
//   - p2p enforces the roster, a feature adds to it, and the state directory stores it.
//   - p2p and the simulator trace their nodes in tests.
//   - The mirror moves its blobs with transfer.
//   - The apps use the folder logic, which does not know the control protocol.
var beside = map[string][]string{
	"protocol/keyrange":       {"protocol/idspace"},
	"protocol/env":            {"protocol/catalog", "protocol/wire", "protocol/batch", "protocol/lease"},
	"protocol/batch":          {"protocol/wire"},
	"protocol/catalog":        {"protocol/batch"},
	"internal/p2p":            {"admission", "internal/base", "internal/trace", "internal/p2p/rostersync"},
	"internal/feature":        {"internal/base", "internal/overlay", "internal/p2p/rostersync"},
	"internal/overlay":        {"internal/p2p", "internal/base"},
	"internal/state":          {"internal/base", "internal/p2p", "internal/overlay", "internal/feature", "internal/p2p/rostersync"},
	"internal/sim":            {"internal/trace", "internal/base"},
	"cmd/tapestry":            {"apps", "apps/files/delta", "apps/files/folder", "apps/files/space", "apps/files/filestat"},
	"mirror":                  {"transfer"},
	"internal/p2p/rostersync": {"internal/base", "internal/p2p"},
	"apps":                    {"apps/files/delta", "apps/files/folder", "apps/files/space", "apps/files/filestat"},
	"apps/files/delta":        {"apps/files/folder"},
	"apps/files/folder":       {"apps/files/space", "apps/files/filestat"},
}

// PackageOf returns the entry with the longest path that matches a directory. A directory whose
// name ends in "test" is test support.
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

// within reports whether the directory folder, or one of its parents, matches pattern.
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

// Pure reports whether the package belongs to the deterministic core.
func (r Package) Pure() bool { return r.Kind == Layered && r.Layer <= TopPure }

// mayImport returns the reason why r must not import to, or "" if the import is allowed.
func (r Package) mayImport(to Package) string {
	switch {
	case r.Kind != Layered, r.Path == to.Path:
		return ""
	case to.Kind == TestOnly && slices.Contains(r.Only, to.Path):
		return ""
	case to.Kind == TestOnly:
		return "is support for tests"
	case to.Kind == Tool:
		return "is a tool"
	case r.Only != nil && !slices.Contains(r.Only, to.Path):
		return "is not for " + r.Path + ": it may see " + strings.Join(r.Only, ", ") + " alone"
	case to.Layer > r.Layer:
		return "is above"
	case to.Layer == r.Layer && !slices.Contains(beside[r.Path], to.Path):
		return "is beside: strangers to each other"
	}
	return ""
}
