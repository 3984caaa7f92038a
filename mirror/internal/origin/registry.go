package origin

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strings"
)

// Registry holds the settings for one registry, hub or file server.
type Registry struct {
	// CA is the path of a PEM file with certificates to trust in addition to the system's.
	CA string
	// Cert and Key are the paths of a PEM client certificate and its key. Without Key, the key is
	// read from Cert.
	Cert, Key string
	// PlainHTTP connects to a registry without TLS.
	PlainHTTP bool
	// InsecureSkipVerify accepts any server certificate.
	InsecureSkipVerify bool
	// Upstream is the URL of a registry to pull from in place of this one. Its path, such as
	// /dockerhub for a Harbor proxy cache, is prepended to repository names.
	Upstream string
}

// registry is a validated Registry.
type registry struct {
	Registry
	upstream *url.URL // its Path is empty or ends in a slash, and does not start with one
}

var hostForm = regexp.MustCompile(`^([A-Za-z0-9_.-]+|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?$`)

// MaxHost is the length of the longest DNS name with a port.
const MaxHost = 253 + len(".:65535")

// ParseHost returns the canonical form of a registry's name.
func ParseHost(name string) (string, error) {
	if len(name) > MaxHost || !hostForm.MatchString(name) || strings.HasPrefix(name, ".") {
		return "", fmt.Errorf("%.300q: want a host name with an optional port, such as registry.example.org:5000", name)
	}
	name = strings.ToLower(name)
	if name == "index.docker.io" || name == "registry-1.docker.io" {
		return "docker.io", nil
	}
	return name, nil
}

func parseRegistry(r Registry) (registry, error) {
	if r.Key != "" && r.Cert == "" {
		return registry{}, errors.New("a key needs a certificate")
	}
	if r.Upstream == "" {
		return registry{Registry: r}, nil
	}
	u, err := url.Parse(r.Upstream)
	if err != nil || !isUpstreamURL(u) {
		return registry{}, errors.New("upstream: want a URL without a password, such as https://harbor.example.org/dockerhub")
	}
	// containerd's hosts.toml spells the same upstream with /v2 before the project.
	u.Path = strings.TrimPrefix(strings.TrimLeft(strings.TrimRight(u.Path, "/")+"/", "/"), "v2/")
	return registry{r, u}, nil
}

// isUpstreamURL reports whether u is an HTTP or HTTPS URL with a host, and no password or query.
func isUpstreamURL(u *url.URL) bool {
	isHTTP := u.Scheme == "https" || u.Scheme == "http"
	return isHTTP && u.Host != "" && u.User == nil && u.RawQuery == ""
}

// Repository is a repository of a registry.
type Repository struct{ Host, Name string }

// URL returns the canonical URL of a path in the repository, such as "manifests/latest". It does
// not depend on a Client's settings, so all machines agree on it.
func (r Repository) URL(path string) string {
	u := url.URL{Scheme: "https", Host: r.Host, Path: "/v2/" + r.Name + "/" + path}
	if r.Host == "docker.io" {
		u.Host = "registry-1.docker.io"
	}
	if IsLoopback(r.Host) {
		u.Scheme = "http"
	}
	return u.String()
}

// route applies the settings of repo's registry to u, a canonical URL in it. It returns the
// repository's name at the server that u then refers to.
func (c *Client) route(repo Repository, u *url.URL) string {
	r := c.registries[repo.Host]
	switch {
	case r.upstream != nil:
		u.Scheme, u.Host = r.upstream.Scheme, r.upstream.Host
		u.Path, u.RawPath = "/v2/"+r.upstream.Path+strings.TrimPrefix(u.Path, "/v2/"), ""
		return r.upstream.Path + repo.Name
	case r.PlainHTTP:
		u.Scheme = "http"
	case r.CA != "" || r.Cert != "" || r.InsecureSkipVerify:
		u.Scheme = "https"
	}
	return repo.Name
}

// IsLoopback reports whether a host, with an optional port, names this machine's loopback
// interface.
func IsLoopback(host string) bool {
	name := strings.Trim(host, "[]")
	if h, _, err := net.SplitHostPort(host); err == nil {
		name = h
	}
	name = strings.TrimSuffix(strings.ToLower(name), ".")
	return name == "localhost" || strings.HasSuffix(name, ".localhost") || net.ParseIP(name).IsLoopback()
}
