package pullers_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/pullers"
)

// system makes a file system with these files, and returns its root.
func system(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

// contents lists all files and folders, with what is in the files.
func contents(t *testing.T, root string) string {
	t.Helper()
	var all strings.Builder
	err := filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == root {
			return err
		}
		all.WriteString(strings.TrimPrefix(path, root) + "\n")
		if e.IsDir() {
			return nil
		}
		text, err := os.ReadFile(path)
		all.Write(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}

// Whoever uninstalls the mirror has the settings that were there before, byte for byte.
func TestNothingIsLeftOfAMirror(t *testing.T) {
	certs := map[string]string{"etc/containerd/config.toml": "config_path = \"/etc/containerd/certs.d\"\n"}
	for name, c := range map[string]struct {
		puller string
		files  map[string]string
		wants  string
	}{
		"containerd":             {"containerd", certs, `[host."http://127.0.0.1:5050"]`},
		"podman":                 {"podman", nil, "location = \"127.0.0.1:5050/quay.io\""},
		"podman, with settings":  {"podman", map[string]string{"etc/containers/registries.conf": "short-name-mode = 'enforcing'"}, "127.0.0.1:5050/quay.io"},
		"docker":                 {"docker", nil, `{"registry-mirrors":["http://127.0.0.1:5050"]}`},
		"docker, with settings":  {"docker", map[string]string{"etc/docker/daemon.json": "{\n  \"debug\": true\n}\n"}, `"http://127.0.0.1:5050"`},
		"docker, with a mirror":  {"docker", map[string]string{"etc/docker/daemon.json": "{\"registry-mirrors\": [\"https://a\"], \"b\": 1}"}, `"http://127.0.0.1:5050"`},
		"docker, empty settings": {"docker", map[string]string{"etc/docker/other": "1"}, `"http://127.0.0.1:5050"`},
	} {
		t.Run(name, func(t *testing.T) {
			root := system(t, c.files)
			before := contents(t, root)
			p, err := pullers.Find(c.puller)
			if err != nil {
				t.Fatal(err)
			}
			for range 2 { // a second time changes nothing
				if _, err := p.Install(root, "127.0.0.1:5050", []string{"docker.io", "quay.io"}); err != nil {
					t.Fatal(err)
				}
			}
			if now := contents(t, root); strings.Count(now, c.wants) != 1 {
				t.Errorf("installed: %s", now)
			}
			if path, err := p.Uninstall(root, "127.0.0.1:5050"); err != nil || path == "" {
				t.Errorf("%q, %v", path, err)
			}
			if after := contents(t, root); after != before {
				t.Errorf("before %q, after %q", before, after)
			}
			if path, err := p.Uninstall(root, "127.0.0.1:5050"); err != nil || path != "" {
				t.Errorf("again: %q, %v", path, err)
			}
		})
	}
}

// Docker takes an empty file for no settings. Some administrators let nobody else read it, and some
// keep it elsewhere.
func TestDockersSettingsKeepTheirPlace(t *testing.T) {
	root := system(t, map[string]string{"mine.json": " \n"})
	mine, link := filepath.Join(root, "mine.json"), filepath.Join(root, "etc/docker/daemon.json")
	for _, err := range []error{os.Chmod(mine, 0o600), os.MkdirAll(filepath.Dir(link), 0o755), os.Symlink(mine, link)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	p, err := pullers.Find("docker")
	if err == nil {
		_, err = p.Install(root, "127.0.0.1:5050", nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	info, err := os.Lstat(mine)
	if err != nil || info.Mode() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
	if text, err := os.ReadFile(link); err != nil || !strings.Contains(string(text), "127.0.0.1:5050") {
		t.Errorf("%s, %v", text, err)
	}
	if _, err := p.Uninstall(root, "127.0.0.1:5050"); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(link); err != nil || strings.TrimSpace(string(text)) != "{}" {
		t.Errorf("uninstalled: %q, %v", text, err)
	}
	if rest, err := filepath.Glob(filepath.Join(root, ".tapestry-*")); err != nil || len(rest) > 0 {
		t.Errorf("left: %v, %v", rest, err)
	}
}

// What somebody else has written stays as it is, and the error says what to add.
func TestSettingsOfOthersStay(t *testing.T) {
	root := system(t, map[string]string{
		"etc/containerd/certs.d/_default/hosts.toml": "[host.\"https://mine\"]\n", "etc/docker/daemon.json": "{,",
		"etc/containerd/config.toml": "config_path = \"/etc/containerd/certs.d\"\n",
	})
	before := contents(t, root)
	for name, want := range map[string]string{"containerd": `[host."http://127.0.0.1:5050"]`, "docker": "is no JSON"} {
		p, err := pullers.Find(name)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := p.Install(root, "127.0.0.1:5050", nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := p.Uninstall(root, "127.0.0.1:5050"); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if after := contents(t, root); after != before {
		t.Errorf("before %q, after %q", before, after)
	}
	p, _ := pullers.Find("containerd")
	if path, err := p.Install(t.TempDir(), "127.0.0.1:5050", nil); err == nil || path == "" || !strings.Contains(err.Error(), "config_path") {
		t.Errorf("containerd does not read it: %q, %v", path, err)
	}
	if _, err := pullers.Find("wget"); err == nil {
		t.Error("wget")
	}
}
