package files

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// scopesPasswords matches the clients that send a password only to the URLs for which they have it.
// To the others, such as pip and uv, all origins are one server at the mirror's address.
var scopesPasswords = regexp.MustCompile(`^(npm/|pnpm/|yarn/|` + origin.PreheatAgent + `$)`)

// login leaves in r only the Authorization that is for target. It reports whether the client has
// one that names no origin, and fails if that is a password that may be for another.
func (h URLHandler) login(r *http.Request, target *url.URL) (unnamed, ok bool) {
	c, named := h.Gate.FilterAuthorization(target, r.Header)
	unnamed = !named && !c.Anonymous()
	if !unnamed || h.Proxy { // The client of a proxy has addressed the origin itself.
		return unnamed, true
	}
	if isDependencyByURL(r) {
		r.Header.Del("Authorization")
	}
	return true, !c.IsPassword() || scopesPasswords.MatchString(r.UserAgent())
}

// isDependencyByURL reports whether npm requests an archive outside a registry. It then sends the
// credential of its default registry, if that has the same host and port.
func isDependencyByURL(r *http.Request) bool {
	return r.Header.Get("Pacote-Req-Type") == "tarball" && !strings.Contains(r.URL.Path, "/-/")
}

// refuseLogin tells a client how to write its user name. The request may be for another origin than
// the password, so the advice names none.
func refuseLogin(w http.ResponseWriter, r *http.Request, target *url.URL) {
	const advice = "write the user name as HOST+USER, or HOST__PORT+USER, with the HOST of its --mirror-origin"
	refusals.Warnw("refusing a password that names no origin: "+advice, "requested", target.Host)
	status := http.StatusBadRequest
	if isPythonInstaller.MatchString(r.UserAgent()) {
		// After a failure, pip may take a public package of the same name. But it stops at a URL that
		// it cannot open, and prints that, as uv does. Neither prints a body.
		w.Header().Set("Location", "tapestry-mirror:write-the-user-name-as-HOST+USER-or-HOST__PORT+USER;the-daemon-needs:--mirror-origin=HOST")
		status = http.StatusFound
	}
	http.Error(w, "tapestry mirror: the password names no origin: "+advice, status)
}

var isPythonInstaller = regexp.MustCompile(`^(pip|uv|pdm|unearth)/`)
