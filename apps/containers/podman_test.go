package containers_test

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/BurntSushi/toml"

	"github.com/tapestry-dolr/tapestry/apps/containers"
)

const (
	registriesConf = "etc/containers/registries.conf"
	dropInDir      = "etc/containers/registries.conf.d/"
)

func installPodman(t *testing.T, root, registry string) (path string, err error) {
	t.Helper()
	p, err := containers.Find("podman")
	if err != nil {
		t.Fatal(err)
	}
	r, err := p.Apply(containers.Options{Root: root, Mirror: "m:1", Registries: []string{registry}})
	if err == nil && r.Problem != nil {
		err = r.Problem
	}
	return r.File, err
}

// normalizeTOML returns a form of a TOML document that does not depend on its layout.
func normalizeTOML(t *testing.T, text string) string {
	t.Helper()
	var document map[string]any
	if err := toml.Unmarshal([]byte(text), &document); err != nil {
		t.Fatalf("%v in:\n%s", err, text)
	}
	return fmt.Sprint(document)
}

// Podman does not merge the tables of a registry, so the table that Install writes must carry all
// existing settings. Uninstall restores the previous state.
func TestPodmanInstallKeepsSettings(t *testing.T) {
	t.Parallel()
	const (
		blocked = `registry = [{location = "r.example", blocked = true}]`
		self    = `prefix = "r.example", location = "r.example"`
		proxy   = `{location = "m:1/r.example", insecure = true}`
	)
	for _, c := range []struct {
		name, registry string // registry defaults to r.example
		main           string // registries.conf
		dropIns        map[string]string
		want           string // the fields of the written table; empty for no table
	}{
		{name: "no settings", want: self + `, mirror = [` + proxy + `]`},
		{name: "blocked", main: blocked},
		{name: "blocked by prefix", main: "[[registry]]\nprefix = 'r.example/'\nlocation = 'x.example'\nBlocked = true"},
		{name: "blocked by wildcard", main: `registry = [{prefix = "*.example", blocked = true}]`},
		{name: "blocked by shorter prefix", registry: "r.example/team", main: blocked},
		{name: "blocked in version 1", main: "[registries.insecure]\nregistries = ['r.example']\n[registries.block]\nregistries = ['r.example']"},
		{name: "blocked in drop-in", main: `registry = [{location = "r.example"}]`, dropIns: map[string]string{"10-a.conf": blocked}},
		{name: "blocked by first table", main: `registry = [{location = "r.example", blocked = true}, {prefix = "r.example", location = "x.example"}]`},
		{name: "overridden by later drop-in", dropIns: map[string]string{"90-a.conf": `registry = [{location = "r.example"}]`}},
		{
			name: "unblocked in drop-in", main: blocked,
			dropIns: map[string]string{"10-a.conf": `registry = [{location = "r.example"}]`, "20-a.conf.bak": blocked, "sub/30-a.conf": blocked},
			want:    self + `, mirror = [` + proxy + `]`,
		},
		{
			name: "other prefixes", main: `registry = [{location = "r.example/bad", blocked = true}, {location = "r.ex", blocked = true}]`,
			want: self + `, mirror = [` + proxy + `]`,
		},
		{
			name: "insecure and unknown settings", main: `registry = [{location = "r.example", insecure = true, future = "x"}]`,
			want: self + `, insecure = true, future = "x", mirror = [` + proxy + `]`,
		},
		{
			name: "insecure in version 1", main: "[registries.insecure]\nregistries = ['r.example']",
			want: self + `, insecure = true, mirror = [` + proxy + `]`,
		},
		{
			name: "wildcard in later drop-in", dropIns: map[string]string{"90-a.conf": `registry = [{prefix = "*.example", insecure = true}]`}, registry: "long.example",
			want: `prefix = "long.example", location = "long.example", insecure = true, mirror = [{location = "m:1/long.example", insecure = true}]`,
		},
		{
			name: "mirrors",
			main: "[[registry]]\nlocation = 'r.example'\n[[registry.mirror]]\nlocation = 'a.example/r'\npull-from-mirror = 'digest-only'\n" +
				"[[registry.mirror]]\nlocation = 'b.example:5000'\ninsecure = true",
			want: self + `, mirror = [{location = "m:1/a.example/r", insecure = true, pull-from-mirror = "digest-only"},
				{location = "a.example/r", pull-from-mirror = "digest-only"}, {location = "m:1/b.example__5000", insecure = true},
				{location = "b.example:5000", insecure = true}, ` + proxy + `]`,
		},
		{
			name: "blocked mirror", main: `registry = [{location = "r.example", mirror = [{location = "a.example"}]}, {location = "a.example/bad", blocked = true}]`,
			want: self + `, mirror = [{location = "a.example"}, ` + proxy + `]`,
		},
		{
			name: "remapped namespace", registry: "r.example/team",
			main: `registry = [{prefix = "r.example", location = "x.example/r", mirror-by-digest-only = true, mirror = [{location = "a.example:1"}]}]`,
			want: `prefix = "r.example/team", location = "x.example/r/team", mirror-by-digest-only = true,` +
				`mirror = [{location = "m:1/a.example__1/team", insecure = true}, {location = "a.example:1/team"}, {location = "m:1/x.example/r/team", insecure = true}]`,
		},
		{
			name: "remapped to a port", main: `registry = [{prefix = "r.example", location = "x.example:5000"}]`,
			want: `prefix = "r.example", location = "x.example:5000", mirror = [{location = "m:1/x.example__5000", insecure = true}]`,
		},
		{name: "remapped to an IPv6 address", main: `registry = [{prefix = "r.example", location = "[::1]:5000"}]`, want: `prefix = "r.example", location = "[::1]:5000"`},
		{name: "port", registry: "registry:5000", want: `prefix = "registry:5000", location = "registry:5000", mirror = [{location = "m:1/registry__5000", insecure = true}]`},
		{name: "port of a blocked host", registry: "r.example:5000", main: blocked},
		{name: "port blocked by wildcard", registry: "r.example:5000", main: `registry = [{prefix = "*.example", blocked = true}]`},
		{
			name: "related port and namespace", main: "unqualified-search-registries = ['r.example:1']\nregistry = [{location = 'r.example/a'}]",
			want: self + `, mirror = [` + proxy + `]},
				{prefix = "r.example/a", location = "r.example/a", mirror = [{location = "m:1/r.example/a", insecure = true}]},
				{prefix = "r.example:1", location = "r.example:1", mirror = [{location = "m:1/r.example__1", insecure = true}]`,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			files := map[string]string{registriesConf: c.main}
			for name, text := range c.dropIns {
				files[dropInDir+name] = text
			}
			root, want := system(t, files), ""
			before := contents(t, root)
			if c.want != "" {
				want = "registry = [{" + c.want + "}]"
			}
			for range 2 { // the second run must not read the first one's file as existing settings
				path, err := installPodman(t, root, cmp.Or(c.registry, "r.example"))
				if err != nil {
					t.Fatal(err)
				}
				got, err := os.ReadFile(path)
				if err != nil || normalizeTOML(t, string(got)) != normalizeTOML(t, want) {
					t.Fatalf("got %v:\n%s\nwant:\n%s", err, got, want)
				}
			}
			p, _ := containers.Find("podman")
			if _, err := p.Revert(containers.Options{Root: root, Mirror: "m:1"}); err != nil || contents(t, root) != before {
				t.Errorf("after Revert: %v:\n%s\nwant:\n%s", err, contents(t, root), before)
			}
		})
	}
}

