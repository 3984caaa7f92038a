package containers_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/containers"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

const (
	configTOML = "etc/containerd/config.toml"
	certsD     = "etc/containerd/certs.d/"
	criV2      = `[plugins."io.containerd.grpc.v1.cri"`
	criV3      = `[plugins.'io.containerd.cri.v1.images'`
	pathLine   = "config_path = '/etc/containerd/certs.d'\n"
	added      = " # added by tapestry mirror install\n"
	mirrorHost = `[host."` + mirrorURL + `"]` + added + "  capabilities = [\"pull\", \"resolve\"]\n"
)

func configWithPath(path string) string {
	return fmt.Sprintf("version = 2\n%s.registry]\nconfig_path = %q\n", criV2, path)
}

// checkBypassed checks that exactly one registry bypasses the mirror, or none if want is empty.
func checkBypassed(t *testing.T, r containers.Report, want string) {
	t.Helper()
	if len(r.Bypassed) != min(len(want), 1) || !strings.Contains(fmt.Sprint(r.Bypassed), want) {
		t.Errorf("bypassed: got %v, want %q", r.Bypassed, want)
	}
}

var advice = regexp.MustCompile(`^(?:in (\S+), (replace|add after) lines? (\d+)(?:-(\d+))?(?: with)?: (.*)|append to (\S+):)$`)

// follow makes the edits of a fix, as a user would.
func follow(t *testing.T, root string, fix []string) {
	t.Helper()
	var file string
	for _, step := range fix {
		m := advice.FindStringSubmatch(step)
		if m != nil {
			file = m[1] + m[6]
		}
		text, _ := os.ReadFile(filepath.Join(root, file))
		lines := strings.Split(string(text), "\n")
		if m == nil {
			lines = append(lines, step)
		} else if first, _ := strconv.Atoi(m[3]); m[2] == "replace" {
			last, _ := strconv.Atoi(m[4])
			clear(lines[first-1 : max(first, last)])
			lines[first-1] = m[5]
		} else if m[2] == "add after" {
			lines = slices.Insert(lines, first, m[5])
		}
		write(t, root, file, strings.Join(lines, "\n"))
	}
}

// Install reports a problem exactly if containerd would not read the hosts directory, and following
// its advice solves that problem.
func TestContainerdConfig(t *testing.T) {
	t.Parallel()
	const (
		v2, v3   = "version = 2\n", "version = 3\n"
		imports  = "imports = ['conf.d/*.toml']\n"
		imported = "etc/containerd/conf.d/a.toml"
		list     = "config_path = '/etc/containerd/certs.d:/etc/docker/certs.d'\n"
	)
	for _, c := range []struct{ name, version, config, imported, advice string }{
		{name: "no file", version: "1.7", advice: "version = 2"},
		{name: "no file in 2.2", version: "2.2", advice: "transfer service"},
		{name: "version 1", version: "1.6", config: "[plugins.cri.registry]\n" + pathLine},
		{name: "version 2 keys in version 1", version: "1.6", config: criV2 + ".registry]\n" + pathLine, advice: "[plugins.cri.registry]"},
		{name: "version 2 in 2.0", version: "2.0", config: v2 + criV2 + ".registry]\n" + pathLine},
		{name: "version 3", config: v3 + criV3 + ".registry]\n" + pathLine},
		{name: "version 2 keys in version 3", version: "2.1", config: v3 + criV2 + ".registry]\n" + pathLine, advice: "cri.v1.images"},
		{name: "comment", config: v2 + criV2 + ".registry]\n# " + pathLine, advice: "add after line 2"},
		{name: "Latin-1 comment", config: v2 + "# f\xfcr\n" + criV2 + ".registry]\nconfig_path = ''", advice: "replace line 4"},
		{name: "other plugin", config: v2 + "[plugins.'io.containerd.transfer.v1.local']\n" + pathLine, advice: "append to"},
		{name: "dotted keys", config: v2 + criV2 + "]\nregistry." + pathLine},
		{name: "import", version: "1.7", config: v2 + imports, imported: criV2 + ".registry]\n" + pathLine},
		{name: "relative pattern in 1.6", version: "1.6.20~ds1", config: v2 + imports, imported: criV2 + ".registry]\n" + pathLine, advice: "append to /" + configTOML},
		{name: "import replaces the section", version: "1.7", config: v2 + imports + criV2 + ".registry]\n" + pathLine, imported: criV2 + ".cni]\n", advice: "append to /" + imported},
		{name: "import is merged", version: "2.0", config: v2 + imports + criV2 + ".registry]\n" + pathLine, imported: criV2 + ".cni]\n"},
		{name: "import cycle", config: v2 + imports + criV2 + ".registry]\n" + pathLine, imported: "imports = ['../config.toml']"},
		{name: "list in 2.0", version: "2.0", config: v3 + criV3 + ".registry]\n" + list},
		{name: "list in 2.1", version: "v2.1.4", config: v3 + criV3 + ".registry]\n" + list, advice: "transfer service"},
		{name: "list with local pulls", version: "2.1", config: v3 + criV3 + "]\ndiscard_unpacked_layers = true\n" + criV3 + ".registry]\n" + list},
		{name: "mirrors", config: v2 + criV2 + ".registry.mirrors.a]\nendpoint = [\n'https://x',\n]\n", advice: `lines 3-5 with: endpoint = ["` + mirrorURL + `", "https://x"]`},
		{name: "TLS settings", version: "1.7", config: v2 + criV2 + ".registry.configs.a.tls]\nca_file = 'b'\n", advice: `mirrors."*"]`},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			o := options(system(t, files{imported: c.imported}))
			if o.ContainerdVersion = c.version; c.config != "" {
				write(t, o.Root, configTOML, c.config)
			}
			r := apply(t, "containerd", o)
			if (r.Problem != nil) != (c.advice != "") {
				t.Fatalf("got problem %v, want %q", r.Problem, c.advice)
			}
			if r.Problem != nil {
				checkContains(t, r.Problem.Error(), c.advice)
				follow(t, o.Root, r.Problem.Fix)
			}
			if r = inspect(t, "containerd", o); r.Problem != nil || len(r.Bypassed) > 0 || len(r.Mirrors) != 1 {
				t.Errorf("in the end: %+v", r)
			}
		})
	}
}

