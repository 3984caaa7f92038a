package tapestry_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The program in docs/start.md compiles and runs unmodified.
func TestDocsStartProgramRuns(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("docs/start.md")
	if err != nil {
		t.Fatal(err)
	}
	_, program, _ := strings.Cut(string(page), "\n```go\n")
	program, _, found := strings.Cut(program, "\n```\n")
	if !found {
		t.Fatal("docs/start.md has no program")
	}
	// The -overlay flag gives the program the same path in every run, so that go run can reuse the
	// cached executable.
	const path = "docs/start.go"
	dir := t.TempDir()
	file, overlay := filepath.Join(dir, "main.go"), filepath.Join(dir, "overlay.json")
	replace := must(json.Marshal(map[string]any{"Replace": map[string]string{path: file}}))
	if err := errors.Join(os.WriteFile(file, []byte(program+"\n"), 0o600), os.WriteFile(overlay, replace, 0o600)); err != nil {
		t.Fatal(err)
	}
	output, err := exec.Command("go", "run", "-overlay", overlay, path).CombinedOutput()
	if err != nil || string(output) != "hello world\n" {
		t.Errorf("output %q, error %v; want hello world", output, err)
	}
}

func TestDocsNameATestForEachGuarantee(t *testing.T) {
	t.Parallel()
	var sources []byte
	for _, file := range append(must(filepath.Glob("*_test.go")), must(filepath.Glob("internal/test/integration/*/*_test.go"))...) {
		sources = append(sources, must(os.ReadFile(file))...)
	}
	for _, row := range libraryTable(t, "| verb | guarantee |")[1:] {
		tests := backticked.FindAllStringSubmatch(row[len(row)-1], -1)
		if len(tests) == 0 {
			t.Errorf("no test is named for %s", row[0])
		}
		for _, name := range tests {
			if !bytes.Contains(sources, []byte("\nfunc "+name[1]+"(")) {
				t.Errorf("%s does not exist", name[0])
			}
		}
	}
}
