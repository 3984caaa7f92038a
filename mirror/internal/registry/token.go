package registry

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// The mirror is the token service of container runtimes. Its tokens only wrap the credential that
// the client has presented, and the origin checks that later. This has three effects: runtimes that
// take their challenge from /v2/ authenticate, although that path names no registry; the mirror
// sees the same credential in every pull, and so recognizes a client during an outage; and a pull
// does not depend on the origin's token service. See ADR 50.

const (
	tokenPath = "/v2/token"
	// tokenPrefix starts the mirror's tokens. The rest is the credential as base64url-encoded JSON.
	tokenPrefix = "tapestry."
	// tokenLifetime is in seconds. Clients want one, but a token does not expire.
	tokenLifetime = 3600
	maxTokenForm  = 64 << 10
)

// awaitsChallenge reports whether r is from a runtime that withholds its credentials until it is
// challenged.
func awaitsChallenge(r *http.Request) bool {
	return r.Header.Get("Authorization") == "" && (strings.HasPrefix(r.UserAgent(), "containerd/") || isDocker(r))
}

func isDocker(r *http.Request) bool { return strings.HasPrefix(r.UserAgent(), "docker/") }

func setChallenge(w http.ResponseWriter, r *http.Request) {
	scheme := "http"
	if r.TLS != nil {
		scheme = "https"
	}
	w.Header().Set("Www-Authenticate", fmt.Sprintf(`Bearer realm=%q,service="tapestry"`, scheme+"://"+r.Host+tokenPath))
}

func challenge(w http.ResponseWriter, r *http.Request) {
	setChallenge(w, r)
	writeError(w, http.StatusUnauthorized, "UNAUTHORIZED", "request a token, with or without credentials")
}

// servePing responds to GET /v2/. Podman accepts a challenge with status 200, which health checks
// expect. Docker needs a 401.
func servePing(w http.ResponseWriter, r *http.Request) {
	if awaitsChallenge(r) {
		challenge(w, r)
		return
	}
	setChallenge(w, r)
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
	}{token, token, tokenLifetime})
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