// A table that is defined by dotted keys or inline must not be defined again.
func TestContainerdAdviceForInlineTable(t *testing.T) {
	t.Parallel()
	r := apply(t, "containerd", options(system(t, files{configTOML: "version = 2\n" + criV2 + "]\nregistry = {config_path = ''}\n"})))
	checkContains(t, fmt.Sprint(r.Problem), `set plugins."io.containerd.grpc.v1.cri".registry.config_path = `)
}

func TestContainerdHostsFiles(t *testing.T) {
	t.Parallel()
	const server = "server = 'https://r.test'\n"
	for _, c := range []struct {
		name, dir, before, want, bypassed string // want defaults to before
		others                            []string
	}{
		{name: "foreign default", dir: "_default", before: "[host.z]\n[host.a]\n", bypassed: "replaces the registry with https://z"},
		{name: "server only", before: strings.TrimSpace(server), want: server + mirrorHost},
		{name: "Docker Hub", dir: "docker.io", before: "server = 'registry-1.docker.io'\n", want: "server = 'registry-1.docker.io'\n" + mirrorHost},
		{name: "port", dir: "r.test_5000_", before: "server = 'http://r.test:5000'\n", want: "server = 'http://r.test:5000'\n" + mirrorHost},
		{name: "header in a string", before: "ca = '''\n[host.a]'''\n[header]\n", want: "ca = '''\n[host.a]'''\n" + mirrorHost + "[header]\n"},
		{name: "mirror is first", before: "[host.'" + mirrorURL + "/v2']\n[host.a]\n"},
		{name: "mirror is second", before: "[host.a]\n[host.'" + mirrorURL + "']\n[host.'" + mirrorURL + "'.header]\n", want: mirrorHost + "[host.a]\n"},
		{
			name: "certificates", others: []string{"a.crt", "b.crt", "c.cert", "c.key"},
			want: `ca = ["a.crt", "b.crt"]` + added + `client = [["c.cert", "c.key"]]` + added + mirrorHost,
		},
		{name: "ignored certificates", others: []string{"a.crt"}, before: "[host.a]\n", want: mirrorHost + "[host.a]\n"},
		{name: "other server", before: "server = 'https://cache.test'\n", bypassed: "r.test: /etc/containerd/certs.d/r.test/hosts.toml replaces the registry"},
		{name: "server with a path", before: "server = 'https://r.test/v2/proxy'\n", bypassed: "replaces the registry"},
		{name: "push only", before: "capabilities = ['push']\n", bypassed: "restricts the capabilities"},
		{name: "invalid", before: server + "[host", bypassed: "hosts.toml: line 2"},
		{name: "unknown capability", before: "[host.a]\ncapabilities = ['pul']", bypassed: `unknown capability "pul"`},
		{name: "inline hosts", before: "host = {a = {}}\n", bypassed: "cannot edit"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			if c.dir == "" {
				c.dir = "r.test"
			}
			if c.want == "" {
				c.want = c.before
			}
			file := certsD + c.dir + "/hosts.toml"
			o := options(system(t, files{configTOML: configWithPath("/" + certsD), file: c.before}))
			for _, name := range c.others {
				write(t, o.Root, certsD+c.dir+"/"+name, "")
			}
			before := contents(t, o.Root)
			checkBypassed(t, apply(t, "containerd", o), c.bypassed)
			if got := read(t, o.Root, file); got != c.want {
				t.Errorf("got:\n%s\nwant:\n%s", got, c.want)
			}
			checkRestores(t, "containerd", o, before)
		})
	}
}

func TestContainerdForce(t *testing.T) {
	t.Parallel()
	o := options(system(t, files{"hosts/_default/hosts.toml": "server = 'https://cache.test'\n", configTOML: "not read"}))
	o.HostsDirs = []string{"/hosts"}
	checkContains(t, fmt.Sprint(apply(t, "containerd", o).Problem), "no registry")
	o.Force = true
	checkBypassed(t, apply(t, "containerd", o), "")
}

