// Package containers configures container runtimes to pull images through a mirror, reports whether
// they do, and restores their configuration.
//
// Every operation starts from the configuration as it would be without the mirror, computes the
// result in memory, and then writes the difference. Installing is therefore idempotent, and it can
// be repeated or undone after an interruption. See docs/guides/images.md#container-runtimes.
//
// The original files are saved in tapestry-mirror-backup.json. Each runtime has restrictions:
//   - containerd needs one directory in config_path, and no registry.mirrors. A hosts.toml must
//     have no inline table of hosts, and before containerd 2.0 no IPv6 address. If it has TLS
//     settings or uses plain HTTP, the daemon needs the same settings. ctr uses the mirror only
//     with --hosts-dir.
//   - In k3s and RKE2, a registry with rewrite rules or a hand-written directory in certs.d is not
//     mirrored.
//   - In Podman, a registry on another port of a mirrored host must be named as HOST:PORT too, or
//     its pulls fail with "invalid reference format". A registry's settings are copied, so changes
//     to the originals have no effect until the next install. A user's own registries.conf bypasses
//     the mirror. A registry that is blocked, or configured in a file that sorts after the
//     mirror's, is not mirrored.
//   - Podman needs no --upstream: it tries each of its existing mirrors through this one, and then
//     directly. With --mirror-origin, they must be listed there.
//   - Rootless Docker, Docker Desktop and the snap are not configured, and Docker cannot have
//     mirrors in both its flags and its file.
//   - --upstream does not cover an entry _default or "*", which must be copied for each registry.
//
// The edited files are containerd's hosts.toml under config_path, including _default;
// registries.yaml in /etc/rancher/k3s or rke2;
// /etc/containers/registries.conf.d/50-tapestry-mirror.conf for Podman; and registry-mirrors in
// /etc/docker/daemon.json.
package containers

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Puller is a container runtime whose configuration this package can edit.
type Puller struct {
	Name string
	// Next is the command that makes the runtime load a change, or empty if none is needed.
	Next string

	open func(*tree, Options) (runtime, error)
}

// All lists the supported runtimes.
var All = []Puller{
	{Name: "containerd", open: openContainerd},
	{Name: "podman", open: openPodman},
	{Name: "docker", Next: "systemctl reload docker", open: openDocker},
	{Name: "k3s", Next: "systemctl try-restart 'k3s*'", open: rancher("k3s").open},
	{Name: "rke2", Next: "systemctl try-restart 'rke2*'", open: rancher("rke2").open},
}

// Find returns the runtime with the given name.
func Find(name string) (Puller, error) {
	i := slices.IndexFunc(All, func(p Puller) bool { return p.Name == name })
	if i < 0 {
		return Puller{}, fmt.Errorf("%q: want containerd, podman, docker, k3s or rke2", name)
	}
	return All[i], nil
}

// Options selects the configuration to work on. Paths in it are relative to Root.
type Options struct {
	Root   string // root of the file system; empty means "/"
	Mirror string // host:port of the mirror
	// Registries lists the registries to mirror for Podman. Other runtimes need no list.
	Registries []string
	// Upstreams holds the upstream that the mirror has for a registry, by the registry's name.
	Upstreams map[string]string
	// Force also mirrors the registries that containerd redirects to another server.
	Force bool
	// HostsDirs lists containerd's hosts directories. If it is set, config.toml is not read.
	HostsDirs []string
	// ContainerdConfig is the path of config.toml. The default is that of the running containerd.
	ContainerdConfig string
	// ContainerdVersion is a version such as "2.1". The default is that of the installed containerd.
	ContainerdVersion string
}

func (o Options) mirrorURL() string { return "http://" + o.Mirror }

// Errors for invalid options.
var (
	ErrAddress = errors.New("want host:port without a scheme, such as 127.0.0.1:5050")
	ErrVersion = errors.New("want a version such as 1.7 or 2.1.4")
	// ErrUpstream reports an invalid entry of Options.Upstreams.
	ErrUpstream = errors.New("want REGISTRY=URL, such as docker.io=https://cache.example.org")
	// ErrRegistryName reports a registry name that Podman cannot pull through the mirror.
	ErrRegistryName = errors.New("want a lower-case host name without a scheme or wildcard, such as quay.io or registry.example:5000")
)

// Report describes how a runtime uses the mirror.
type Report struct {
	File    string   // the principal file of an installation, including the root
	Changed []string // the files that were written or removed, including the root
	Present bool     // the runtime has configuration on this host
	// Mirrors lists the addresses of the mirrors that are installed in the runtime.
	Mirrors  []string
	Problem  *Problem // nil if nothing keeps the runtime from using the mirror
	Bypassed []Bypass
	Notes    []string
	// Skipped repeats the notes on caches that pulls through the mirror no longer use.
	Skipped []string
}

