package containers

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
)

// Podman, skopeo and Buildah read registries.conf, and then the drop-in files in lexical order
// (containers-registries.conf(5)). They do not merge [[registry]] tables: a later table replaces
// one with the same prefix, and only the table with the longest matching prefix applies to an
// image. So each table written here has to repeat the settings of the table that it hides.
const (
	podmanDir        = "/etc/containers"
	podmanSettings   = podmanDir + "/registries.conf"
	podmanDropIns    = podmanDir + "/registries.conf.d"
	podmanRegistries = podmanDropIns + "/50-tapestry-mirror.conf"
	// podmanRequest precedes the list of the registries that the user has asked for.
	podmanRequest = "# Registries: "
)

// PublicRegistries are well-known registries. They are used without a port.
var PublicRegistries = []string{"docker.io", "ghcr.io", "quay.io", "registry.k8s.io", "gcr.io", "public.ecr.aws", "mcr.microsoft.com"}

const pathComponent = `[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*`

// mirrorable matches the locations that can follow the mirror's address in an image name. Anything
// else, such as a capital letter, makes the name invalid, and with it every pull that matches.
var mirrorable = regexp.MustCompile(`^(localhost|[a-z0-9]+(-+[a-z0-9]+)*((\.[a-z0-9]+(-+[a-z0-9]+)*)+(:\d+)?|:\d+))(/` + pathComponent + `)*$`)

// viaMirror returns the location at which the mirror serves another location. A colon is invalid in
// a repository path, so the mirror accepts HOST__PORT.
func viaMirror(mirror, location string) string {
	return mirror + "/" + strings.Replace(location, ":", "__", 1)
}

// podman writes a drop-in file for Podman, skopeo, Buildah and CRI-O.
type podman struct {
	*tree
	Options
}

func openPodman(t *tree, o Options) (runtime, error) { return &podman{t, o}, nil }

func (p *podman) backupDirs() []string { return []string{podmanDir} }
func (p *podman) files() []string      { return []string{podmanRegistries} }

// strip removes the whole file. If it was edited, a copy stays under a name that Podman ignores.
func (p *podman) strip(name string, text []byte, mirror string) ([]byte, error) {
	if mirror == "" && !hasMark(text) {
		return text, nil
	}
	if mirror != "" {
		saved := name + ".edited"
		for i := 2; p.exists(saved); i++ {
			saved = fmt.Sprintf("%s.edited%d", name, i)
		}
		p.write(saved, text)
		p.copies = append(p.copies, p.resolve(saved))
	}
	return nil, nil
}

func (p *podman) install() (string, error) {
	if strings.HasPrefix(p.Mirror, "[") {
		return "", fmt.Errorf("mirror address %q: older versions of Podman reject IPv6 addresses in image names: %w", p.Mirror, ErrAddress)
	}
	for _, name := range p.Registries {
		if !mirrorable.MatchString(name) {
			return "", fmt.Errorf("registry %q: %w", name, ErrRegistryName)
		}
	}
	if text, err := p.read(podmanRegistries); err != nil || text != nil {
		return "", cmp.Or(err, fmt.Errorf("%s was not written by tapestry: rename it, and install again", p.display(podmanRegistries)))
	}
	text, err := p.generate(slices.Concat(p.Registries, p.usedPorts()), new(Report))
	p.write(podmanRegistries, text)
	return podmanRegistries, err
}

// podmanHistory matches the files that name the registries in use: the logins and the image stores.
var podmanHistory = []string{
	"/run/containers/*/auth.json", "/run/user/*/containers/auth.json",
	"/root/.config/containers/auth.json", "/home/*/.config/containers/auth.json", "/root/.docker/config.json", "/home/*/.docker/config.json",
	"/var/lib/containers/storage/*-images/images.json", "/home/*/.local/share/containers/storage/*-images/images.json",
}

var quotedHostPort = regexp.MustCompile(`"(?:https?://)?(([a-z0-9.-]+):\d{1,5})["/]`)

