package containers

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
)

const containerdDir = "/etc/containerd"

// containerd edits the hosts directories, which containerd reads at each pull. It never edits
// config.toml: that takes a restart, and often belongs to a configuration management system.
type containerd struct {
	*tree
	Options
	process   process
	release   func() release    // 0 if it is unknown; may run containerd
	config    *containerdConfig // nil if Options.HostsDirs is set, or after configErr
	configErr error             // does not keep the mirror from being removed
	roots     []string          // the hosts directories, in the order of lookup
}

func openContainerd(t *tree, o Options) (runtime, error) {
	c := &containerd{tree: t, Options: o, roots: splitDirs(o.HostsDirs...)}
	r, ok := parseRelease(o.ContainerdVersion)
	if !ok && o.ContainerdVersion != "" {
		return nil, fmt.Errorf("containerd version %q: %w", o.ContainerdVersion, ErrVersion)
	}
	c.release = sync.OnceValue(func() release {
		if r == 0 && t.isHost() {
			return installedRelease()
		}
		return r
	})
	if len(c.roots) > 0 {
		return c, nil
	}
	if t.isHost() {
		c.process = findContainerd("/proc")
	}
	name := path.Join("/", cmp.Or(o.ContainerdConfig, c.process.config, containerdDir+"/config.toml"))
	if o.ContainerdConfig != "" && !t.exists(name) {
		return nil, fmt.Errorf("%s does not exist", t.display(name))
	}
	if c.config, c.configErr = loadContainerdConfig(t, name, c.release()); c.configErr == nil {
		c.roots = splitDirs(c.config.configPath)
	}
	if len(c.roots) == 0 {
		c.roots = defaultHostsDirs[:1]
	} else if c.config.ignoresPathList() {
		c.roots = c.roots[:1]
	}
	return c, nil
}

func (c *containerd) backupDirs() []string {
	if len(c.HostsDirs) > 0 || !c.isHost() { // a pod may have only the hosts directories mounted
		return slices.Concat(c.roots, []string{containerdDir}, defaultHostsDirs)
	}
	return slices.Concat([]string{containerdDir}, c.roots, defaultHostsDirs) // found even if config_path changes
}

func (c *containerd) files() (names []string) {
	roots := c.roots
	// Released versions always wrote to the default directory. In a pod, that may be a second mount of
	// one of the roots.
	if len(c.HostsDirs) == 0 && !slices.ContainsFunc(roots, func(root string) bool { return c.sameFile(root, defaultHostsDirs[0]) }) {
		roots = slices.Concat(roots, defaultHostsDirs[:1])
	}
	for _, root := range roots {
		names = append(names, c.glob(path.Join(root, "*", hostsName))...)
	}
	return names
}

func (c *containerd) strip(_ string, text []byte, mirror string) ([]byte, error) {
	return stripHosts(text, mirror)
}

// hostDirs returns the directories that containerd uses, and those that a default directory hides.
// For each root in turn, it looks for the registry's directory and then for the default one.
func (c *containerd) hostDirs() (used, hidden []hostDir, err error) {
	seen := map[string]bool{}
	for _, root := range c.roots {
		names, err := c.list(root)
		if err != nil {
			return nil, nil, err
		}
		afterDefault := seen[otherRegistries]
		for _, name := range slices.Backward(names) { // HOST_PORT_ takes precedence over HOST:PORT
			if !c.isDir(path.Join(root, name)) || strings.HasPrefix(name, ".") {
				continue
			}
			d, err := readHostDir(c.tree, path.Join(root, name))
			if err != nil {
				return nil, nil, err
			}
			if d.referrers && c.config != nil && !c.config.guessed && c.config.release < release22 {
				d.invalid = errors.New(`unknown capability "referrers", which needs containerd 2.2`)
			}
			if d.doc.bom != "" && c.config != nil && c.config.release >= release20 {
				d.invalid = errors.New("it starts with a byte order mark")
			}
			if d.listsIPv6() && c.rejectsIPv6() {
				d.invalid = errors.New("an IPv6 address in a table header requires containerd 2.0")
			}
			switch {
			case seen[d.registry]:
			case afterDefault:
				hidden = append(hidden, d)
			default:
				used = append(used, d)
			}
			seen[d.registry] = true
		}
	}
	slices.SortFunc(used, func(a, b hostDir) int { return cmp.Compare(a.registry, b.registry) })
	return used, hidden, nil
}

