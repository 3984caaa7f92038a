package containers

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// release is a version of containerd, as 100 × major + minor.
type release int

// The releases in which the handling of registries changed.
const (
	release17 release = 107 // relative import patterns are relative to the importing file
	release20 release = 200 // imports are merged key by key; config version 3
	release21 release = 201 // the CRI plugin pulls with the transfer service
	release22 release = 202 // config_path has a default; the capability referrers
	release23 release = 203 // config version 4
)

var releasePattern = regexp.MustCompile(`(?:^|\s)v?(\d+)\.(\d+)`)

// parseRelease accepts a version, or the output of "containerd --version".
func parseRelease(text string) (release, bool) {
	m := releasePattern.FindStringSubmatch(text)
	if m == nil {
		return 0, false
	}
	major, _ := strconv.Atoi(m[1])
	minor, _ := strconv.Atoi(m[2])
	return release(100*major + minor), true
}

// The names of the plugin that holds the registry settings, by config version.
const (
	pluginV1 = "cri"
	pluginV2 = "io.containerd.grpc.v1.cri"
	pluginV3 = "io.containerd.cri.v1.images"
)

var defaultHostsDirs = []string{"/etc/containerd/certs.d", "/etc/docker/certs.d"}

// configFile is containerd's config.toml, or a file that it imports.
type configFile struct {
	Version  int      `toml:"version"`
	Imports  []string `toml:"imports"`
	Disabled []string `toml:"disabled_plugins"`
	Plugins  struct {
		V1 *criSection `toml:"cri"`
		V2 *criSection `toml:"io.containerd.grpc.v1.cri"`
		V3 *criSection `toml:"io.containerd.cri.v1.images"`
	} `toml:"plugins"`

	name string
	doc  document
}

func (f *configFile) section(plugin string) *criSection {
	return map[string]*criSection{pluginV1: f.Plugins.V1, pluginV2: f.Plugins.V2, pluginV3: f.Plugins.V3}[plugin]
}

type criSection struct {
	Registry *struct {
		ConfigPath *string `toml:"config_path"`
		Mirrors    map[string]struct {
			Endpoint []string `toml:"endpoint"`
		} `toml:"mirrors"`
		Configs map[string]struct {
			Auth *struct{} `toml:"auth"`
			TLS  *struct{} `toml:"tls"`
		} `toml:"configs"`
		Auths map[string]struct{} `toml:"auths"`
	} `toml:"registry"`

	unpackSettings
	Containerd   unpackSettings `toml:"containerd"` // their place in config version 2
	LocalPull    bool           `toml:"use_local_image_pull"`
	SyncFS       bool           `toml:"image_pull_with_sync_fs"`
	MaxDownloads *int           `toml:"max_concurrent_downloads"`
}

type unpackSettings struct {
	DiscardLayers      bool  `toml:"discard_unpacked_layers"`
	DisableAnnotations *bool `toml:"disable_snapshot_annotations"`
}

// needsLocalPull reports whether a setting keeps containerd from using its transfer service.
func (s *criSection) needsLocalPull() bool {
	for _, u := range []unpackSettings{s.unpackSettings, s.Containerd} {
		if u.DiscardLayers || (u.DisableAnnotations != nil && !*u.DisableAnnotations) {
			return true
		}
	}
	setsMaxDownloads := s.MaxDownloads != nil && *s.MaxDownloads != 3
	configuresRegistries := s.Registry != nil && len(s.Registry.Configs)+len(s.Registry.Auths) > 0
	return s.LocalPull || s.SyncFS || setsMaxDownloads || configuresRegistries
}

// location identifies a registry table.
type location struct {
	file   *configFile
	plugin string
}

// advise describes the edit that sets a key in the registry table, or in one of its subtables.
func (l location) advise(key, value string, subtable ...string) []string {
	table := append([]string{"plugins", l.plugin, "registry"}, subtable...)
	if len(l.file.doc.statements) == 0 {
		return []string{"append to " + l.file.name + ":", "version = 2", "[" + formatKey(table) + "]", key + " = " + value}
	}
	return l.file.doc.advise(l.file.name, table, key, value)
}

// legacyMirror is an entry of the deprecated registry.mirrors table.
type legacyMirror struct {
	location
	endpoints []string
}

// registryConfig holds the registry settings that are in effect for containerd's CRI plugin.
type registryConfig struct {
	location   // where a setting takes precedence over all others
	configPath string
	mirrors    map[string]legacyMirror
	legacyTLS  bool     // registry.configs has TLS settings, which exclude config_path
	auths      []string // the registries with credentials in the configuration
	localPull  bool
}

// containerdConfig is the result of loading config.toml as a given release does.
type containerdConfig struct {
	registryConfig
	release  release
	guessed  bool // release is the oldest that fits the config version
	files    []*configFile
	unread   []string // imports that are outside the tree
	disabled bool     // the CRI plugin is disabled
}

