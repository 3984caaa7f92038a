package config

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config/setting"
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// Prefix is the prefix of all environment variables that hold settings.
const Prefix = "TAPESTRY_"

// FileName is the name of the default config file in the state directory.
const FileName = "config.yaml"

// fileKey is the key of the flag and the environment variable that select the config file.
const fileKey = "config"

// Sources are the inputs of Load.
type Sources struct {
	Environ []string       // NAME=value pairs, as returned by os.Environ
	Home    string         // the user's home directory
	Flags   map[string]any // the flags that the user set, by setting key
}

// Load merges all sources over the defaults and validates the result.
func Load(src Sources) (Config, error) {
	return src.load(src.file(src.DefaultState()))
}

// load is Load with a given config file, which must exist if it is named.
func (src Sources) load(file string, named bool) (Config, error) {
	merged, err := src.defaults()
	if err != nil {
		return Config{}, err
	}
	inFile, fileErr := fromFile(file, named)
	variables := src.fromEnvironment()
	unknown, variablesErr := dropUnknown(variables)
	flags := maps.Clone(src.Flags)
	delete(flags, fileKey)
	var fileKeys, setKeys []string
	for _, layer := range []struct {
		where string
		set   map[string]any
		err   error
	}{
		{"config file " + file, inFile.values, fileErr},
		{"environment " + Prefix + "*", variables, variablesErr},
		{"flags", flags, nil},
	} {
		set, err := layer.set, layer.err
		if err == nil {
			set, err = src.typed(set)
		}
		if set["state"] == "" {
			err = errors.New("state: want a directory")
		}
		if err != nil {
			return Config{}, fmt.Errorf("%s: %w", layer.where, err)
		}
		maps.Copy(merged, set)
		setKeys = append(setKeys, slices.Sorted(maps.Keys(set))...)
		if strings.HasPrefix(layer.where, "config file") {
			fileKeys = slices.Sorted(maps.Keys(set))
			continue
		}
		fileKeys = slices.DeleteFunc(fileKeys, func(key string) bool { return set[key] != nil })
		if _, again := set["network"]; again {
			inFile.formerNetwork = ""
		}
	}
	c := Config{File: file, UnknownVariables: unknown, mappings: inFile.mappings, fileKeys: fileKeys, setKeys: setKeys}
	for key, value := range merged { // unordered: each key has its own field
		field := table.Value(&c, key)
		field.Set(reflect.ValueOf(value).Convert(field.Type()))
	}
	if merged["listen"] == nil {
		c.Listen = []string{defaultListen}
	}
	if c.Listen, err = c.expandListen(c.Listen); err != nil {
		return c, err
	}
	c.normalize()
	if inFile.formerNetwork != c.Network {
		c.FormerNetwork = inFile.formerNetwork
	}
	return c, c.validate()
}

// defaults returns the default settings, except for listen, which depends on other settings (see
// defaultListen).
func (src Sources) defaults() (map[string]any, error) {
	set := map[string]any{"state": src.DefaultState()}
	for _, s := range table {
		if s.Default != "" {
			set[s.Key] = s.Default
		}
	}
	set, err := src.typed(set)
	for _, s := range table {
		if err == nil && s.Type.Kind() == reflect.Slice && s.Key != "listen" {
			set[s.Key] = []string{}
		}
	}
	return set, err
}

// normalize gives the values that have several spellings their canonical one.
func (c *Config) normalize() {
	if strings.Trim(c.Zone, "/") == "" { // a template such as "$REGION/$RACK" whose parts are all empty
		c.Zone = ""
	}
	if mode, err := tapestry.ParseMode(c.Mode); err == nil {
		c.Mode = mode.String()
	}
	for _, address := range []*string{&c.Mirror, &c.HTTP, &c.Admin, &c.Health} {
		*address = addrs.LoopbackIfPort(*address)
	}
}

// typed converts a source's settings from strings or string lists to their field types.
func (src Sources) typed(set map[string]any) (map[string]any, error) {
	all := map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(set)) {
		if err := checkKey(key); err != nil {
			return nil, err
		}
		value, err := src.valueOf(key, table.Get(key).Type, set[key])
		if err != nil {
			return nil, fmt.Errorf("%s: %w", key, err)
		}
		if list, _ := value.([]string); key == "proxy_names" && len(list) == 0 { // It would allow all.
			return nil, errors.New("proxy_names is empty: want a name, or '[]' to allow no service")
		}
		all[key] = value
	}
	return all, nil
}

