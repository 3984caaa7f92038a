package config

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
)

// SalvageAccess is for a running daemon, after Load has failed. It returns the settings allow_file,
// revoked_file, expose, connect and proxy_names as far as they can be read, so that a typo
// elsewhere delays no revocation. It replaces those of partial, the result of Load.
func SalvageAccess(src Sources, partial Config) Config {
	file, _ := src.file(src.DefaultState())
	text, _ := readRegular(file) // Load has reported the errors.
	path := func(key string) string {
		if flag, isSet := src.Flags[key].(string); isSet {
			return src.path(flag)
		}
		return src.path(cmp.Or(src.variable(key), besideFile(file, findValue(text, key))))
	}
	inFile := fileSettings{values: map[string]any{}, mappings: serviceMappings{}}
	variables := src.fromEnvironment()
	list := func(key string) []string {
		if e, found := findEntry(text, key); found {
			_ = inFile.add(file, e)
		}
		for _, set := range []map[string]any{src.Flags, variables, inFile.values} {
			if value, isSet := set[key]; isSet {
				typed, _ := src.typed(map[string]any{key: value})
				values, _ := typed[key].([]string)
				return values
			}
		}
		return nil
	}
	partial.AllowFile, partial.RevokedFile = path("allow_file"), path("revoked_file")
	partial.Expose, partial.Connect, partial.ProxyNames = list("expose"), list("connect"), list("proxy_names")
	partial.mappings = inFile.mappings
	return partial
}

var topLevelKey = regexp.MustCompile(`^(\w[\w-]*) *:`)

// findEntry returns a top-level entry of YAML whose other entries may be malformed.
func findEntry(text, key string) (_ Entry, found bool) {
	var block strings.Builder
	inside := false
	for line := range strings.Lines(text) {
		if m := topLevelKey.FindStringSubmatch(line); m != nil {
			inside = strings.EqualFold(strings.ReplaceAll(m[1], "-", "_"), key)
		}
		if inside {
			block.WriteString(line)
		}
	}
	for _, candidate := range []string{text, block.String()} {
		entries, _ := readEntries("", strings.NewReader(candidate), checkKey)
		if i := slices.IndexFunc(entries, func(e Entry) bool { return e.Key == key }); i >= 0 {
			return entries[i], true
		}
	}
	return Entry{}, false
}

// SalvageForwarding is like Forwarding, for tunnel.Forwarder.Narrow. It omits the services that
// have an invalid entry, and proxy_names if that has one, because a typo must exclude nobody.
func (c Config) SalvageForwarding() (s tunnel.Settings) {
	s.Expose = validServices(c.Expose, c.mappings.exposeSpec, func(s tunnel.ExposeSpec) string { return s.Name })
	s.Connect = validServices(c.Connect, c.mappings.connectSpec, func(s tunnel.ConnectSpec) string { return s.Name })
	if proxy, err := tunnel.ParseProxy("0", c.ProxyNames); err == nil { // Narrow ignores the port.
		s.Proxy = proxy
	}
	return s
}

func validServices[S tunnel.ExposeSpec | tunnel.ConnectSpec](entries []string, parse func(string) (S, error), nameOf func(S) string) (specs []S) {
	invalid := map[string]bool{}
	for _, text := range entries {
		if spec, err := parse(text); err == nil {
			specs = append(specs, spec)
		} else {
			name, _, _ := strings.Cut(text, "=")
			invalid[strings.ToLower(name)] = true
		}
	}
	return slices.DeleteFunc(specs, func(s S) bool { return invalid[strings.ToLower(nameOf(s))] })
}