// Bypass is a registry whose pulls, or some of them, do not go through the mirror.
type Bypass struct {
	Registry string `json:"registry"` // "*" for all that have no configuration of their own
	Reason   string `json:"reason"`
}

// String returns the registry and the reason.
func (b Bypass) String() string {
	if b.Registry == otherRegistries {
		return "other registries: " + b.Reason
	}
	return b.Registry + ": " + b.Reason
}

// Problem is a fault in a runtime's configuration that the user has to repair.
type Problem struct {
	Text string
	Fix  []string // commands to run, or edits to make
}

// Error returns the problem, followed by the lines of its fix.
func (p *Problem) Error() string {
	return strings.Join(append([]string{p.Text}, p.Fix...), "\n  ")
}

func (r *Report) bypass(registry, format string, args ...any) {
	r.Bypassed = append(r.Bypassed, Bypass{registry, fmt.Sprintf(format, args...)})
}

func (r *Report) note(format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}

func (r *Report) addMirror(address string) {
	if !slices.Contains(r.Mirrors, address) {
		r.Mirrors = append(r.Mirrors, address)
	}
}

// otherRegistries stands for the registries that have no configuration of their own.
const otherRegistries = "*"

// runtime edits the configuration of one runtime. All changes go to a tree.
type runtime interface {
	// backupDirs lists the directories that may hold the backup. A new one goes into the first.
	backupDirs() []string
	// files lists the files that may refer to the mirror even if the backup does not list them.
	files() []string
	// strip returns the text of a file without the mirror, or nil if the file should be removed.
	// mirror is the address in the backup, or empty if the backup does not list the file.
	strip(path string, text []byte, mirror string) ([]byte, error)
	// install adds the mirror to a configuration that lacks it, and returns the principal file.
	install() (path string, err error)
	inspect(*Report) error
}

// Apply puts the mirror first in the runtime's configuration, and reports the result. A
// Report.Problem is no error: the files are written, and take effect once it is repaired.
func (p Puller) Apply(o Options) (r Report, err error) {
	if err := cmp.Or(checkAddress(o.Mirror), o.checkUpstreams()); err != nil {
		return r, err
	}
	tx, err := p.begin(o)
	if err != nil {
		return r, err
	}
	defer tx.unlock()
	path, err := tx.runtime.install()
	if err != nil {
		return r, err
	}
	if r.Changed, err = tx.commit(o.Mirror); err != nil {
		return r, err
	}
	err = tx.runtime.inspect(&r)
	if path != "" {
		r.File = tx.tree.display(path)
	}
	return r, err
}

// Revert removes the mirror from the runtime's configuration. Files that have not changed since
// Apply are restored exactly; in others, only the mirror's entries are removed.
func (p Puller) Revert(o Options) (r Report, err error) {
	tx, err := p.begin(o)
	if err != nil {
		return r, err
	}
	defer tx.unlock()
	if r.Changed, err = tx.commit(o.Mirror); err != nil {
		return r, err
	}
	for _, path := range tx.edited {
		r.note("%s was edited after the installation; the edits are kept", path)
	}
	var rest Report
	if tx.runtime.inspect(&rest) == nil && slices.Contains(rest.Mirrors, o.Mirror) {
		r.note("the configuration of %s still has entries for %s that were added by hand", p.Name, o.Mirror)
	}
	return r, nil
}

// Inspect reports whether the runtime uses the mirror, without changing anything. o.Mirror may be
// empty, to find out only which mirrors are installed.
func (p Puller) Inspect(o Options) (r Report, err error) {
	rt, err := p.open(newTree(o.Root), o)
	if err != nil {
		return r, err
	}
	err = rt.inspect(&r)
	return r, err
}

var hostName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9-]*[a-zA-Z0-9])?(\.[a-zA-Z0-9]([a-zA-Z0-9-]*[a-zA-Z0-9])?)*$`)

func checkAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	number, portErr := strconv.ParseUint(port, 10, 16)
	ip, ipErr := netip.ParseAddr(host)
	validHost := (ipErr == nil && ip.Zone() == "") || hostName.MatchString(host)
	if err != nil || portErr != nil || number == 0 || !validHost || net.JoinHostPort(host, port) != address {
		return fmt.Errorf("mirror address %q: %w", address, ErrAddress)
	}
	return nil
}

// isMirror reports whether a registry endpoint is the mirror at address.
func isMirror(endpoint, address string) bool {
	return address != "" && strings.TrimSuffix(strings.TrimRight(endpoint, "/"), "/v2") == "http://"+address
}

// mark is the first line of the TOML files that this package creates. Released versions wrote it
// too, so it must not change.
const mark = "# Written by tapestry mirror install. tapestry mirror uninstall removes it."

// byteOrderMark starts the UTF-8 files of some editors.
const byteOrderMark = "\ufeff"

// hasMark reports whether this package created the file.
func hasMark(text []byte) bool {
	return strings.HasPrefix(strings.TrimPrefix(string(text), byteOrderMark), mark)
}
