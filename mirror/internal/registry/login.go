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
	c, ownToken := credential(p.r)
	p.access.Client, p.ownToken = c, ownToken
	if c.Anonymous() || (c.Opaque() && !c.IsPassword()) { // A registry's token has been issued for this pull.
		return true
	}
	var named bool
	p.access.Client, named = p.gate.CredentialFor(&url.URL{Scheme: "https", Host: p.access.Host}, c)
	if named || p.r.URL.Query().Get("ns") != "" {
		return true
	}
	other, _ := c.CutHost()
	isForDockerHub := isDocker(p.r) || path == p.access.Repository.Name // whatever the image's name says
	if isRegistryName(other) || (isForDockerHub && p.access.Host != "docker.io") {
		p.access.Client = origin.Credential{}
		return true
	}
	return isForDockerHub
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
