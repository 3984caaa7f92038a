package containers_test

import (
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/containers"
)

const ipv6Address = "[::1]:5050"

func withPrivateCA(t *testing.T) string {
	return system(t, files{"certs.d/r.test/hosts.toml": "[host.\"https://r.test\"]\nca = \"/ca.pem\"\n"})
}

func forVersion(root, mirror, version string) containers.Options {
	return containers.Options{Root: root, Mirror: mirror, HostsDirs: []string{"/certs.d"}, ContainerdVersion: version}
}

func TestIPv6NeedsContainerd2(t *testing.T) {
	for version, works := range map[string]bool{"": false, "1.6.20": false, "1.7": false, "2.0": true} {
		root := withPrivateCA(t)
		apply(t, "containerd", forVersion(root, address, version))
		before := contents(t, root)
		r, err := find(t, "containerd").Apply(forVersion(root, ipv6Address, version))
		if changed := contents(t, root) != before; (err == nil) != works || changed != works || r.Problem != nil {
			t.Errorf("version %q: error %v, problem %v, changed %v", version, err, r.Problem, changed)
		}
	}
}

func TestIPv6InstallationIsRepaired(t *testing.T) {
	for _, action := range []string{"uninstall", ipv6Address, "localhost:5050"} {
		root := withPrivateCA(t)
		original := contents(t, root)
		apply(t, "containerd", forVersion(root, ipv6Address, "2.0")) // as release 0.4.0 did for any version
		o := forVersion(root, ipv6Address, "1.6")
		if r := inspect(t, "containerd", o); r.Problem == nil || !strings.Contains(r.Problem.Text, "IPv6") {
			t.Errorf("got problem %v", r.Problem)
		}
		if action == "uninstall" {
			revert(t, "containerd", o)
		} else if r := apply(t, "containerd", forVersion(root, action, "1.6")); (r.Problem != nil) != (action == ipv6Address) {
			t.Errorf("%s: got problem %v", action, r.Problem)
		}
		if got := contents(t, root); strings.Contains(got, ipv6Address) || (got == original) == (action == "localhost:5050") {
			t.Errorf("%s: got\n%s", action, got)
		}
	}
}

func TestIPv6FollowsConfigVersion(t *testing.T) {
	for config, works := range map[string]bool{"version = 2\n": false, "version = 3\n": true} {
		root := system(t, files{"etc/containerd/config.toml": config})
		_, err := find(t, "containerd").Apply(containers.Options{Root: root, Mirror: ipv6Address})
		if (err == nil) != works {
			t.Errorf("%q: error %v", config, err)
		}
	}
}
