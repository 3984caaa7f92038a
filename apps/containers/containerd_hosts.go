package containers

import (
	"bytes"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

const (
	hostsName   = "hosts.toml"
	defaultHost = "_default"
	// lineMark ends the lines that are added to a hosts.toml.
	lineMark = "# added by tapestry mirror install"
)

// hostSettings holds the settings of one endpoint in a hosts.toml. CA and Client are a string or an
// array; only their presence matters here.
type hostSettings struct {
	Capabilities []string `toml:"capabilities"`
	CA           any      `toml:"ca"`
	Client       any      `toml:"client"`
	SkipVerify   bool     `toml:"skip_verify"`
	OverridePath bool     `toml:"override_path"`
}

// pulls reports whether containerd uses the endpoint for both tags and content.
func (s hostSettings) pulls() bool {
	list := strings.Fields(strings.ToLower(strings.Join(s.Capabilities, " ")))
	return len(list) == 0 || (slices.Contains(list, "pull") && slices.Contains(list, "resolve"))
}

// hostsFile is a hosts.toml. containerd tries its hosts in order, and then the server, to which the
// top-level settings apply.
type hostsFile struct {
	hostSettings
	Server string                  `toml:"server"`
	Hosts  map[string]hostSettings `toml:"host"`

	doc   document
	order []string // the keys of Hosts
}

func parseHosts(text []byte) (f hostsFile, err error) {
	doc, err := parseTOML(text, &f)
	f.doc = doc
	for _, s := range doc.statements {
		if s.inHost() && !slices.Contains(f.order, s.key[1]) {
			f.order = append(f.order, s.key[1])
		}
	}
	return f, err
}

// firstTable returns the index of the line at which the top-level keys end.
func (f hostsFile) firstTable() int {
	for _, s := range f.doc.statements {
		if s.header {
			return s.first
		}
	}
	return len(f.doc.lines)
}

func (f hostsFile) marked(s statement) bool {
	return strings.HasSuffix(strings.TrimSpace(f.doc.lines[s.last]), lineMark)
}

var loopbackURL = regexp.MustCompile(`^http://(127\.[\d.]+|localhost|\[::1\]):\d+$`)

// installed returns the hosts that this package has added. Released versions marked only the file:
// there, it is the only host or, if the user has added others, the first on a loopback address.
func (f hostsFile) installed() []string {
	if hosts := f.markedHosts(); len(hosts) > 0 || len(f.order) == 0 || !hasMark([]byte(f.doc.lines[0])) {
		return hosts
	}
	if i := slices.IndexFunc(f.order, loopbackURL.MatchString); i >= 0 {
		return []string{f.order[i]}
	}
	if len(f.order) == 1 && strings.HasPrefix(f.order[0], "http://") {
		return f.order
	}
	return nil
}

func (f hostsFile) markedHosts() (hosts []string) {
	for _, s := range f.doc.statements {
		if s.header && len(s.key) == 2 && s.inHost() && f.marked(s) {
			hosts = append(hosts, s.key[1])
		}
	}
	return hosts
}

func (f hostsFile) startsWith(mirror string) bool {
	return len(f.order) > 0 && isMirror(f.order[0], mirror) && f.Hosts[f.order[0]].pulls()
}

// stripHosts removes the mirror from a hosts.toml. It returns nil for a file that this package has
// created and that has gained no other settings.
func stripHosts(text []byte, mirror string) ([]byte, error) {
	created := hasMark(text)
	if mirror == "" && !created && !bytes.Contains(text, []byte(lineMark)) {
		return text, nil
	}
	f, err := parseHosts(text)
	if err != nil {
		return nil, err
	}
	installed := f.markedHosts()
	if mirror == "" { // without a backup, the file may be from a released version
		installed = f.installed()
	}
	ours := func(s statement) bool {
		return s.inHost() && (slices.Contains(installed, s.key[1]) || isMirror(s.key[1], mirror))
	}
	if created {
		if !slices.ContainsFunc(f.doc.statements, func(s statement) bool { return !ours(s) && !f.marked(s) }) {
			return nil, nil
		}
		f.doc.lines[0] = ""
	}
	// Added certificates stay: as long as the file exists, containerd does not look for them itself.
	return f.doc.without(ours), nil
}

// hostDir is the directory of one registry, or the default directory.
type hostDir struct {
	hostsFile
	dir       string
	registry  string // otherRegistries for the default directory
	text      []byte
	invalid   error    // why containerd ignores the file
	referrers bool     // it names that capability
	cas       []string // the certificate files that containerd uses if there is no valid file
	clients   [][]string
}

func (d hostDir) file() string { return path.Join(d.dir, hostsName) }

var escapedPort = regexp.MustCompile(`_(\d+)_$`)

func readHostDir(t *tree, dir string) (d hostDir, err error) {
	d = hostDir{dir: dir, registry: escapedPort.ReplaceAllString(path.Base(dir), ":$1")}
	if d.registry == defaultHost {
		d.registry = otherRegistries
	}
	if d.text, err = t.read(d.file()); err != nil {
		return d, err
	}
	d.hostsFile, d.invalid = parseHosts(d.text)
	capabilities := slices.Clone(d.Capabilities)
	for _, host := range d.order {
		capabilities = append(capabilities, d.Hosts[host].Capabilities...)
	}
	for _, c := range capabilities {
		d.referrers = d.referrers || strings.EqualFold(c, "referrers")
		if !slices.Contains([]string{"pull", "resolve", "push", "referrers"}, strings.ToLower(c)) {
			d.invalid = fmt.Errorf("unknown capability %q", c)
		}
	}
	names, err := t.list(dir)
	for _, name := range names {
		stem, isClient := strings.CutSuffix(name, ".cert")
		switch {
		case t.isDir(path.Join(dir, name)):
		case strings.HasSuffix(name, ".crt"):
			d.cas = append(d.cas, name)
		case isClient && slices.Contains(names, stem+".key"):
			d.clients = append(d.clients, []string{name, stem + ".key"})
		case isClient:
			d.clients = append(d.clients, []string{name, name})
		}
	}
	return d, err
}

// sources returns the endpoints that containerd pulls from, in order, without those that this
// package has added. The registry itself follows, unless the file has a server.
func (d hostDir) sources() (endpoints []string) {
	for _, host := range d.order {
		list := d.Hosts[host].Capabilities
		can := func(want string) bool {
			return len(list) == 0 || slices.ContainsFunc(list, func(c string) bool { return strings.EqualFold(c, want) })
		}
		reads := can("pull") || can("resolve")
		if sameSource(host, d.registry) { // with one capability, it leaves the other to the next host
			reads = can("pull") && can("resolve")
		}
		if reads && !slices.Contains(d.installed(), host) {
			endpoints = append(endpoints, host)
		}
	}
	if d.Server != "" {
		endpoints = append(endpoints, d.Server)
	}
	return endpoints
}

func canonicalHost(host string) string {
	host = strings.TrimSuffix(strings.ToLower(host), ":443")
	if host == "registry-1.docker.io" || host == "index.docker.io" {
		return "docker.io"
	}
	return host
}

// certificateLines returns the settings that keep the directory's certificate files in use.
// containerd looks for them only if the file is empty or, in version 1, has no hosts.
func (d hostDir) certificateLines() (lines []string) {
	if d.Hosts != nil {
		return nil
	}
	if d.CA == nil && len(d.cas) > 0 {
		lines = append(lines, "ca = "+formatStrings(d.cas)+" "+lineMark)
	}
	if d.Client == nil && len(d.clients) > 0 {
		var pairs []string
		for _, pair := range d.clients {
			pairs = append(pairs, formatStrings(pair))
		}
		lines = append(lines, "client = ["+strings.Join(pairs, ", ")+"] "+lineMark)
	}
	return lines
}

// withMirror returns the directory's hosts.toml with the mirror as its first host.
func (d hostDir) withMirror(mirror string) ([]byte, error) {
	if d.startsWith(mirror) {
		return d.text, nil
	}
	lines := append(d.certificateLines(), fmt.Sprintf("[host.%q] %s", "http://"+mirror, lineMark), `  capabilities = ["pull", "resolve"]`)
	if d.text == nil {
		return d.doc.insert(0, slices.Insert(lines, 0, mark)...), nil
	}
	f, err := parseHosts(d.doc.without(func(s statement) bool { return s.inHost() && isMirror(s.key[1], mirror) }))
	if err != nil {
		return nil, err
	}
	text := f.doc.insert(f.firstTable(), lines...)
	if f, err = parseHosts(text); err != nil || !f.startsWith(mirror) {
		return nil, errors.New(`its hosts are not written as [host."URL"] tables`)
	}
	return text, nil
}

// missingSettings lists the keys of mirror_registries that the mirror needs to reach the registry
// as containerd does. The mirror finds *.crt files in the standard directories by itself.
func (d hostDir) missingSettings() (keys []string) {
	standard := slices.Contains(defaultHostsDirs, path.Dir(d.dir))
	for _, settings := range []hostSettings{d.hostSettings, d.Hosts["https://"+d.registry]} {
		if settings.CA != nil && (len(d.cas) == 0 || !standard) {
			keys = append(keys, "ca")
		}
		if settings.Client != nil {
			keys = append(keys, "cert", "key")
		}
		if settings.SkipVerify {
			keys = append(keys, "insecure_skip_verify")
		}
	}
	if _, plain := d.Hosts["http://"+d.registry]; plain || strings.HasPrefix(d.Server, "http://") {
		keys = append(keys, "plain_http")
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// unlistedCertificates returns the certificate files that were added after the installation, and
// that containerd ignores because of it.
func (d hostDir) unlistedCertificates() (names []string) {
	if !hasMark(d.text) {
		return nil
	}
	names = slices.Concat(append([][]string{d.cas}, d.clients...)...)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return bytes.Contains(d.text, []byte(name+`"`)) })
}

var quoted = regexp.MustCompile(`"([^"]+)"`)

// removedCertificates returns the certificate files that the installation has listed and that no
// longer exist. containerd fails all pulls from the registry because of them.
func (d hostDir) removedCertificates() (names []string) {
	present := slices.Concat(append([][]string{d.cas}, d.clients...)...)
	for _, s := range d.doc.statements {
		if s.header || !d.marked(s) {
			continue
		}
		for _, m := range quoted.FindAllStringSubmatch(d.doc.lines[s.last], -1) {
			if !slices.Contains(present, m[1]) {
				names = append(names, m[1])
			}
		}
	}
	return slices.Compact(names)
}

// inHost reports whether s is part of a host's table. That host is s.key[1].
func (s statement) inHost() bool { return len(s.key) > 1 && s.key[0] == "host" }
