package config

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/tapestry-dolr/tapestry/internal/base/httpcheck"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// RegistriesKey is the key of a setting that has no flag and no environment variable.
const RegistriesKey = "mirror_registries"

const privateOriginKey = "mirror_private_origin"

// ErrPrivateOrigin is the error for that former setting, whose users must change their clients.
var ErrPrivateOrigin = errors.New("this setting no longer exists: remove it, and let each client name the origin in its login, as in HOST+USER:PASSWORD")

// hostAndPort matches a host name or IP address with an optional port.
var hostAndPort = regexp.MustCompile(`^([\w-][\w.-]*|\[[0-9A-Fa-f:.]+\])(:\d{1,5})?$`)

// validateMirror checks the form of the mirror* settings. The daemon checks the files that they
// name, because other commands may lack the permission to read them.
func (c Config) validateMirror() error {
	var errs problems
	errs.checkAddress("mirror", c.Mirror, "127.0.0.1:5050")
	if !isHTTPURL(c.MirrorHub) {
		errs.addf("mirror_hub: %q: want an address such as %s", c.MirrorHub, mirror.DefaultHub)
	}
	if c.MirrorMaxBytes <= 0 {
		errs.addf("mirror_max_bytes: %d: want a number of bytes", c.MirrorMaxBytes)
	}
	if _, err := c.MirrorFloor(); err != nil {
		errs = append(errs, err)
	}
	if c.MirrorRemember < time.Second {
		errs.addf("mirror_remember: %v: want a duration of at least 1s, such as 72h", c.MirrorRemember)
	}
	errs.addFor("mirror_origin", httpcheck.Hosts(c.MirrorOrigin).CheckWithPorts())
	errs.addFor("mirror_outage_trust", httpcheck.Hosts(c.MirrorOutageTrust).CheckWithPorts())
	errs.addFor("mirror_hosts", httpcheck.Hosts(c.MirrorHosts).Check())
	return errors.Join(errs...)
}

// MirrorIsExposed reports whether the mirror listens beyond the loopback interface.
func (c Config) MirrorIsExposed() bool {
	host, _, err := net.SplitHostPort(c.Mirror)
	return err == nil && !isLoopback(host)
}

// addFor adds the error of a setting, if there is one.
func (p *problems) addFor(key string, err error) {
	if err != nil {
		p.addf("%s: %v", key, err)
	}
}

func isHTTPURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Host != "" && (u.Scheme == "https" || u.Scheme == "http")
}

// registries returns the value of RegistriesKey, with the home directory expanded in its paths.
func (src Sources) registries(value any) (map[string]mirror.Registry, error) {
	all, ok := value.(map[string]mirror.Registry)
	if !ok {
		return nil, errors.New("can be set only in the config file")
	}
	for host, r := range all {
		r.CA, r.Cert, r.Key = src.path(r.CA), src.path(r.Cert), src.path(r.Key)
		all[host] = r
	}
	return all, nil
}

// readRegistries parses the value of RegistriesKey in a config file.
func readRegistries(file string, mapping *yaml.Node) (map[string]mirror.Registry, error) {
	if isOmitted(mapping) {
		return nil, nil
	}
	if mapping.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("%s:%d: %s: want settings by host, such as registry.example.org: {ca: ca.pem}", file, mapping.Line, RegistriesKey)
	}
	all := map[string]mirror.Registry{}
	for pair := range slices.Chunk(mapping.Content, 2) {
		host := strings.ToLower(pair[0].Value)
		r, err := readRegistry(filepath.Dir(file), pair[1])
		if _, duplicate := all[host]; duplicate {
			err = errors.New("duplicate host")
		}
		if !hostAndPort.MatchString(host) {
			err = errors.New("want a host with an optional port, without a scheme, path or wildcard")
		}
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %s: %s: %w", file, pair[0].Line, RegistriesKey, host, err)
		}
		all[host] = r
	}
	return all, nil
}

// readRegistry parses the settings of one registry. Paths are relative to dir.
func readRegistry(dir string, mapping *yaml.Node) (r mirror.Registry, err error) {
	err = readFields(mapping, "ca: ca.pem", func(key, value string) error { return setRegistryKey(&r, dir, key, value) })
	switch {
	case err != nil:
		return r, err
	case r.Key != "" && r.Cert == "":
		return r, errors.New("key: requires cert")
	case r.PlainHTTP && (r.CA != "" || r.Cert != "" || r.InsecureSkipVerify):
		return r, errors.New("plain_http: cannot be combined with ca, cert or insecure_skip_verify")
	case r.PlainHTTP && strings.HasPrefix(r.Upstream, "https:"):
		return r, errors.New("plain_http: contradicts the scheme of upstream")
	}
	return r, nil
}

func setRegistryKey(r *mirror.Registry, dir, key, value string) (err error) {
	switch key {
	case "ca":
		r.CA = relativeTo(dir, value)
	case "cert":
		r.Cert = relativeTo(dir, value)
	case "key":
		r.Key = relativeTo(dir, value)
	case "plain_http":
		r.PlainHTTP, err = input.Bool(value)
	case "insecure_skip_verify":
		r.InsecureSkipVerify, err = input.Bool(value)
	case "upstream":
		r.Upstream = value
		if value != "" && (!isHTTPURL(value) || strings.ContainsAny(value, "@?#")) {
			err = errors.New("want a URL without a password or query, such as https://harbor.example.org/dockerhub")
		}
	default:
		err = errors.New("unknown key (known: ca, cert, key, plain_http, insecure_skip_verify, upstream)")
	}
	return err
}

// relativeTo resolves a path against dir, unless it is empty, absolute or in the home directory.
func relativeTo(dir, file string) string {
	if file == "" || !localpath.IsRelative(file) || strings.HasPrefix(filepath.ToSlash(file), "~/") {
		return file
	}
	return filepath.Join(dir, file)
}