// valueOf converts one value to type t. The value is a string, a string list, or already of type t.
func (src Sources) valueOf(key string, t reflect.Type, value any) (any, error) {
	if key == RegistriesKey {
		return src.registries(value)
	}
	if key == storesKey {
		if reflect.TypeOf(value) != t {
			return nil, errors.New("can be set only in the config file")
		}
		return value, nil
	}
	list, isList := value.([]string)
	if t.Kind() == reflect.Slice {
		split, clean := func(text string) []string { return strings.Split(text, ",") }, input.Clean
		if addressKeys[key] != "" || key == "proxy_names" {
			split, clean = splitEntries, cleanEntry
		}
		if !isList {
			list = split(fmt.Sprint(value))
		}
		cleaned := []string{}
		for _, text := range list {
			if text = clean(text); text != "" {
				cleaned = append(cleaned, text)
			}
		}
		return cleaned, nil
	}
	if isList {
		return nil, errors.New("want one value, not a list")
	}
	text := fmt.Sprint(value)
	switch {
	case t == reflect.TypeFor[time.Duration]():
		return input.Duration(text)
	case t.Kind() == reflect.Int, t.Kind() == reflect.Int64:
		parse := input.Integer
		if table.Get(key).Is(setting.Size) {
			parse = input.Size
		}
		digits, err := parse(text)
		if err != nil {
			return nil, err
		}
		return input.Signed(digits, t.Bits())
	case t.Kind() == reflect.Float64:
		return input.Float(text)
	case t.Kind() == reflect.Bool:
		return input.Bool(text)
	case isPathKey(key):
		return src.path(text), nil
	}
	return text, nil
}

// Keys lists the names of all settings.
func Keys() []string { return table.With() }

// checkKey returns an error unless key is the name of a setting.
func checkKey(key string) error {
	if key == privateOriginKey {
		return fmt.Errorf("%s: %w", key, ErrPrivateOrigin)
	}
	if known := Keys(); !slices.Contains(known, key) {
		return fmt.Errorf("unknown key %q (known: %s)", key, strings.Join(known, ", "))
	}
	return nil
}

// file returns the path of the config file. named reports whether the user specified the path, in
// which case the file must exist.
func (src Sources) file(state string) (path string, named bool) {
	if f, ok := src.Flags[fileKey].(string); ok {
		return src.path(f), true
	}
	if f := src.variable(fileKey); f != "" {
		return src.path(f), true
	}
	if s := src.variable("state"); s != "" {
		state = s
	}
	if s, ok := src.Flags["state"].(string); ok {
		state = s
	}
	if state == "" {
		return "", false
	}
	return filepath.Join(src.path(state), FileName), false
}

// variable returns the value of the environment variable for a setting.
func (src Sources) variable(key string) string {
	return input.Unquote(lookup(src.Environ, variableName(key)))
}

// fileSettings is the content of the config file.
type fileSettings struct {
	values        map[string]any
	mappings      serviceMappings
	formerNetwork string // see Config.FormerNetwork
}

// fromFile reads the config file.
func fromFile(path string, named bool) (fileSettings, error) {
	s := fileSettings{values: map[string]any{}, mappings: serviceMappings{}}
	text, err := input.ReadBytes(path, MaxFile)
	if os.IsNotExist(err) && !named {
		return s, nil
	}
	if err != nil {
		return s, err
	}
	entries, err := readEntries(path, bytes.NewReader(text), checkKey)
	for _, e := range entries {
		if err := s.add(path, e); err != nil {
			return s, err
		}
	}
	return s, err
}

func (s *fileSettings) add(path string, e Entry) (err error) {
	if e.Key == "proxy_names" && input.Clean(strings.ReplaceAll(strings.Join(e.Values, ""), ",", "")) == "" {
		e.Values = []string{tunnel.EmptyList}
	}
	switch {
	case e.Key == storesKey:
		s.values[e.Key], err = readStores(path, e.mapping)
	case e.mapping != nil:
		s.values[e.Key], err = readRegistries(path, e.mapping)
	case isPathKey(e.Key) || table.Get(e.Key).Is(setting.Beside):
		for i, v := range e.Values {
			e.Values[i] = besideFile(path, v)
		}
	case addressKeys[e.Key] != "":
		s.mappings.add(path, e)
	case e.Key == "network":
		s.formerNetwork = e.Former
	}
	if e.List {
		s.values[e.Key] = e.Values
	} else if len(e.Values) > 0 {
		s.values[e.Key] = e.Values[0]
	}
	return err
}

// fromEnvironment reads the TAPESTRY_* variables. It strips quotes from the values, because
// Docker's --env-file passes them on literally.
func (src Sources) fromEnvironment() map[string]any {
	set := map[string]any{}
	for _, e := range src.Environ {
		name, value, _ := strings.Cut(e, "=")
		key, ok := strings.CutPrefix(name, Prefix)
		key, value = strings.ToLower(key), input.Unquote(value)
		if ok && key != fileKey && value != "" && !isServiceLink(key, value) {
			set[key] = value
		}
	}
	return set
}

// serviceLinks matches the variables that Kubernetes injects into all containers of a namespace
// that has a service named tapestry.
var serviceLinks = regexp.MustCompile(`^(service_host|service_port(_\w+)?|port_\d+_(tcp|udp|sctp)(_(proto|port|addr))?)$`)

// isServiceLink reports whether Kubernetes injected the variable. TAPESTRY_PORT counts only if it
// holds a URL; TAPESTRY_PORT=4160 is a user error and must be reported.
func isServiceLink(key, value string) bool {
	return serviceLinks.MatchString(key) || (key == "port" && strings.Contains(value, "://"))
}

// lookup returns the value of a variable in environ. The last assignment wins.
func lookup(environ []string, name string) string {
	for _, e := range slices.Backward(environ) {
		if value, ok := strings.CutPrefix(e, name+"="); ok {
			return value
		}
	}
	return ""
}