// Install changes nothing if it cannot read the existing settings, or if the result would break
// pulls.
func TestPodmanInstallRejectsInvalidInput(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ file, text, registry, want string }{
		{registriesConf, "[[registry", "r.example", "registries.conf"},
		{dropInDir + "10-a.conf", "registry = [1]", "r.example", "10-a.conf"},
		{registriesConf, "", "https://r.example", "without a scheme or wildcard"},
		{registriesConf, "", "r.example/a..b", "without a scheme or wildcard"},
		{registriesConf, "", "*.example", "without a scheme or wildcard"},
	} {
		root := system(t, map[string]string{c.file: c.text})
		before := contents(t, root)
		if _, err := installPodman(t, root, c.registry); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
		if after := contents(t, root); after != before {
			t.Errorf("%+v: files changed:\n%s", c, after)
		}
	}
}

// Podman rejects a file in which two tables have the same location and differ in insecure, and then
// pulls nothing at all.
func TestPodmanInstallAvoidsConflictingTables(t *testing.T) {
	t.Parallel()
	root := system(t, map[string]string{registriesConf: `registry = [
		{prefix = "a.example", location = "r.example", insecure = true},
		{prefix = "b.example", location = "r.example", insecure = true}]`})
	p, _ := containers.Find("podman")
	r, err := p.Apply(containers.Options{Root: root, Mirror: "m:1", Registries: []string{"a.example", "r.example", "b.example"}})
	path := r.File
	if err != nil {
		t.Fatal(err)
	}
	const rest = `location = "r.example", insecure = true, mirror = [{location = "m:1/r.example", insecure = true}]`
	const want = `registry = [{prefix = "a.example", ` + rest + `}, {prefix = "b.example", ` + rest + `}]`
	got, err := os.ReadFile(path)
	if err != nil || normalizeTOML(t, string(got)) != normalizeTOML(t, want) || !strings.Contains(string(got), "# r.example is not mirrored") {
		t.Errorf("got %v:\n%s\nwant a comment on r.example, and:\n%s", err, got, want)
	}
}

