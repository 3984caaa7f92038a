package tapestry_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The program in docs/start.md compiles and runs unmodified.
func TestDocsStartProgramRuns(t *testing.T) {
	page, err := os.ReadFile("docs/start.md")
	if err != nil {
		t.Fatal(err)
	}
	_, program, _ := strings.Cut(string(page), "\n```go\n")
	program, _, found := strings.Cut(program, "\n```\n")
	if !found {
		t.Fatal("docs/start.md has no program")
	}
	file := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(file, []byte(program+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	output, err := exec.Command("go", "run", file).CombinedOutput()
	if err != nil || string(output) != "hello world\n" {
		t.Errorf("output %q, error %v; want hello world", output, err)
	}
}
