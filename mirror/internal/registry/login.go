package registry

import (
	"net/http"
	"net/url"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// login sets the client's credential for the repository at path. It fails for a login that may be
// for another registry.
//
// A client that names the registry in the path has logged in to the mirror, and may send that login
// for any registry. The other clients have chosen the login for the registry that they pull from.
func (p *pull) login(path string) (ok bool) {
	host := p.access.Host
	p.access.Client, p.ownToken = credential(p.r)
	c := p.access.Client
	if c.Anonymous() || (c.Opaque() && !c.IsPassword()) { // A registry's token has been issued for this pull.
		return true
	}
	var named bool
	p.access.Client, named = p.gate.CredentialFor(&url.URL{Scheme: "https", Host: host}, c)
	if named || path == p.access.Repository.Name {
		return true
	}
	if isDocker(p.r) && host != "docker.io" { // Its login is for Docker Hub, whatever the image's name says.
		p.access.Client = origin.Credential{}
	}
	return isDocker(p.r)
}

// isUnnamedLogin reports whether a request for /v2/ tests a login that pulls would refuse.
func isUnnamedLogin(r *http.Request) bool {
	c, ownToken := credential(r)
	host, _ := c.CutHost()
	return ownToken && !c.Anonymous() && host == "" && !isDocker(r)
}

var refusals = origin.NewLimitedLog()

// refuseLogin returns the response to an unnamed login. It also logs its advice, because a runtime
// silently turns to the registry.
func refuseLogin() *origin.Error {
	const text = "the password names no registry: log in to the mirror as REGISTRY+USER, or REGISTRY__PORT+USER"
	refusals.Warnw(text)
	return &origin.Error{Status: http.StatusBadRequest, Header: http.Header{"Content-Type": {"application/json"}}, Text: errorBody("DENIED", text)}
}