// usedPorts returns the names HOST:PORT that this host has used, and whose HOST is requested.
// Without a table of their own, their pulls would fail; see withRelated. No table can cover the
// other ports, because every prefix that matches two ports of a host also matches the host itself.
func (p *podman) usedPorts() (names []string) {
	for _, pattern := range podmanHistory {
		for _, file := range p.glob(pattern) {
			text, _ := p.read(file) // An unreadable file must not prevent the installation.
			for _, m := range quotedHostPort.FindAllStringSubmatch(string(text), -1) {
				name, host := m[1], m[2]
				if slices.Contains(p.Registries, host) && !slices.Contains(p.Registries, name) {
					names = append(names, name)
				}
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// generate returns the drop-in file for the requested registries, and adds to r those it omits.
func (p *podman) generate(requested []string, r *Report) ([]byte, error) {
	existing, mentioned, err := readRegistryTables(p.tree)
	if err != nil {
		return nil, err
	}
	var text bytes.Buffer
	fmt.Fprintf(&text, "%s\n# It repeats settings from other files, and overrides them. After changing those, install again.\n%s%s\n",
		mark, podmanRequest, strings.Join(requested, " "))
	insecureAt := map[string]bool{} // the insecure setting of the tables written so far, by location
	for _, name := range withRelated(requested, mentioned) {
		old, mirrored := existing.lookup(name), existing.mirrored(name, p.Mirror)
		location, insecure := mirrored.name("location"), mirrored["insecure"] == true
		other, shared := insecureAt[location]
		var reason string
		switch {
		case old.blocked():
			reason = old.file + " blocks it"
		case old.prefix == name && old.later:
			reason = old.file + " overrides " + podmanRegistries
		case strings.HasPrefix(old.prefix, "*") && len(old.prefix) == len(name): // it sorts first
			reason = fmt.Sprintf("the table of %s in %s takes precedence", old.prefix, old.file)
		case shared && other != insecure: // Podman would reject the file, and with it every pull
			reason = fmt.Sprintf("another registry has its location %s with another value of insecure", location)
		}
		if reason != "" {
			r.bypass(name, "%s", reason)
			fmt.Fprintf(&text, "\n# %s is not mirrored: %q\n", name, reason)
			continue
		}
		insecureAt[location] = insecure
		describeTable(r, name, mirrored, p.Mirror)
		encoder := toml.NewEncoder(&text)
		encoder.Indent = ""
		text.WriteString("\n")
		if err := encoder.Encode(table{"registry": []table{mirrored}}); err != nil {
			return nil, fmt.Errorf("%s: %w", old.file, err)
		}
	}
	return text.Bytes(), nil
}

// describeTable reports the settings of a generated table that limit the use of the mirror.
func describeTable(r *Report, name string, t table, mirror string) {
	sources, _ := t["mirror"].([]table)
	switch {
	case len(sources) == 0 || !strings.HasPrefix(sources[0].name("location"), mirror+"/"):
		r.bypass(name, "its first source is partly blocked, or has a name that the mirror cannot serve")
	case t["mirror-by-digest-only"] == true:
		r.bypass(name, "pulls by tag only: it has mirror-by-digest-only set")
	case t["insecure"] == true:
		r.note("%s is insecure for Podman: the mirror needs plain_http or insecure_skip_verify for it in mirror_registries", name)
	}
}

// withRelated adds to the requested registries the namespaces and ports of them that the
// configuration mentions. Their tables would hide the mirror, or, for a port without a table,
// Podman would append the port to the mirror's location and fail.
func withRelated(requested, mentioned []string) (names []string) {
	for _, name := range slices.Concat(requested, mentioned) {
		related := slices.ContainsFunc(requested, func(r string) bool {
			_, ok := registryTable{prefix: r}.match(name)
			return ok
		})
		if related && mirrorable.MatchString(name) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

func (p *podman) inspect(r *Report) error {
	r.Present = p.exists(podmanSettings) || p.isDir(podmanDropIns)
	text, err := p.read(podmanRegistries)
	if err != nil || !hasMark(text) {
		return err
	}
	installed, err := parseRegistryFile(text)
	if err != nil {
		return fmt.Errorf("%s: %w", p.display(podmanRegistries), err)
	}
	var requested []string
	for _, t := range installed.tables {
		requested = append(requested, t.prefix) // released versions did not record the request
		for _, m := range t.mirrors {
			if address, rest, _ := strings.Cut(m.name("location"), "/"); address+"/"+rest == viaMirror(address, t.settings.name("location")) {
				r.addMirror(address)
			}
		}
	}
	if _, rest, ok := strings.Cut(string(text), podmanRequest); ok {
		line, _, _ := strings.Cut(rest, "\n")
		requested = strings.Fields(line)
	}
	fresh, err := p.generate(requested, r)
	if err != nil {
		return err
	}
	if want, err := parseRegistryFile(fresh); err != nil || !reflect.DeepEqual(want.tables, installed.tables) {
		r.Problem = &Problem{
			podmanRegistries + " is out of date, and overrides newer settings",
			[]string{"sudo tapestry mirror install podman --at " + p.Mirror + " --registry " + strings.Join(requested, " --registry ")},
		}
	}
	r.bypass(otherRegistries, "Podman needs each registry listed with --registry; the list is %s", strings.Join(requested, ", "))
	r.note("Podman sends a registry's credentials to no mirror: private images bypass it until \"podman login --tls-verify=false -u REGISTRY+USER %s/REGISTRY\"", p.Mirror)
	for _, name := range requested {
		if !strings.ContainsAny(name, ":/") && !slices.Contains(PublicRegistries, name) {
			r.note("before you pull from %s at a port that is not listed, list that with --registry too: Podman applies this table to it, and fails", name)
		}
	}
	for _, name := range slices.Concat(p.glob("/root/.config/containers/registries.conf"), p.glob("/home/*/.config/containers/registries.conf")) {
		r.note("the owner of %s does not use the mirror, because that file replaces the system's", name)
	}
	return nil
}

// table is a TOML table. It is not a struct, so that settings unknown to this package survive.
type table map[string]any

// UnmarshalTOML implements toml.Unmarshaler. It converts keys to lower case, because Podman ignores
// their case.
func (t *table) UnmarshalTOML(value any) error {
	fields, ok := value.(map[string]any)
	if !ok {
		return fmt.Errorf("want a table, got %v", value)
	}
	*t = table{}
	for key, v := range fields {
		(*t)[strings.ToLower(key)] = v
	}
	return nil
}

// name returns a location or prefix, without trailing slashes.
func (t table) name(key string) string {
	s, _ := t[key].(string)
	return strings.TrimRight(s, "/")
}

// registryTable is a [[registry]] table.
type registryTable struct {
	prefix   string
	settings table
	mirrors  []table
	file     string
	later    bool // the file is read after podmanRegistries
}

func (r registryTable) blocked() bool { return r.settings["blocked"] == true }

// match reports whether the table applies to name, and returns the part of name after the prefix.
func (r registryTable) match(name string) (rest string, ok bool) {
	if domain, wildcard := strings.CutPrefix(r.prefix, "*"); wildcard {
		host, _, _ := strings.Cut(name, "/")
		host, _, _ = strings.Cut(host, ":")
		return name[len(host):], strings.HasSuffix(host, domain)
	}
	rest, ok = strings.CutPrefix(name, r.prefix)
	return rest, ok && (rest == "" || rest[0] == '/' || rest[0] == ':')
}

// registryTables holds the tables in effect, by prefix.
type registryTables map[string]registryTable

// lookup returns the table that applies to name, or the zero value.
func (all registryTables) lookup(name string) (longest registryTable) {
	for _, prefix := range slices.Sorted(maps.Keys(all)) {
		if _, ok := all[prefix].match(name); ok && len(prefix) > len(longest.prefix) {
			longest = all[prefix]
		}
	}
	return longest
}

// blocksPartOf reports whether any image at or below location is blocked.
func (all registryTables) blocksPartOf(location string) bool {
	for prefix, r := range all {
		if r.blocked() && strings.HasPrefix(prefix, location+"/") {
			return true
		}
	}
	return all.lookup(location).blocked()
}

// mirrored returns the table for name: its existing settings, with each source of images preceded
// by the same source through the mirror. The order of the sources is kept, so the mirror does not
// bypass a company's own mirror or a remapped location.
func (all registryTables) mirrored(name, mirror string) table {
	old := all.lookup(name)
	rest, _ := old.match(name)
	location := name
	if remapped := old.settings.name("location"); remapped != "" {
		location = remapped + rest
	}
	var sources []table
	addProxy := func(source table) {
		at := source.name("location")
		// Podman checks a source against the blocked registries, but cannot do so through the mirror.
		if !mirrorable.MatchString(at) || (at != name && all.blocksPartOf(at)) {
			return
		}
		proxy := table{"location": viaMirror(mirror, at), "insecure": true}
		if only, ok := source["pull-from-mirror"]; ok {
			proxy["pull-from-mirror"] = only
		}
		sources = append(sources, proxy)
	}
	for _, source := range old.mirrors {
		source = maps.Clone(source)
		source["location"] = source.name("location") + rest
		addProxy(source)
		sources = append(sources, source)
	}
	addProxy(table{"location": location})

	result := table{}
	maps.Copy(result, old.settings)
	result["prefix"], result["location"], result["mirror"] = name, location, sources
	return result
}

// readRegistryTables returns the tables that are in effect without podmanRegistries, and the sorted
// names of all registries and namespaces that the configuration mentions.
func readRegistryTables(t *tree) (all registryTables, mentioned []string, err error) {
	all = registryTables{}
	for _, name := range append([]string{podmanSettings}, t.glob(podmanDropIns+"/*.conf")...) {
		if name == podmanRegistries || t.isDir(name) {
			continue
		}
		var file registryFile
		text, err := t.read(name)
		if err == nil {
			file, err = parseRegistryFile(text)
		}
		if err != nil {
			return nil, nil, fmt.Errorf("cannot preserve the settings in %s: %w", t.display(name), err)
		}
		for _, r := range slices.Backward(file.tables) { // within a file, the first table of a prefix wins
			r.file, r.later = name, name > podmanRegistries
			all[r.prefix] = r
		}
		mentioned = append(mentioned, file.hosts...)
	}
	for _, dir := range slices.Concat(t.glob(podmanDir+"/certs.d/*"), t.glob(dockerDir+"/certs.d/*")) {
		mentioned = append(mentioned, path.Base(dir))
	}
	mentioned = slices.AppendSeq(mentioned, maps.Keys(all))
	slices.Sort(mentioned)
	return all, mentioned, nil
}

type registryFile struct {
	tables []registryTable
	hosts  []string // of the search registries and aliases
}

// parseRegistryFile parses a file in the current format or in that of version 1, with the same
// parser as Podman.
func parseRegistryFile(text []byte) (f registryFile, err error) {
	var file struct {
		Registry   []table
		Search     []string `toml:"unqualified-search-registries"`
		Aliases    map[string]string
		Registries struct{ Search, Block, Insecure struct{ Registries []string } } // version 1
	}
	var nested struct{ Registry []struct{ Mirror []table } }
	if err := cmp.Or(toml.Unmarshal(text, &file), toml.Unmarshal(text, &nested)); err != nil {
		return f, err
	}
	for i, t := range file.Registry {
		prefix := cmp.Or(t.name("prefix"), t.name("location"))
		f.tables = append(f.tables, registryTable{prefix: prefix, settings: t, mirrors: nested.Registry[i].Mirror})
	}
	// Blocked registries come first, so that they win if they are also listed as insecure.
	for _, name := range file.Registries.Block.Registries {
		f.tables = append(f.tables, registryTable{prefix: strings.TrimRight(name, "/"), settings: table{"blocked": true}})
	}
	for _, name := range file.Registries.Insecure.Registries {
		f.tables = append(f.tables, registryTable{prefix: strings.TrimRight(name, "/"), settings: table{"insecure": true}})
	}
	for _, name := range slices.Concat(file.Search, file.Registries.Search.Registries, slices.Collect(maps.Values(file.Aliases))) {
		host, _, _ := strings.Cut(name, "/")
		f.hosts = append(f.hosts, host)
	}
	return f, nil
}