// edit returns a directory's hosts.toml with the mirror, or the reason to leave it alone.
func (c *containerd) edit(d hostDir) (text []byte, obstacle string) {
	if d.invalid != nil {
		return nil, fmt.Sprintf("containerd ignores %s: %v", d.file(), d.invalid)
	}
	if obstacle := c.upstreamObstacle(d.file(), d.registry, d.sources()); obstacle != "" && !c.Force {
		return nil, obstacle
	}
	if !d.pulls() && !c.Force {
		return nil, d.file() + " restricts the capabilities of the registry; give the mirror an upstream in mirror_registries, and install with --force"
	}
	if hasIPv6(c.Mirror) && c.rejectsIPv6() {
		return nil, ipv6Limit
	}
	text, err := d.withMirror(c.Mirror)
	if err != nil {
		return nil, fmt.Sprintf("cannot edit %s: %v", d.file(), err)
	}
	return text, ""
}

func (c *containerd) install() (string, error) {
	if c.configErr != nil {
		return "", c.configErr
	}
	if name := c.embeddedIn(); name != "" && len(c.config.files[0].doc.lines) == 0 && c.process.started.IsZero() {
		return "", fmt.Errorf("the containerd of %s does not read %s: run \"tapestry mirror install %[1]s\"", name, containerdDir)
	}
	if c.config != nil && c.config.legacy() {
		return "", nil
	}
	if err := c.checkIPv6(); err != nil {
		if c.brokenByIPv6() != "" {
			return "", nil // The transaction removes that installation, and inspect reports why.
		}
		return "", err
	}
	dirs, _, err := c.hostDirs()
	if err != nil {
		return "", err
	}
	if len(dirs) == 0 || dirs[0].registry != otherRegistries {
		// In any root but the last, it would hide the directories and certificates of later ones.
		d := hostDir{dir: path.Join(c.roots[len(c.roots)-1], defaultHost), registry: otherRegistries}
		dirs = slices.Insert(dirs, 0, d)
	}
	for _, d := range dirs {
		if text, obstacle := c.edit(d); obstacle == "" {
			c.write(d.file(), text)
		}
	}
	return dirs[0].file(), nil
}

// embeddedIn returns the name of a Kubernetes distribution on this host with its own containerd.
func (c *containerd) embeddedIn() string {
	for _, name := range []rancher{"k3s", "rke2"} {
		if c.config != nil && c.isDir(name.dataDir()+rancherContainerdDir) {
			return string(name)
		}
	}
	return ""
}

func (c *containerd) inspect(r *Report) error {
	r.Present = c.isDir(containerdDir) || !c.process.started.IsZero()
	if c.configErr != nil {
		return c.configErr
	}
	if len(c.HostsDirs) > 0 && len(c.roots) > 1 {
		r.note("containerd 2.1 and later ignore a config_path with several directories, unless use_local_image_pull is set")
	}
	if err := c.inspectHosts(r); err != nil || c.config == nil {
		return err
	}
	for _, name := range c.config.unread {
		r.note("%s is imported, but its directory is not below %s, so its settings were not checked", name, c.root)
	}
	if c.config.legacy() {
		*r = Report{Changed: r.Changed, Present: true, Mirrors: r.Mirrors}
		c.inspectLegacy(r)
	} else if p := c.configPathProblem(r); p != nil {
		r.Problem = p
	}
	for _, host := range slices.Compact(c.config.auths) {
		r.bypass(host, "private images only: containerd does not send the credentials in its configuration to a mirror; use pull secrets")
	}
	if name := c.embeddedIn(); name != "" {
		r.note("%s has its own containerd: run \"tapestry mirror install %[1]s\" for that one", name)
	}
	for _, f := range c.config.files {
		// The start time is accurate to a hundredth of a second.
		info, err := os.Stat(c.osPath(f.name))
		if err == nil && !c.process.started.IsZero() && info.ModTime().Sub(c.process.started) > 50*time.Millisecond {
			r.note("containerd was started before %s last changed, so it may use other settings: restart it", f.name)
		}
	}
	return nil
}

// reinstall returns the command that installs again with the same options.
func (c *containerd) reinstall() []string {
	command := "sudo tapestry mirror install containerd"
	add := func(flag, value string) {
		if value != "" {
			command += " " + flag + " " + localpath.ShellWord(value)
		}
	}
	add("--at", c.Mirror)
	if !c.isHost() {
		add("--root", c.root)
	}
	add("--containerd-config", c.ContainerdConfig)
	if hasIPv6(c.Mirror) {
		add("--containerd-version", c.ContainerdVersion)
	}
	for _, dir := range c.HostsDirs {
		add("--hosts-dir", dir)
	}
	for _, registry := range slices.Sorted(maps.Keys(c.Upstreams)) {
		add("--upstream", registry+"="+c.Upstreams[registry])
	}
	if c.Force {
		command += " --force"
	}
	return []string{command}
}

