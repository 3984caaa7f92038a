package containers_test

import (
	"fmt"
	"strings"
	"testing"
)

// The mirror goes in front of a company's cache only if that cache is its upstream.
func TestInstallKeepsExistingCache(t *testing.T) {
	t.Parallel()
	const hosts = certsD + "docker.io/hosts.toml"
	for _, c := range []struct{ runtime, file, text, upstream string }{
		{"containerd", hosts, "[host.'https://cache.test']\n", "https://cache.test"},
		{"containerd", hosts, "server = 'http://cache.test:80/'\n", "http://cache.test:80"},
		{"containerd", hosts, "[host.a]\ncapabilities = ['push']\n[host.'cache.test']\ncapabilities = ['pull']\n", "https://cache.test"},
		{"containerd", hosts, "[host.'https://cache.test/v2/hub']\noverride_path = true\n", "https://cache.test/v2/hub"},
		{"containerd", hosts, "[host.'registry-1.docker.io']\ncapabilities = ['resolve']\n[host.'cache.test']\n", "https://cache.test"},
		{"docker", daemonJSON, `{"registry-mirrors": ["https://user:password@cache.test/"]}`, "https://cache.test"},
		{"k3s", k3sYAML, "mirrors: {docker.io: {endpoint: ['https://cache.test']}}\n", "https://cache.test"},
		{"rke2", "etc/rancher/rke2/registries.yaml", "mirrors: {docker.io: {endpoint: [cache.test]}}\n", "https://cache.test"},
	} {
		o := options(system(t, files{configTOML: configWithPath("/" + certsD), c.file: c.text}))
		before := contents(t, o.Root)
		for _, o.Upstreams = range []map[string]string{nil, {"docker.io": c.upstream + "/other"}, {"quay.io": c.upstream}} {
			r, err := find(t, c.runtime).Apply(o)
			checkContains(t, fmt.Sprint(r.Bypassed, err), "--upstream docker.io="+c.upstream)
		}
		o.Upstreams = map[string]string{"docker.io": strings.Replace(c.upstream, "/v2", "", 1)}
		if r := apply(t, c.runtime, o); len(r.Changed) == 0 || strings.Contains(fmt.Sprint(r.Bypassed, r.Notes), "docker.io:") {
			t.Errorf("%s with the upstream: %+v", c.text, r)
		}
		o.Upstreams = nil
		checkContains(t, fmt.Sprint(inspect(t, c.runtime, o).Notes), "docker.io: pulls skip "+c.upstream)
		checkRestores(t, c.runtime, o, before)
	}
}

func TestContainerdCacheWithoutUpstream(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ file, text, want string }{
		{certsD + "_default/hosts.toml", "[host.'cache.test']\n", "--upstream REGISTRY=https://cache.test"},
		{certsD + "q.test/hosts.toml", "[host.'https://cache.test/api/docker']\n", "whose API is at /v2"},
		{configTOML, "version = 2\n" + criV2 + ".registry.mirrors.q]\nendpoint = ['cache.test']\n", "--upstream q=https://cache.test"},
	} {
		o := options(system(t, files{configTOML: configWithPath("/" + certsD)}))
		write(t, o.Root, c.file, c.text)
		r := apply(t, "containerd", o)
		checkContains(t, fmt.Sprint(r.Bypassed), c.want)
		if read(t, o.Root, c.file) != c.text || strings.Contains(fmt.Sprint(r.Problem), "cache.test") {
			t.Errorf("%s was edited, or the advice is to do so: %v", c.file, r.Problem)
		}
	}
}
