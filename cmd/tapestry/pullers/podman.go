package pullers

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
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
	podmanSettings   = "etc/containers/registries.conf"
	podmanDropIns    = "etc/containers/registries.conf.d"
	podmanRegistries = podmanDropIns + "/50-tapestry-mirror.conf"
)

// mirrorable matches the locations that can follow the mirror's address in an image name. A port, a
// wildcard or a capital letter there makes the name invalid, and with it every pull that matches.
var mirrorable = regexp.MustCompile(`^(localhost|[a-z0-9-]+(\.[a-z0-9-]+)+)(/[a-z0-9._-]+)*$`)

// ErrRegistryName reports a registry name that Podman cannot pull through the mirror.
var ErrRegistryName = errors.New("want a lower-case host name without a scheme, port or wildcard, such as quay.io")

// changePodman makes Podman, skopeo and Buildah pull through the mirror, with one table for each
// registry.
func changePodman(where, mirror string, registries []string) (string, error) {
	existing, err := readRegistryTables(where)
	if err != nil {
		return "", err
	}
	path := filepath.Join(where, podmanRegistries)
	var text strings.Builder
	text.WriteString("# It repeats settings from other files, and overrides them. After changing those, install again.\n")
	insecureAt := map[string]bool{} // the insecure setting of the tables written so far, by location
	for _, name := range registries {
		if !mirrorable.MatchString(name) {
			return "", fmt.Errorf("registry %q: %w", name, ErrRegistryName)
		}
		old, mirrored := existing.lookup(name), existing.mirrored(name, mirror)
		location, insecure := mirrored.name("location"), mirrored["insecure"] == true
		other, shared := insecureAt[location]
		switch {
		case old.blocked():
			fmt.Fprintf(&text, "\n# %s is not mirrored: %q blocks it.\n", name, old.file)
		case old.prefix == name && old.later:
			fmt.Fprintf(&text, "\n# %s is not mirrored: %q overrides this file.\n", name, old.file)
		case shared && other != insecure: // Podman would reject the file, and with it every pull
			fmt.Fprintf(&text, "\n# %s is not mirrored: a table above has its location %q with another value of insecure.\n", name, location)
		default:
			insecureAt[location] = insecure
			encoder := toml.NewEncoder(&text)
			encoder.Indent = ""
			text.WriteString("\n")
			if err := encoder.Encode(table{"registry": []table{mirrored}}); err != nil {
				return "", fmt.Errorf("%s: %w", old.file, err)
			}
		}
	}
	return path, write(path, text.String())
}

func backPodman(where, _ string) (string, error) {
	return remove(where, podmanRegistries)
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
	file     string // relative to the root of the file system
	later    bool   // the file is read after podmanRegistries
}

func (r registryTable) blocked() bool { return r.settings["blocked"] == true }

// match reports whether the table applies to name, and returns the part of name after the prefix.
func (r registryTable) match(name string) (rest string, ok bool) {
	if domain, wildcard := strings.CutPrefix(r.prefix, "*"); wildcard {
		host, _, _ := strings.Cut(name, "/")
		return name[len(host):], strings.HasSuffix(host, domain)
	}
	rest, ok = strings.CutPrefix(name, r.prefix)
	return rest, ok && (rest == "" || rest[0] == '/')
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
		if !mirrorable.MatchString(at) || at != name && all.blocksPartOf(at) {
			return
		}
		proxy := table{"location": mirror + "/" + at, "insecure": true}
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

// readRegistryTables returns the tables that are in effect without podmanRegistries.
func readRegistryTables(where string) (registryTables, error) {
	entries, err := os.ReadDir(filepath.Join(where, podmanDropIns))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	files := []string{podmanSettings}
	for _, e := range entries {
		if file := podmanDropIns + "/" + e.Name(); !e.IsDir() && strings.HasSuffix(file, ".conf") && file != podmanRegistries {
			files = append(files, file)
		}
	}
	all := registryTables{}
	for _, file := range files {
		path := filepath.Join(where, file)
		tables, err := readRegistryFile(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("cannot preserve the settings in %s: %w", path, err)
		}
		for _, r := range slices.Backward(tables) { // within a file, the first table of a prefix wins
			r.file, r.later = "/"+file, file > podmanRegistries
			all[r.prefix] = r
		}
	}
	return all, nil
}

// readRegistryFile reads one file, in the current format or in that of version 1.
func readRegistryFile(path string) ([]registryTable, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var file struct {
		Registry   []table
		Registries struct{ Block, Insecure struct{ Registries []string } } // version 1
	}
	var nested struct{ Registry []struct{ Mirror []table } }
	if err := cmp.Or(toml.Unmarshal(text, &file), toml.Unmarshal(text, &nested)); err != nil {
		return nil, err
	}
	var tables []registryTable
	for i, t := range file.Registry {
		prefix := cmp.Or(t.name("prefix"), t.name("location"))
		tables = append(tables, registryTable{prefix: prefix, settings: t, mirrors: nested.Registry[i].Mirror})
	}
	// Blocked registries come first, so that they win if they are also listed as insecure.
	for _, name := range file.Registries.Block.Registries {
		tables = append(tables, registryTable{prefix: strings.TrimRight(name, "/"), settings: table{"blocked": true}})
	}
	for _, name := range file.Registries.Insecure.Registries {
		tables = append(tables, registryTable{prefix: strings.TrimRight(name, "/"), settings: table{"insecure": true}})
	}
	return tables, nil
}
