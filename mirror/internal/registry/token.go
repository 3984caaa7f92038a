package registry

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// The mirror is the token service of container runtimes. Its tokens only wrap the credential that
// the client has presented, and the origin checks that later. This has three effects: runtimes that
// take their challenge from /v2/ authenticate, although that path names no registry; the mirror
// sees the same credential in every pull, and so recognizes a client during an outage; and a pull
// does not depend on the origin's token service. See docs/design/mirror.md#registry-tokens.

const (
	tokenPath = "/v2/token"
	// tokenPrefix starts the mirror's tokens. The rest is the credential as base64url-encoded JSON.
	tokenPrefix = "tapestry."
	// tokenTTL is in seconds. Clients want one, but a token does not expire.
	tokenTTL     = 3600
	maxTokenForm = 64 << 10
)

// unchallenged reports whether the client may be withholding its credentials.
func unchallenged(r *http.Request) bool { return r.Header["Authorization"] == nil }

// acceptsManifests reports whether r names the types of manifests, as registry clients do. Plain
// HTTP clients cannot answer a challenge.
func acceptsManifests(r *http.Request) bool {
	return strings.Contains(strings.Join(r.Header.Values("Accept"), ","), "application/vnd.")
}

// awaitsChallenge reports whether r begins a pull by the protocol for registry proxies, whose
// clients do not request /v2/. Without a challenge, they would pull public images anonymously.
func awaitsChallenge(r *http.Request) bool {
	return unchallenged(r) && r.Method == http.MethodHead && r.URL.Query().Has("ns") && acceptsManifests(r)
}

// isDocker reports whether r is from the Docker daemon. Nothing else in a request shows that its
// credential is for Docker Hub whatever the path says, or that its ping needs a 401.
func isDocker(r *http.Request) bool { return strings.HasPrefix(r.UserAgent(), "docker/") }

// asChallenge returns the mirror's challenge in place of err if credentials may help. With the
// origin's, the client would present a new token in each pull, and none during an outage.
func (p *pull) asChallenge(err error) error {
	e, ok := errors.AsType[*origin.Error](err)
	switch {
	case errors.Is(err, gate.ErrLogin):
		e = &origin.Error{Header: http.Header{"Content-Type": {"application/json"}}, Text: errorBody("UNAUTHORIZED", err.Error())}
	case !ok:
		return err
	case e.Status == http.StatusUnauthorized:
		if !strings.Contains(strings.ToLower(strings.Join(e.Header.Values("Www-Authenticate"), ",")), "bearer ") {
			return err // the client will present its password
		}
	case !acceptsManifests(p.r), e.Status != http.StatusTooManyRequests && !origin.Denied(err) && !origin.Hidden(err):
		return err
	}
	header := http.Header{}
	maps.Copy(header, e.Header)
	setChallenge(header, p.r)
	return &origin.Error{Status: http.StatusUnauthorized, Header: header, Text: e.Text}
}

func setChallenge(h http.Header, r *http.Request) {
	h.Set("Www-Authenticate", fmt.Sprintf(`Bearer realm=%q,service="tapestry"`, origin.MirrorURL(r)+tokenPath))
}

func challenge(w http.ResponseWriter, r *http.Request) {
	setChallenge(w.Header(), r)
	writeError(w, http.StatusUnauthorized, "UNAUTHORIZED", "request a token, with or without credentials")
}

// servePing responds to GET /v2/. Podman accepts a challenge with status 200, which health checks
// expect. Docker needs a 401.
func servePing(w http.ResponseWriter, r *http.Request) {
	if unchallenged(r) && isDocker(r) {
		challenge(w, r)
		return
	}
	if isUnnamedLogin(r) {
		refusal := refuseLogin()
		maps.Copy(w.Header(), refusal.Header)
		w.WriteHeader(refusal.Status)
		w.Write(refusal.Text)
		return
	}
	setChallenge(w.Header(), r)
	w.Header().Set("Content-Type", "application/json")
	io.WriteString(w, "{}")
}

// serveToken implements both forms of the token request: GET with Basic authentication, and the
// OAuth 2 POST.
func serveToken(w http.ResponseWriter, r *http.Request) {
	user, password, _ := r.BasicAuth()
	c := origin.Password(user, password)
	if r.Method == http.MethodPost {
		r.Body = http.MaxBytesReader(w, r.Body, maxTokenForm)
		if err := r.ParseForm(); err != nil {
			writeError(w, http.StatusBadRequest, "UNSUPPORTED", "token request: "+err.Error())
			return
		}
		c = origin.Password(r.PostForm.Get("username"), r.PostForm.Get("password"))
		if r.PostForm.Get("grant_type") == "refresh_token" {
			c = origin.Credential{RefreshToken: r.PostForm.Get("refresh_token")}
		}
	}
	wrapped, err := json.Marshal(c)
	if err != nil {
		panic(err) // it has only strings
	}
	token := tokenPrefix + base64.RawURLEncoding.EncodeToString(wrapped)
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	json.NewEncoder(w).Encode(struct {
		Token       string `json:"token"`
		AccessToken string `json:"access_token"`
		ExpiresIn   int    `json:"expires_in"`
	}{token, token, tokenTTL})
}

// credential returns the client's credential, and whether it came in one of the mirror's tokens.
func credential(r *http.Request) (c origin.Credential, ownToken bool) {
	value := r.Header.Get("Authorization")
	if user, password, ok := r.BasicAuth(); ok {
		return origin.Password(user, password), false
	}
	encoded, ok := strings.CutPrefix(value, "Bearer "+tokenPrefix)
	if !ok {
		return origin.Credential{Authorization: value}, false
	}
	wrapped, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil || json.Unmarshal(wrapped, &c) != nil || strings.ContainsAny(c.Authorization, "\r\n\x00") {
		return origin.Credential{}, true
	}
	return c, true
}
