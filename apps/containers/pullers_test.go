package containers_test

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/containers"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

const (
	address      = "127.0.0.1:5050"
	mirrorURL    = "http://" + address
	releasedMark = "# Written by tapestry mirror install. tapestry mirror uninstall removes it.\n"
	daemonJSON   = "etc/docker/daemon.json"
	k3sYAML      = "etc/rancher/k3s/registries.yaml"
)

type files = map[string]string

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, root, name, text string) {
	t.Helper()
	path := filepath.Join(root, name)
	must(t, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644))
}

func read(t *testing.T, root, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	must(t, err)
	return string(text)
}

// system creates a file system with these files, and returns its root.
func system(t *testing.T, all files) string {
	t.Helper()
	root := t.TempDir()
	for name, text := range all {
		write(t, root, name, text)
	}
	return root
}

// contents lists everything below root, with modes, texts and link targets.
func contents(t *testing.T, root string) string {
	t.Helper()
	var all strings.Builder
	must(t, filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == root {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		target, _ := os.Readlink(path)
		fmt.Fprintln(&all, strings.TrimPrefix(path, root), info.Mode(), target)
		if info.Mode().IsRegular() {
			all.WriteString(read(t, path, ""))
		}
		return nil
	}))
	return all.String()
}

func find(t *testing.T, name string) containers.Puller {
	t.Helper()
	p, err := containers.Find(name)
	must(t, err)
	return p
}

func options(root string) containers.Options {
	return containers.Options{
		Root: root, Mirror: address, Registries: []string{"docker.io", "quay.io"},
		Upstreams: map[string]string{"docker.io": "https://a", "r.test": "https://a", "a": "https://x", "b": "https://x"},
	}
}

func apply(t *testing.T, name string, o containers.Options) containers.Report {
	t.Helper()
	r, err := find(t, name).Apply(o)
	must(t, err)
	return r
}

func revert(t *testing.T, name string, o containers.Options) containers.Report {
	t.Helper()
	r, err := find(t, name).Revert(o)
	must(t, err)
	return r
}

func inspect(t *testing.T, name string, o containers.Options) containers.Report {
	t.Helper()
	r, err := find(t, name).Inspect(o)
	must(t, err)
	return r
}

// checkRestores uninstalls, and compares the result with earlier contents.
func checkRestores(t *testing.T, name string, o containers.Options, want string) {
	t.Helper()
	revert(t, name, o)
	if got := contents(t, o.Root); got != want {
		t.Errorf("after uninstalling:\n%s\nwant:\n%s", got, want)
	}
}

func checkContains(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, part := range want {
		if !strings.Contains(got, part) {
			t.Errorf("missing %q in:\n%s", part, got)
		}
	}
}

// samples holds a realistic configuration of each runtime.
var samples = map[string]files{
	"containerd": {
		configTOML:                        configWithPath("/etc/containerd/certs.d:/etc/docker/certs.d"),
		certsD + "docker.io/hosts.toml":   "# ours\nserver = \"https://registry-1.docker.io\"\n\n[host.\"https://a\"]\n[host.\"https://b\"]\n",
		"etc/docker/certs.d/r.test/a.crt": "certificate\n",
	},
	"podman": {registriesConf: "short-name-mode = 'enforcing'\n"},
	"docker": {daemonJSON: "{\n  \"registry-mirrors\": [\n    \"https://a\"\n  ],\n  \"debug\": true\n}\n"},
	"k3s":    {k3sYAML: "---\n# ours\nmirrors:\n    docker.io:\n        endpoint:\n        - https://a\n"},
}

// encodings are the ways in which editors save a file.
var encodings = map[string]func(string) string{
	"plain":            func(s string) string { return s },
	"CRLF":             func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") },
	"byte order mark":  func(s string) string { return "\ufeff" + s },
	"no final newline": func(s string) string { return strings.TrimSuffix(s, "\n") },
	"empty":            func(string) string { return "" },
	"absent":           nil,
}

func TestInstallIsIdempotentAndReversible(t *testing.T) {
	t.Parallel()
	for name, sample := range samples {
		for encoding, encode := range encodings {
			t.Run(name+"/"+encoding, func(t *testing.T) {
				t.Parallel()
				o := options(t.TempDir())
				for file, text := range sample {
					if encode != nil {
						write(t, o.Root, file, encode(text))
						must(t, os.Chmod(filepath.Join(o.Root, file), 0o640))
					}
				}
				before := contents(t, o.Root)
				moved := o
				moved.Mirror = "localhost:1"
				apply(t, name, moved)
				if r := apply(t, name, o); len(r.Changed) == 0 || !slices.Equal(r.Mirrors, []string{address}) {
					t.Errorf("got %+v", r)
				}
				installed := contents(t, o.Root)
				if strings.Contains(installed, moved.Mirror) {
					t.Errorf("the old address is left:\n%s", installed)
				}
				if r := apply(t, name, o); len(r.Changed) > 0 || contents(t, o.Root) != installed {
					t.Errorf("the second installation changed %v", r.Changed)
				}
				checkRestores(t, name, moved, before) // the backup knows the address
				if r := revert(t, name, o); len(r.Changed) > 0 {
					t.Errorf("the second removal changed %v", r.Changed)
				}
			})
		}
	}
}

