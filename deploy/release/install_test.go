package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"
)

const path = "github.com/tapestry-dolr/tapestry"

// The go command can install the binary and import the module, both from a module proxy and from a
// git repository.
func TestGoInstall(t *testing.T) {
	commit := strings.TrimSpace(output(t, exec.Command("git", "rev-parse", "HEAD")))
	top := strings.TrimSpace(output(t, exec.Command("git", "rev-parse", "--show-toplevel")))
	t.Run("zip", func(t *testing.T) {
		version := "v0.0.1-zip" + commit[:12]
		proxy := strings.TrimSpace(output(t, exec.Command("go", "env", "GOPROXY")))
		installAndImport(t, version, "GOPROXY=file://"+filepath.ToSlash(newFileProxy(t, top, version))+","+proxy, "GONOSUMDB="+path)
	})
	t.Run("git", func(t *testing.T) {
		installAndImport(t, commit, "GOPRIVATE="+path,
			"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+top+".insteadOf", "GIT_CONFIG_VALUE_0=https://"+path)
	})
}

func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	text, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, text)
	}
	return string(text)
}

// newFileProxy returns a directory that serves HEAD as the given version, for GOPROXY=file://.
func newFileProxy(t *testing.T, top, version string) string {
	t.Helper()
	proxy := t.TempDir()
	dir := filepath.Join(proxy, path, "@v")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	f, err := os.Create(filepath.Join(dir, version+".zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := zip.CreateFromVCS(f, module.Version{Path: path, Version: version}, top, "HEAD", ""); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"list": version + "\n", version + ".info": fmt.Sprintf(`{"Version":%q}`, version),
		version + ".mod": output(t, exec.Command("git", "show", "HEAD:go.mod")),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return proxy
}

func installAndImport(t *testing.T, version string, variables ...string) {
	t.Helper()
	dir := t.TempDir()
	run := func(name string, args ...string) string {
		t.Helper()
		cmd := exec.Command(name, args...)
		cmd.Dir = dir
		cmd.Env = append(append(os.Environ(), "GOBIN="+dir, "GOFLAGS=-mod=mod"), variables...)
		return output(t, cmd)
	}
	run("go", "install", path+"/cmd/tapestry@"+version)
	if text := run(filepath.Join(dir, "tapestry"), "version"); !strings.Contains(text, strings.TrimPrefix(version, "v")[:12]) {
		t.Errorf("version %s printed:\n%s", version, text)
	}
	program := `package main

import (
	"fmt"

	"` + path + `"
)

func main() { fmt.Println(tapestry.GUIDFromBytes([]byte("hello\n"))) }
`
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(program), 0o644); err != nil {
		t.Fatal(err)
	}
	run("go", "mod", "init", "example.com/importer")
	run("go", "get", path+"@"+version)
	if text := run("go", "run", "."); !strings.HasPrefix(text, "5891b5b5") {
		t.Errorf("the importing program printed %s", text)
	}
}
