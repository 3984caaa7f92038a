package archtest_test

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/tools/txtar"

	"github.com/tapestry-dolr/tapestry/internal/test/archtest"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

func TestModule(t *testing.T) {
	t.Parallel()
	tree, err := archtest.Load(filepath.Join("..", "..", ".."))
	if err != nil {
		t.Fatal(err)
	}
	for _, rule := range archtest.Rules() {
		t.Run(rule.Name, func(t *testing.T) {
			if rule.Name == "map-order" {
				ostest.SkipInWine(t, "the go command")
			}
			for _, f := range rule.Check(tree) {
				t.Error(f)
			}
		})
	}
}

// TestRulesReportViolations runs the rules over the small module in each testdata archive. The
// findings must match the archive's file "findings", which has one "rule path:line" per line.
func TestRulesReportViolations(t *testing.T) {
	ostest.SkipInWine(t, "the go command")
	t.Parallel()
	archives, err := filepath.Glob(filepath.Join("testdata", "*.txtar"))
	if err != nil {
		t.Fatal(err)
	}
	violated := map[string]bool{}
	for _, file := range archives {
		t.Run(filepath.Base(file), func(t *testing.T) {
			dir, want := unpack(t, file)
			tree, err := archtest.Load(dir)
			if err != nil {
				t.Fatal(err)
			}
			var all []archtest.Finding
			for _, rule := range archtest.Rules() {
				all = append(all, rule.Check(tree)...)
			}
			var got []string
			for _, f := range all {
				t.Log(f)
				violated[f.Rule] = true
				got = append(got, f.Rule+" "+f.Path+":"+strconv.Itoa(f.Line))
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Errorf("found\n\t%s\nwant\n\t%s", strings.Join(got, "\n\t"), strings.Join(want, "\n\t"))
			}
		})
	}
	for _, rule := range archtest.Rules() {
		if !violated[rule.Name] {
			t.Errorf("no testdata archive violates rule %s", rule.Name)
		}
	}
}

// unpack writes the files of an archive to a temporary directory, and returns the expected findings
// from the file "findings". A line "//... N" expands to N empty comment lines, and "//... N text"
// to N lines of text.
func unpack(t *testing.T, file string) (dir string, findings []string) {
	t.Helper()
	archive, err := txtar.ParseFile(file)
	if err != nil {
		t.Fatal(err)
	}
	dir = t.TempDir()
	files := map[string]string{"go.mod": "module github.com/tapestry-dolr/tapestry\n\ngo 1.27.0\n"}
	for _, f := range archive.Files {
		files[f.Name] = string(f.Data)
	}
	findings = strings.Split(strings.TrimSpace(files["findings"]), "\n")
	slices.Sort(findings)
	delete(files, "findings")
	for name, data := range files {
		data = expandPadding(data)
		path := filepath.Join(dir, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(data), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir, findings
}

var padding = regexp.MustCompile(`(?m)^\t*//\.\.\. (\d+)( .*)?\n`)

func expandPadding(data string) string {
	return padding.ReplaceAllStringFunc(data, func(line string) string {
		match := padding.FindStringSubmatch(line)
		n, _ := strconv.Atoi(match[1])
		return strings.Repeat(cmp.Or(match[2], "//")+"\n", n)
	})
}

func TestPackageOf(t *testing.T) {
	t.Parallel()
	for folder, want := range map[string]int{
		"protocol/mono": 0, "protocol/wire": 1, "leafset": 2, "surrogate": 3, "routing": 4, "locate/messages": 5,
		"internal/core/node": 6, "internal/p2p": 7, ".": 8, "delegated": 9, "cmd/tapestry": 10, "apps/control": 10, "examples/nearest-replica": 10,
	} {
		if pkg, ok := archtest.PackageOf(folder); !ok || pkg.Layer != want || pkg.Kind != archtest.Layered {
			t.Errorf("%s: %+v, %v; want layer %d", folder, pkg, ok, want)
		}
	}
	for _, folder := range []string{"internal/test/envtest", "internal/p2p/hosttest"} {
		if pkg, _ := archtest.PackageOf(folder); pkg.Kind != archtest.TestOnly {
			t.Errorf("%s: %+v; want a test support package", folder, pkg)
		}
	}
	if pkg, ok := archtest.PackageOf("internal/somewhere"); ok {
		t.Errorf("internal/somewhere: %+v; want none", pkg)
	}
}
