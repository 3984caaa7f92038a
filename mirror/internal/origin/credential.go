package origin

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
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
// and the mirror's own. A client's credential is for the registry that it named, so an upstream on
// another host does not get it.
func (c *Client) Candidates(host string, client Credential) []Credential {
	all := []Credential{{}}
	target := host
	if r, ok := c.registries[host]; ok && r.upstream != nil {
		target = r.upstream.Host
	}
	if !client.Anonymous() && target == host {
		all = append(all, client)
	}
	own, err := c.ownCredential(target)
	if err != nil {
		c.warnings.Warnw("cannot read the mirror's credentials", "host", target, "error", err)
	}
	if !own.Anonymous() && own != all[len(all)-1] {
		all = append(all, own)
	}
	return all
}

// ownCredential returns the entry for host in the credentials file. It reads the file every time,
// because such files are replaced when their tokens expire.
func (c *Client) ownCredential(host string) (Credential, error) {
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
	found, err := file.get(credentials.ServerAddressFromRegistry(host))
	if err == nil && found == auth.EmptyCredential {
		found, err = file.get(host) // Podman's name for Docker Hub
	}
	switch {
	case err != nil:
		// The library's error may quote the entry, which is a secret.
		return Credential{}, fmt.Errorf("%s: the entry for %s is malformed", c.cfg.CredentialsFile, host)
	case found.AccessToken != "":
		return Credential{Authorization: "Bearer " + found.AccessToken}, nil
	case found.RefreshToken != "":
		return Credential{RefreshToken: found.RefreshToken}, nil
	}
	return Password(found.Username, found.Password), nil
}

// dockerConfig is a Docker config.json. credentials.FileStore rejects one with a byte-order mark.
type dockerConfig struct {
	Auths map[string]json.RawMessage `json:"auths"`
}

// get decodes only the entry for address, so that a malformed one does not affect the others.
func (c dockerConfig) get(address string) (auth.Credential, error) {
	entry := c.Auths[address]
	for _, key := range slices.Sorted(maps.Keys(c.Auths)) { // Older files have URLs as keys.
		host, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(key, "http://"), "https://"), "/")
		if entry == nil && host == address {
			entry = c.Auths[key]
		}
	}
	if entry == nil {
		return auth.EmptyCredential, nil
	}
	store, err := credentials.NewMemoryStoreFromDockerConfig(fmt.Appendf(nil, `{"auths":{"host":%s}}`, entry))
	if err != nil {
		return auth.EmptyCredential, err
	}
	return store.Get(context.Background(), "host")
}