// The drop-in file overrides registries.conf, so a registry that is blocked there later stays
// usable until the next installation.
func TestPodmanChangesAfterInstall(t *testing.T) {
	t.Parallel()
	o := options(t.TempDir())
	if r := apply(t, "podman", o); r.Problem != nil {
		t.Fatal(r.Problem)
	}
	write(t, o.Root, registriesConf, `registry = [{location = "quay.io", blocked = true}]`)
	checkContains(t, fmt.Sprint(inspect(t, "podman", o).Problem), "out of date", "--registry docker.io --registry quay.io")
	r := apply(t, "podman", o)
	checkContains(t, fmt.Sprint(r.Problem, r.Bypassed), "<nil> [quay.io: /etc/containers/registries.conf blocks it")

	const file = dropInDir + "50-tapestry-mirror.conf"
	write(t, o.Root, file, read(t, o.Root, file)+"# mine\n")
	revert(t, "podman", o)
	checkContains(t, read(t, o.Root, file+".edited"), "# mine")
}

// Podman applies the table of HOST to HOST:PORT, and then cannot parse the mirror's location.
func TestPodmanInstallCoversUsedPorts(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	for name, text := range map[string]string{
		"var/lib/containers/storage/overlay-images/images.json": `[{"names":["r.example:5000/app:1","other.example:1/app:2"]}]`,
		"home/amy/.docker/config.json":                          `{"auths": {"https://r.example:8443": {}, "sub.r.example:2": {}}}`,
		"run/user/1000/containers/auth.json":                    `{"auths": {"r.example:5000/team": {}}}`,
	} {
		name = filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	path, err := installPodman(t, root, "r.example")
	text, _ := os.ReadFile(path)
	for _, want := range []string{"# Registries: r.example r.example:5000 r.example:8443\n", `"m:1/r.example__5000"`, `"m:1/r.example__8443"`} {
		if err != nil || !strings.Contains(string(text), want) {
			t.Errorf("want %q, got %v and:\n%s", want, err, text)
		}
	}
}