// A default directory hides all later hosts directories, so it belongs into the last.
func TestContainerdSeveralHostsDirs(t *testing.T) {
	ostest.SkipOnWindows(t, "the paths of containerd on Linux")
	t.Parallel()
	o := options(system(t, files{configTOML: configWithPath("/a:/b"), "a/one.test/hosts.toml": "", "b/one.test/ca.crt": "", "b/two.test/ca.crt": ""}))
	before := contents(t, o.Root)
	got := strings.ReplaceAll(fmt.Sprint(apply(t, "containerd", o).Changed), o.Root, "")
	if want := "[/a/one.test/hosts.toml /b/_default/hosts.toml /b/two.test/hosts.toml]"; got != want {
		t.Errorf("changed %s, want %s", got, want)
	}
	checkRestores(t, "containerd", o, before)
}

func TestContainerdChangesAfterInstall(t *testing.T) {
	t.Parallel()
	o := options(system(t, files{configTOML: configWithPath("/" + certsD), certsD + "a.test/old.crt": ""}))
	apply(t, "containerd", o)
	write(t, o.Root, certsD+"a.test/new.crt", "")
	write(t, o.Root, certsD+"b.test/hosts.toml", "skip_verify = true")
	r := inspect(t, "containerd", o)
	checkContains(t, fmt.Sprint(r.Problem), "containerd ignores new.crt")
	checkBypassed(t, r, "b.test: ")

	r = apply(t, "containerd", o)
	checkContains(t, fmt.Sprint(r.Problem, r.Bypassed, r.Notes), "<nil> [] [to reach b.test", "insecure_skip_verify")

	write(t, o.Root, configTOML, "[invalid") // must not prevent the removal
	if revert(t, "containerd", o); strings.Contains(contents(t, o.Root), address) {
		t.Errorf("left:\n%s", contents(t, o.Root))
	}
}

func TestContainerdEditedReleasedFile(t *testing.T) {
	t.Parallel()
	const file, own = certsD + "_default/hosts.toml", "[host.'http://cache.test:80']\n"
	o := options(system(t, files{file: releasedMark + own + strings.Replace(mirrorHost, added, "\n", 1)}))
	if revert(t, "containerd", o); read(t, o.Root, file) != own {
		t.Errorf("got:\n%s\nwant:\n%s", read(t, o.Root, file), own)
	}
}

func TestContainerdKeepsHostThatReplacedMirror(t *testing.T) {
	const name, own = "etc/containerd/certs.d/_default/hosts.toml", "[host.\"http://corp.example:5000\"]\n"
	o := options(system(t, files{configTOML: configWithPath("/etc/containerd/certs.d")}))
	apply(t, "containerd", o)
	first, _, _ := strings.Cut(read(t, o.Root, name), "\n")
	write(t, o.Root, name, first+"\n"+own)
	o.Force = true
	apply(t, "containerd", o)
	checkContains(t, read(t, o.Root, name), own, mirrorURL)
	revert(t, "containerd", o)
	if got := read(t, o.Root, name); got != own {
		t.Errorf("after uninstall: %q", got)
	}
}

func TestContainerdRemovedCertificate(t *testing.T) {
	ostest.SkipOnWindows(t, "the paths of containerd on Linux")
	const certificate = "etc/containerd/certs.d/r.example/old.crt"
	o := options(system(t, files{configTOML: configWithPath("/etc/containerd/certs.d"), certificate: "PEM"}))
	apply(t, "containerd", o)
	must(t, os.Remove(filepath.Join(o.Root, certificate)))
	checkContains(t, fmt.Sprint(inspect(t, "containerd", o).Problem), "old.crt", "--at "+address, "--root "+o.Root)
	if r := apply(t, "containerd", o); r.Problem != nil {
		t.Errorf("after installing again: %v", r.Problem)
	}
}

// An edit that shortens the file must not invalidate the line numbers of later ones.
func TestContainerdAdviceEditsFromTheEnd(t *testing.T) {
	table := func(host string) string {
		return `[plugins."io.containerd.grpc.v1.cri".registry.mirrors."` + host + "\"]\nendpoint = [\n'https://" + host + "',\n]\n"
	}
	r := apply(t, "containerd", options(system(t, files{configTOML: "version = 2\n" + table("a.example") + table("b.example")})))
	if r.Problem == nil || !strings.Contains(r.Problem.Fix[0], "lines 7-9") || !strings.Contains(r.Problem.Fix[1], "lines 3-5") {
		t.Errorf("advice: %v", r.Problem)
	}
}

func TestContainerdImportOutsideRoot(t *testing.T) {
	o := options(system(t, files{configTOML: "imports = ['/opt/extra.toml']\n" + configWithPath("/etc/containerd/certs.d")}))
	checkContains(t, strings.Join(apply(t, "containerd", o).Notes, "\n"), "/opt/extra.toml")
}
