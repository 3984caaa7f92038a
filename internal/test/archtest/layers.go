package archtest

import (
	"path"
	"strings"
)

// A Package is a directory tree of packages and the rules for its imports.
type Package struct {
	// Path is the directory relative to the module root, and includes its subdirectories. "." is the
	// root package alone. A final "*" matches any one directory.
	Path string
	// Layer is the layer in docs/architecture.md. A package may import only lower layers.
	Layer int
	// Kind determines whether the layer rules apply.
	Kind PackageKind
	// Only, if not empty, further restricts the imports from this module to the listed paths.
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

// layers encodes the diagram in docs/architecture.md. For why application messages have their own
// package, see docs/adr/0041-directory-tree.md.
var layers = []Package{
	{Path: "internal/idspace", Layer: 0},
	{Path: "internal/keyrange", Layer: 0},
	{Path: "internal/mono", Layer: 0},
	{Path: "internal/core/window", Layer: 0},
	{Path: "internal/core/setting", Layer: 0},
	{Path: "internal/input", Layer: 0},
	{Path: "internal/lru", Layer: 0},
	{Path: "internal/shastate", Layer: 0},
	{Path: "internal/replicas", Layer: 1},
	{Path: "internal/core/lease", Layer: 1},
	{Path: "internal/wire", Layer: 1},
	{Path: "internal/core/batch", Layer: 1},
	{Path: "internal/core/catalog", Layer: 1},
	{Path: "internal/env", Layer: 1},
	{Path: "neighbormap", Layer: 2},
	{Path: "leafset", Layer: 2},
	{Path: "internal/core/pointers", Layer: 2},
	{Path: "internal/core/dial", Layer: 2},
	{Path: "internal/core/roster", Layer: 2},
	{Path: "internal/core/links", Layer: 2},
	{Path: "surrogate", Layer: 3},
	{Path: "internal/core/absence", Layer: 3},
	{Path: "internal/core/recovery", Layer: 4},
	{Path: "routing", Layer: 4},
	{Path: "internal/core/placement", Layer: 4},
	{Path: "internal/core/vicinity", Layer: 4},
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
	{Path: "internal/atomicfile", Layer: 7, Only: []string{"internal/atomicfile"}},
	{Path: "internal/statfs", Layer: 7, Only: []string{"internal/statfs"}},
	{Path: "internal/textfile", Layer: 7},
	{Path: "internal/frame", Layer: 7, Only: []string{"internal/frame"}},
	{Path: "internal/health", Layer: 7, Only: []string{"internal/health"}},
	{Path: "internal/httpbody", Layer: 7, Only: []string{"internal/httpbody"}},
	{Path: "internal/httpcheck", Layer: 7, Only: []string{}},
	{Path: "internal/socket", Layer: 7, Only: []string{"internal/socket"}},
	{Path: "internal/trace", Layer: 7},
	{Path: "internal/host", Layer: 7},
	{Path: "internal/host/rostersync", Layer: 7},
	{Path: "internal/overlay", Layer: 7},
	{Path: "internal/service", Layer: 7},
	{Path: "internal/state", Layer: 7},
	{Path: "internal/sim", Layer: 7},
	{Path: ".", Layer: 8},
	{Path: "docs", Layer: 8},
	{Path: "delegated", Layer: 9, Only: []string{".", "internal/health", "internal/host", "internal/httpbody", "internal/httpcheck", "internal/input", "internal/job", "internal/lru", "internal/overlay", "internal/service"}},
	{Path: "aggregate", Layer: 9, Only: []string{"aggregate"}},
	{Path: "metrics", Layer: 9, Only: []string{"."}},
	{Path: "mirror", Layer: 9, Only: []string{".", "mirror", "transfer", "internal/atomicfile", "internal/httpbody", "internal/httpcheck", "internal/job", "internal/lru", "internal/replicas", "internal/shastate", "internal/socket", "internal/statfs", "internal/textfile"}},
	{Path: "transfer", Layer: 9, Only: []string{".", "internal/frame", "internal/host", "internal/job", "internal/lru", "internal/replicas", "internal/shastate"}},
	{Path: "service", Layer: 9, Only: []string{".", "service", "internal/job", "internal/replicas", "internal/service"}},
	{Path: "cmd/tapestry", Layer: 10},
	{Path: "cmd/tapestry/internal/space", Layer: 10, Only: []string{"internal/statfs"}},
	{Path: "cmd/tapestry/internal/filestat", Layer: 10, Only: []string{}},
	{Path: "cmd/tapestry/internal/folder", Layer: 10, Only: []string{"cmd/tapestry/internal/filestat", "cmd/tapestry/internal/space", "internal/atomicfile"}},
	{Path: "cmd/tapestry/internal/delta", Layer: 10, Only: []string{".", "cmd/tapestry/internal/folder", "internal/lru", "internal/shastate", "transfer"}},
	{Path: "examples/*", Layer: 10, Only: []string{".", "mirror", "service", "tapestrytest"}},
	{Path: "bench", Layer: 10, Only: []string{".", "service", "tapestrytest", "internal/test/p2ptest"}},
	{Path: "deploy/release", Layer: 10, Only: []string{}},
	{Path: "internal/test", Kind: TestOnly},
	{Path: ".ci/tools", Kind: Tool},
	{Path: "internal/test/archtest", Kind: Tool},
	{Path: "internal/test/chaos", Kind: Tool},
}

// beside lists the imports that are allowed within a layer:
//   - env defines what a state machine can use, which includes messages, leases and batch headers.
//   - batch imports wire, because batch headers are messages.
//   - The host verifies admission certificates.
//   - The services call the overlay, which calls the host. All may use job and frame.
//   - The service for stores checks them, and reports conditions.
//   - The state directory holds the settings of the host and the data of the services.
//   - The host enforces the roster, a service adds to it, and the state directory stores it.
//   - The host and the simulator trace their nodes in tests.
//   - The mirror moves its blobs with transfer.
//   - The command uses the folder logic, which does not know the control protocol.
var beside = map[[2]string]bool{
	{"internal/keyrange", "internal/idspace"}:        true,
	{"internal/env", "internal/core/catalog"}:        true,
	{"internal/env", "internal/wire"}:                true,
	{"internal/env", "internal/core/batch"}:          true,
	{"internal/env", "internal/core/lease"}:          true,
	{"internal/core/batch", "internal/wire"}:         true,
	{"internal/core/catalog", "internal/core/batch"}: true,
	{"internal/host", "admission"}:                   true,
	{"internal/host", "internal/job"}:                true,
	{"internal/host", "internal/health"}:             true,
	{"internal/service", "internal/health"}:          true,
	{"internal/service", "internal/httpcheck"}:       true,
	{"internal/service", "internal/job"}:             true,
	{"internal/host", "internal/frame"}:              true,
	{"internal/service", "internal/frame"}:           true,
	{"internal/host", "internal/socket"}:             true,
	{"internal/overlay", "internal/host"}:            true,
	{"internal/overlay", "internal/health"}:          true,
	{"internal/overlay", "internal/job"}:             true,
	{"internal/service", "internal/overlay"}:         true,
	{"internal/state", "internal/atomicfile"}:        true,
	{"internal/state", "internal/host"}:              true,
	{"internal/state", "internal/job"}:               true,
	{"internal/state", "internal/overlay"}:           true,
	{"internal/state", "internal/service"}:           true,
	{"internal/host", "internal/trace"}:              true,
	{"internal/sim", "internal/trace"}:               true,
	{"mirror", "transfer"}:                           true,

	{"internal/host", "internal/host/rostersync"}:    true,
	{"internal/service", "internal/host/rostersync"}: true,
	{"internal/state", "internal/host/rostersync"}:   true,
	{"internal/host/rostersync", "internal/frame"}:   true,
	{"internal/host/rostersync", "internal/health"}:  true,
	{"internal/host/rostersync", "internal/host"}:    true,
	{"internal/host/rostersync", "internal/job"}:     true,

	{"cmd/tapestry", "cmd/tapestry/internal/delta"}:                 true,
	{"cmd/tapestry", "cmd/tapestry/internal/folder"}:                true,
	{"cmd/tapestry", "cmd/tapestry/internal/space"}:                 true,
	{"cmd/tapestry/internal/delta", "cmd/tapestry/internal/folder"}: true,
	{"cmd/tapestry/internal/folder", "cmd/tapestry/internal/space"}: true,

	{"cmd/tapestry", "cmd/tapestry/internal/filestat"}:                 true,
	{"cmd/tapestry/internal/folder", "cmd/tapestry/internal/filestat"}: true,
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
	case r.Kind != Layered:
		return ""
	case r.Path == to.Path:
		return ""
	case to.Kind == TestOnly && contains(r.Only, to.Path):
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