// loadContainerdConfig loads a file and its imports, breadth first. r is zero if it is unknown.
func loadContainerdConfig(t *tree, name string, r release) (*containerdConfig, error) {
	c := &containerdConfig{release: r, guessed: r == 0}
	version := 0
	for queue := []string{name}; len(queue) > 0; queue = queue[1:] {
		if slices.ContainsFunc(c.files, func(f *configFile) bool { return f.name == queue[0] }) {
			continue
		}
		f := &configFile{name: queue[0]}
		text, err := t.read(f.name)
		if err == nil && text == nil && len(c.files) > 0 {
			if !t.isHost() && !t.isDir(path.Dir(f.name)) { // a pod has only some directories mounted
				c.unread = append(c.unread, f.name)
				continue
			}
			err = errors.New("it is imported, but does not exist")
		}
		if err == nil {
			f.doc, err = parseTOML(text, f)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot read containerd's configuration %s: %w", t.display(f.name), err)
		}
		c.files, version = append(c.files, f), cmp.Or(f.Version, version)
		if c.release == 0 {
			c.release = cmp.Or(map[int]release{3: release20, 4: release23}[min(version, 4)], release17)
		}
		c.disabled = c.disabled || slices.ContainsFunc(f.Disabled, func(p string) bool { return p == pluginV1 || p == pluginV2 || p == pluginV3 })
		queue = append(queue, c.imports(t, f)...)
	}
	if len(c.files[0].doc.statements) == 0 {
		version = 2 // as the advice for an empty file will say
	}
	c.merge(version)
	return c, nil
}

func (c *containerdConfig) imports(t *tree, f *configFile) (names []string) {
	for _, name := range f.Imports {
		pattern := strings.Contains(name, "*")
		if path.IsAbs(name) || (pattern && c.release < release17) { // the working directory of a service is /
			name = path.Join("/", name)
		} else {
			name = path.Join(path.Dir(f.name), name)
		}
		if pattern {
			names = append(names, t.glob(name)...)
		} else {
			names = append(names, name)
		}
	}
	return names
}

// plugins returns the sections of a file that containerd reads, in ascending precedence. version is
// that of the merged configuration.
func (c *containerdConfig) plugins(f *configFile, version int) []string {
	switch {
	case c.release < release20 && version < 2:
		return []string{pluginV1}
	case c.release < release20:
		return []string{pluginV2}
	case f.Version < 2:
		return []string{pluginV3, pluginV2, pluginV1}
	case f.Version == 2, f.Version == 3 && c.release >= release23: // migrated to the current version
		return []string{pluginV3, pluginV2}
	}
	return []string{pluginV3}
}

func (c *containerdConfig) merge(version int) {
	c.location = location{c.files[0], pluginV2}
	switch {
	case version < 2:
		c.plugin = pluginV1
	case version > 2 && c.release >= release20:
		c.plugin = pluginV3
	}
	for _, f := range c.files {
		for _, plugin := range c.plugins(f, version) {
			s := f.section(plugin)
			if s == nil {
				continue
			}
			if c.release < release20 { // an import replaces a plugin's whole section
				c.registryConfig = registryConfig{location: location{f, plugin}}
			}
			c.add(s, location{f, plugin})
		}
	}
	if c.release >= release22 && c.configPath == "" && len(c.mirrors) == 0 {
		c.configPath = strings.Join(defaultHostsDirs, ":")
	}
}

func (c *containerdConfig) add(s *criSection, at location) {
	c.localPull = c.localPull || s.needsLocalPull()
	if s.Registry == nil {
		return
	}
	c.location = at
	if s.Registry.ConfigPath != nil {
		c.configPath = *s.Registry.ConfigPath
	}
	for host, m := range s.Registry.Mirrors {
		if c.mirrors == nil {
			c.mirrors = map[string]legacyMirror{}
		}
		c.mirrors[host] = legacyMirror{at, m.Endpoint}
	}
	c.auths = slices.AppendSeq(c.auths, maps.Keys(s.Registry.Auths))
	for host, config := range s.Registry.Configs {
		c.legacyTLS = c.legacyTLS || (config.TLS != nil && c.release < release20)
		if config.Auth != nil {
			c.auths = append(c.auths, host)
		}
	}
	slices.Sort(c.auths)
}

// legacy reports whether settings are in use with which containerd rejects config_path.
func (c *containerdConfig) legacy() bool { return len(c.mirrors) > 0 || c.legacyTLS }

// ignoresPathList reports whether containerd takes a list in config_path for the name of a single
// directory, as its transfer service does.
func (c *containerdConfig) ignoresPathList() bool {
	return c.release >= release21 && !c.localPull && strings.Contains(c.configPath, ":")
}

// splitDirs splits colon-separated lists of directories.
func splitDirs(lists ...string) (dirs []string) {
	for dir := range strings.SplitSeq(strings.Join(lists, ":"), ":") {
		if clean := path.Join("/", dir); dir != "" && !slices.Contains(dirs, clean) {
			dirs = append(dirs, clean)
		}
	}
	return dirs
}