// A kill leaves the backup, any subset of the files, and perhaps a temporary file. Both installing
// and uninstalling must recover from each such state.
func TestInterruptedInstall(t *testing.T) {
	ostest.SkipOnWindows(t, "the paths of container runtimes on Linux")
	t.Parallel()
	for name, sample := range samples {
		changed := apply(t, name, options(system(t, sample))).Changed
		for subset := range 1 << len(changed) {
			for _, reinstall := range []bool{false, true} {
				o := options(system(t, sample))
				before := contents(t, o.Root)
				paths := apply(t, name, o).Changed
				installed := contents(t, o.Root)
				for i, path := range paths {
					if subset&(1<<i) == 0 {
						continue
					}
					must(t, os.Rename(path, path+".tapestry-tmp"))
					if text, ok := sample[strings.TrimPrefix(path, o.Root+"/")]; ok {
						write(t, path, "", text)
					}
				}
				if reinstall {
					if apply(t, name, o); contents(t, o.Root) != installed {
						t.Errorf("%s, subset %b:\n%s\nwant:\n%s", name, subset, contents(t, o.Root), installed)
					}
				}
				checkRestores(t, name, o, before)
			}
		}
	}
}

func TestConcurrentInstalls(t *testing.T) {
	ostest.SkipOnWindows(t, "locks on directories")
	t.Parallel()
	o := options(system(t, samples["containerd"]))
	before, p := contents(t, o.Root), find(t, "containerd")
	var wg sync.WaitGroup
	for i := range 8 {
		o := o
		o.Mirror = fmt.Sprint("localhost:", i+1)
		wg.Go(func() {
			if _, err := p.Apply(o); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	checkRestores(t, "containerd", o, before)
}

func TestUninstallKeepsLaterEdits(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, file, old, new, want string }{
		{"containerd", certsD + "docker.io/hosts.toml", "https://b", "https://c", "# ours\nserver = \"https://registry-1.docker.io\"\n\n[host.\"https://a\"]\n[host.\"https://c\"]\n"},
		{"containerd", certsD + "docker.io/hosts.toml", " # added by tapestry mirror install", "", samples["containerd"][certsD+"docker.io/hosts.toml"]},
		{"containerd", "etc/docker/certs.d/r.test/hosts.toml", "\"resolve\"]\n", "\"resolve\"]\n[host.c]\n", "ca = [\"a.crt\"] # added by tapestry mirror install\n[host.c]\n"},
		{"docker", daemonJSON, "true", "false", "{\n  \"registry-mirrors\": [\n    \"https://a\"\n  ],\n  \"debug\": false\n}\n"},
		{"k3s", k3sYAML, "https://a", "https://c", "# ours\nmirrors:\n  docker.io:\n    endpoint:\n      - https://c\n"},
	} {
		for _, reinstall := range []bool{false, true} {
			o := options(system(t, samples[c.name]))
			apply(t, c.name, o)
			write(t, o.Root, c.file, strings.Replace(read(t, o.Root, c.file), c.old, c.new, 1))
			if reinstall {
				apply(t, c.name, o)
			}
			revert(t, c.name, o)
			if got := read(t, o.Root, c.file); got != c.want || strings.Contains(contents(t, o.Root), address) {
				t.Errorf("%s (reinstall %v):\n%s\nwant:\n%s", c.file, reinstall, got, c.want)
			}
		}
	}
}

// If an edited file cannot be parsed, the backup must stay for the next attempt.
func TestUninstallAfterInvalidEdit(t *testing.T) {
	t.Parallel()
	o := options(system(t, samples["docker"]))
	before := contents(t, o.Root)
	apply(t, "docker", o)
	installed := read(t, o.Root, daemonJSON)
	write(t, o.Root, daemonJSON, installed+"}")
	if _, err := find(t, "docker").Revert(o); err == nil || !strings.Contains(err.Error(), "daemon.json: line 8") {
		t.Errorf("got %v", err)
	}
	write(t, o.Root, daemonJSON, installed)
	checkRestores(t, "docker", o, before)
}

func TestSymbolicLinksStay(t *testing.T) {
	ostest.SkipOnWindows(t, "symbolic links without a privilege")
	t.Parallel()
	for _, target := range []string{"/srv/daemon.json", "../../srv/daemon.json", "/srv/dangling/daemon.json"} {
		o := options(system(t, files{"srv/daemon.json": "{}", "etc/docker/key.json": ""}))
		must(t, os.Symlink(target, filepath.Join(o.Root, daemonJSON)))
		before := contents(t, o.Root)
		apply(t, "docker", o)
		checkContains(t, read(t, o.Root, strings.TrimLeft(target, "./")), mirrorURL)
		checkRestores(t, "docker", o, before)
	}
}

// Released versions kept no backup.
func TestUpgradeFromReleasedInstall(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ original, released files }{
		"containerd": {
			files{configTOML: configWithPath("/etc/containerd/certs.d:/etc/docker/certs.d"), "etc/docker/certs.d/r.test/ca.crt": ""},
			files{certsD + "_default/hosts.toml": releasedMark + "[host.\"http://localhost:1\"]\n  capabilities = [\"pull\", \"resolve\"]\n"},
		},
		"podman": {
			files{registriesConf: ""},
			files{dropInDir + "50-tapestry-mirror.conf": releasedMark + "[[registry]]\nprefix = \"a.io\"\nlocation = \"a.io\"\n[[registry.mirror]]\nlocation = \"localhost:1/a.io\"\ninsecure = true\n"},
		},
		"docker": {files{daemonJSON: `{"registry-mirrors": ["https://a"]}`}, files{daemonJSON: `{"registry-mirrors": ["https://a","` + mirrorURL + `"]}`}},
	} {
		for _, reinstall := range []bool{false, true} {
			all := maps.Clone(c.original)
			maps.Copy(all, c.released)
			o := options(system(t, all))
			if r := inspect(t, name, o); len(r.Mirrors) != 1 {
				t.Errorf("%s: got %+v", name, r)
			}
			if reinstall {
				fresh := options(system(t, c.original))
				apply(t, name, fresh)
				apply(t, name, o)
				if got, want := inspect(t, name, o), inspect(t, name, fresh); fmt.Sprint(got) != fmt.Sprint(want) {
					t.Errorf("%s: got %+v, want %+v", name, got, want)
				}
			}
			checkRestores(t, name, o, contents(t, system(t, c.original)))
		}
	}
}

func TestInvalidInputChangesNothing(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, file, text, want string }{
		{"containerd", configTOML, "version = 2\n[plugins", "config.toml: line 2"},
		{"containerd", configTOML, `imports = ["gone.toml"]`, "gone.toml: it is imported, but does not exist"},
		{"containerd", "var/lib/rancher/k3s/agent/etc/containerd/config.toml", "", "tapestry mirror install k3s"},
		{"docker", daemonJSON, "{\n,", "line 2: invalid JSON"},
		{"docker", daemonJSON, "[]", "want a JSON object"},
		{"docker", daemonJSON, "null", "want a JSON object"},
		{"docker", daemonJSON, `{"registry-mirrors": "https://a"}`, "array of strings"},
		{"docker", daemonJSON, `{"registry-mirrors": [], "registry-mirrors": []}`, "more than once"},
		{"docker", "etc/systemd/system/docker.service.d/a.conf", "ExecStart=dockerd --registry-mirror=https://a", "does not start"},
		{"podman", dropInDir + "50-tapestry-mirror.conf", "", "was not written by tapestry"},
		{"k3s", k3sYAML, "mirrors: [a]", "registries.yaml"},
		{"k3s", k3sYAML, "mirrors:\n  a: {endpoint: &e [x]}\n  b: {endpoint: *e, rewrite: {c: d}}", "anchors"},
		{"k3s", "etc/rancher/k3s/config.yaml.d/a.yaml", "disable-default-registry-endpoint: true", "pulls would fail"},
	} {
		o := options(system(t, files{c.file: c.text}))
		before := contents(t, o.Root)
		_, err := find(t, c.name).Apply(o)
		checkContains(t, fmt.Sprint(err), c.want)
		if after := contents(t, o.Root); after != before {
			t.Errorf("%+v: files changed:\n%s", c, after)
		}
		checkRestores(t, c.name, o, before)
	}
}

func TestInvalidAddress(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"", "5050", ":5050", "localhost", mirrorURL, address + "/", "a:0", "a:65536", "a:http", "a b:1", "a\"]:1", "[a]:1"} {
		for _, p := range containers.All {
			if _, err := p.Apply(containers.Options{Root: t.TempDir(), Mirror: at}); !errors.Is(err, containers.ErrAddress) {
				t.Errorf("%s, %q: got %v", p.Name, at, err)
			}
		}
	}
}
