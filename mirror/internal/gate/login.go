package gate

import (
	"net/http"
	"net/url"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// CredentialFor returns what the origin at target gets of a client's credential, and whether that
// names an origin, as in HOST+USER:PASSWORD. The named origin always gets it, and no other does.
func (g *Gate) CredentialFor(target *url.URL, c origin.Credential) (_ origin.Credential, named bool) {
	host, rest := c.CutHost()
	if host == "" {
		return c, false
	}
	own, _ := origin.ParseHost(origin.NormalHost(target)) // An invalid host is nobody's.
	switch {
	case origin.NormalHost(&url.URL{Scheme: target.Scheme, Host: host}) == own:
		return rest, true
	case g.isOrigin(host):
		return origin.Credential{}, true
	}
	return c, false
}

// FilterAuthorization applies CredentialFor to the header of a request.
func (g *Gate) FilterAuthorization(target *url.URL, header http.Header) (c origin.Credential, named bool) {
	c, named = g.CredentialFor(target, origin.Credential{Authorization: header.Get("Authorization")})
	header.Del("Authorization")
	if !c.Anonymous() {
		header.Set("Authorization", c.Authorization)
	}
	return c, named
}

// isOrigin reports whether the text before a plus sign is a listed origin, and not part of a user
// name such as team+robot. A wildcard stands only for names with a dot or a port.
func (g *Gate) isOrigin(name string) bool {
	if !strings.ContainsAny(name, ".:") {
		return g.listsByName(&url.URL{Scheme: "https", Host: name})
	}
	return g.Lists(name) || g.ListsURL(&url.URL{Scheme: "https", Host: name}) || g.ListsURL(&url.URL{Scheme: "http", Host: name})
}
