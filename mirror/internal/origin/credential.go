package origin

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"

	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/credentials"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// Credential is what a client presents to an origin. The zero value is anonymous.
type Credential struct {
	// Authorization is the value of an Authorization header. A registry that uses tokens gets a
	// Basic value at its token service. Any other value is forwarded as it is.
	Authorization string `json:"authorization,omitempty"`
	// RefreshToken is a registry's OAuth 2 identity token.
	RefreshToken string `json:"refresh_token,omitempty"`
}

// Password returns the credential for a user name and password, which is anonymous if both are
// empty.
func Password(user, password string) Credential {
	if user == "" && password == "" {
		return Credential{}
	}
	return Credential{Authorization: "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))}
}

// Anonymous reports whether c is the zero value.
func (c Credential) Anonymous() bool { return c == Credential{} }

// A Fingerprint stands for a credential in the keys of caches, because clients choose the size of
// their credentials.
type Fingerprint [2][sha256.Size]byte

// Fingerprint returns the fingerprint of c.
func (c Credential) Fingerprint() Fingerprint {
	return Fingerprint{sha256.Sum256([]byte(c.Authorization)), sha256.Sum256([]byte(c.RefreshToken))}
}

// Opaque reports whether c goes to a registry as it is, rather than to its token service.
func (c Credential) Opaque() bool {
	_, ok := c.exchangeable()
	return !ok
}

// exchangeable returns c in the form that a token service accepts, and false if c is opaque.
func (c Credential) exchangeable() (auth.Credential, bool) {
	if c.Authorization == "" {
		return auth.Credential{RefreshToken: c.RefreshToken}, true
	}
	scheme, encoded, _ := strings.Cut(c.Authorization, " ")
	decoded, err := base64.StdEncoding.DecodeString(encoded)
	user, password, ok := strings.Cut(string(decoded), ":")
	return auth.Credential{Username: user, Password: password}, strings.EqualFold(scheme, "Basic") && err == nil && ok
}

// Candidates returns the credentials with which a request for host may be sent: none, the client's,
// and the mirror's own. repository is empty unless host is a registry. A client's credential is for
// the registry that it named, so an upstream on another host does not get it.
func (c *Client) Candidates(host, repository string, client Credential) []Credential {
	all := []Credential{{}}
	target := host
	if r, ok := c.registries[host]; ok && r.upstream != nil {
		target, repository = r.upstream.Host, r.upstream.Path+repository
	}
	if !client.Anonymous() && target == host {
		all = append(all, client)
	}
	own, err := c.ownCredential(target, repository)
	if err != nil {
		c.warnings.Warnw("cannot read the mirror's credentials", "host", target, "error", err)
	}
	if !own.Anonymous() && own != all[len(all)-1] {
		all = append(all, own)
	}
	return all
}

// ownCredential returns the best entry in the credentials file. It reads the file every time,
// because such files are replaced when their tokens expire.
func (c *Client) ownCredential(host, repository string) (Credential, error) {
	if c.cfg.CredentialsFile == "" {
		return Credential{}, nil
	}
	text, err := input.ReadFile(c.cfg.CredentialsFile)
	if err != nil {
		return Credential{}, err
	}
	var file dockerConfig
	if err := json.NewDecoder(bytes.NewReader(text)).Decode(&file); err != nil && err != io.EOF {
		return Credential{}, fmt.Errorf("%s: want a Docker config.json, without comments or trailing commas: %w", c.cfg.CredentialsFile, err)
	}
	found, helper, err := file.get(host, repository)
	switch {
	case err != nil:
		// The library's error may quote the entry, which is a secret.
		return Credential{}, fmt.Errorf("%s: the entry for %s is malformed", c.cfg.CredentialsFile, host)
	case helper != "":
		c.warnings.Warnw("the mirror runs no credential helper, so it lacks this login: write it into the file with podman login --authfile, "+
			"or with docker login after removing credsStore and credHelpers", "host", host, "file", c.cfg.CredentialsFile, "helper", helper)
	case found.AccessToken != "":
		return Credential{Authorization: "Bearer " + found.AccessToken}, nil
	case found.RefreshToken != "":
		return Credential{RefreshToken: found.RefreshToken}, nil
	}
	return Password(found.Username, found.Password), nil
}

// dockerConfig is a Docker config.json. credentials.FileStore rejects one with a byte-order mark.
type dockerConfig struct {
	Auths   map[string]json.RawMessage `json:"auths"`
	Store   string                     `json:"credsStore"`
	Helpers map[string]string          `json:"credHelpers"`
}

// registryKey matches a key of a config.json, and has groups for its host and its namespace.
var registryKey = regexp.MustCompile(`^(?:https?://)?(.*?)(?::443)?(?:/(.*?))?/?$`)

// rank returns how well a key fits a repository, or 0 if it is for another host. As with Podman,
// the longest namespace is best. As with Docker, any path is better than nothing.
func rank(key, host, repository string) int {
	named, wanted := registryKey.FindStringSubmatch(strings.ToLower(key)), registryKey.FindStringSubmatch(strings.ToLower(host))
	hub := map[string]bool{"docker.io": true, "index.docker.io": true, "registry-1.docker.io": true}
	switch {
	case named == nil || wanted == nil || (named[1] != wanted[1] && !(hub[named[1]] && hub[wanted[1]])):
		return 0
	case named[2] != "" && strings.HasPrefix(repository+"/", named[2]+"/"):
		return 4 + len(named[2])
	case key == credentials.ServerAddressFromRegistry(host):
		return 3
	case named[2] == "" || strings.Contains(key, "://"):
		return 2
	}
	return 1
}

// get returns the best entry that is not empty, or else the credential helper that has the login.
// It decodes no other entries, so that a malformed one does not affect them.
func (c dockerConfig) get(host, repository string) (found auth.Credential, helper string, err error) {
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(c.Auths)), func(key string) bool { return rank(key, host, repository) == 0 })
	slices.SortStableFunc(keys, func(a, b string) int { return rank(b, host, repository) - rank(a, host, repository) })
	for _, key := range keys {
		store, err := credentials.NewMemoryStoreFromDockerConfig(fmt.Appendf(nil, `{"auths":{"host":%s}}`, c.Auths[key]))
		if err == nil {
			found, err = store.Get(context.Background(), "host")
		}
		if err != nil || found != auth.EmptyCredential {
			return found, "", err
		}
		helper = c.Store // docker login leaves an empty entry.
	}
	return found, cmp.Or(c.Helpers[credentials.ServerAddressFromRegistry(host)], c.Helpers[host], helper), nil
}