func (c *containerd) inspectHosts(r *Report) error {
	dirs, hidden, err := c.hostDirs()
	if err != nil {
		return err
	}
	if len(dirs) == 0 || dirs[0].registry != otherRegistries {
		r.bypass(otherRegistries, "there is no %s directory; install again", defaultHost)
	} else if len(hidden) > 0 && hasMark(dirs[0].text) {
		r.Problem = &Problem{fmt.Sprintf("%s hides %s", dirs[0].dir, hidden[0].dir), c.reinstall()}
	}
	mirrored := 0
	for _, d := range dirs {
		for _, host := range d.installed() {
			r.addMirror(strings.TrimPrefix(host, "http://"))
		}
		if d.invalid != nil || !d.startsWith(c.Mirror) {
			_, obstacle := c.edit(d)
			r.bypass(d.registry, "%s", cmp.Or(obstacle, d.file()+" does not list the mirror first; install again"))
			continue
		}
		mirrored++
		c.noteSkipped(r, d.registry, d.sources())
		r.addMirror(c.Mirror)
		if names := d.unlistedCertificates(); len(names) > 0 {
			text := fmt.Sprintf("containerd ignores %s, because %s is older", strings.Join(names, " and "), d.file())
			r.Problem = &Problem{text, c.reinstall()}
		}
		if names := d.removedCertificates(); len(names) > 0 {
			text := fmt.Sprintf("pulls from %s fail, because %s lists %s, which no longer exists. Remove it from that file, or run:", d.registry, d.file(), strings.Join(names, " and "))
			r.Problem = &Problem{text, c.reinstall()}
		}
		if keys := d.missingSettings(); len(keys) > 0 && d.registry != otherRegistries {
			r.note("to reach %s as containerd does, the mirror needs these settings in mirror_registries: %s", d.registry, strings.Join(keys, ", "))
		}
		if isGenerated(d.text) {
			r.note("%s is generated, and will lose the mirror at the next restart: install for k3s or rke2 instead", d.file())
		}
	}
	if mirrored == 0 {
		r.Problem = &Problem{Text: "no registry is pulled through the mirror"}
	}
	c.inspectIPv6(r)
	return nil
}

// configPathProblem explains why the CRI plugin does not read the hosts directories, if that is so.
func (c *containerd) configPathProblem(r *Report) *Problem {
	const restart = ". Make this change, and restart containerd:"
	config := c.config
	fix := config.advise("config_path", strconv.Quote(c.roots[0]))
	switch {
	case config.disabled:
		r.note("containerd's CRI plugin is disabled, so only clients that read %s use the mirror, such as nerdctl and \"ctr --hosts-dir\"", c.roots[0])
	case config.configPath == "":
		return &Problem{"containerd does not use the mirror, because no config_path is in effect" + restart, fix}
	case config.ignoresPathList():
		return &Problem{fmt.Sprintf("containerd does not use the mirror, because its transfer service takes config_path %q for one directory%s", config.configPath, restart), fix}
	case config.guessed && len(c.roots) > 1 && !config.localPull:
		r.note("containerd 2.1 and later ignore a config_path with several directories; give --containerd-version to check this")
	}
	return nil
}

// inspectLegacy checks the deprecated registry.mirrors table. Setting config_path beside it would
// disable the CRI plugin, so the advice is to extend the table.
func (c *containerd) inspectLegacy(r *Report) {
	if c.config.configPath != "" {
		r.Problem = &Problem{Text: "containerd's CRI plugin cannot start: config_path excludes registry.mirrors and registry.configs.*.tls"}
		return
	}
	mirrors := map[string]legacyMirror{otherRegistries: {location: c.config.location}}
	maps.Copy(mirrors, c.config.mirrors)
	var edits, additions []string
	for _, host := range slices.Sorted(maps.Keys(mirrors)) {
		m := mirrors[host]
		if len(m.endpoints) > 0 && isMirror(m.endpoints[0], c.Mirror) {
			r.addMirror(c.Mirror)
			c.noteSkipped(r, host, m.endpoints)
			continue
		}
		if obstacle := c.upstreamObstacle(m.file.name, host, m.endpoints); obstacle != "" && !c.Force {
			r.bypass(host, "%s", obstacle)
			continue
		}
		r.bypass(host, "registry.mirrors in %s does not list the mirror first", m.file.name)
		others := withoutMirror(m.endpoints, c.Mirror)
		advice := m.advise("endpoint", formatStrings(slices.Insert(others, 0, c.mirrorURL())), "mirrors", host)
		if len(advice) == 1 {
			edits = append(edits, advice...)
		} else {
			additions = append(additions, advice...)
		}
	}
	if len(r.Bypassed) == len(mirrors) && len(edits)+len(additions) == 0 {
		r.Problem = &Problem{Text: "no registry is pulled through the mirror"}
	} else if len(r.Bypassed) == len(mirrors) {
		const text = "containerd does not use the mirror: its deprecated registry settings exclude config_path. Make these changes, and restart containerd:"
		// From the last line up, so that one edit does not move the lines of the next.
		slices.SortStableFunc(edits, func(a, b string) int { return editedLine(b) - editedLine(a) })
		r.Problem = &Problem{text, append(edits, additions...)}
	}
}
