// Package registry serves the pull API of the OCI distribution specification.
package registry

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"

	"github.com/distribution/reference"
	logging "github.com/ipfs/go-log/v2"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

var logger = logging.Logger("tapestry/mirror")

// Handler serves the paths below /v2.
type Handler struct{ Gate *gate.Gate }

var (
	endpoint   = regexp.MustCompile(`^/v2/(.+)/(manifests|blobs|referrers|tags)/([^/]+)$`)
	tagForm    = regexp.MustCompile(`^` + reference.TagRegexp.String() + `$`)
	digestForm = regexp.MustCompile(`^` + reference.DigestRegexp.String() + `$`)
	// hostPort matches HOST__PORT, which stands for HOST:PORT where a colon is not allowed.
	hostPort = regexp.MustCompile(`^(.+)__([0-9]{1,5})$`)
)

// pull is a client's request for something in a repository.
type pull struct {
	gate   *gate.Gate
	w      http.ResponseWriter
	r      *http.Request
	access gate.Access
	// header goes with every request to the origin.
	header http.Header
	// ownToken means that the client has authenticated with the mirror rather than the origin.
	ownToken bool
	// tagExists means that the latest attempt to resolve the requested tag has succeeded.
	tagExists atomic.Bool
}

// ServeHTTP implements http.Handler.
func (h Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0")
	switch {
	case r.URL.Path == tokenPath:
		serveToken(w, r)
		return
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		w.Header().Set("Allow", "GET, HEAD")
		writeError(w, http.StatusMethodNotAllowed, "UNSUPPORTED", "the mirror serves pulls only")
		return
	case r.URL.Path == "/v2/":
		servePing(w, r)
		return
	}
	parts := endpoint.FindStringSubmatch(r.URL.Path)
	if parts == nil {
		writeError(w, http.StatusNotFound, "UNSUPPORTED", "the mirror serves manifests, blobs, referrers and tags")
		return
	}
	repo, err := parseRepository(r.URL.Query().Get("ns"), parts[1])
	onLoopback := h.Gate.Origin.CheckLoopback(r, &url.URL{Scheme: "https", Host: repo.Host})
	switch {
	case err != nil:
		writeError(w, http.StatusBadRequest, "NAME_INVALID", err.Error())
	case !h.Gate.PermitsClient(r, repo.Host):
		// Clients fall back to the registry after a 404.
		writeError(w, http.StatusNotFound, "NAME_UNKNOWN", gate.Unlisted(repo.Host))
	case onLoopback != nil:
		writeError(w, http.StatusNotFound, "NAME_UNKNOWN", onLoopback.Error())
	case awaitsChallenge(r):
		challenge(w, r)
	default:
		p := h.newPull(w, r, repo)
		if ok := p.login(parts[1]); !ok {
			p.fail(refuseLogin())
			return
		}
		if err := p.serve(parts[2], parts[3]); err != nil {
			p.fail(err)
		}
	}
}

func (h Handler) newPull(w http.ResponseWriter, r *http.Request, repo origin.Repository) *pull {
	if ns := r.URL.Query().Get("ns"); ns != "" {
		w.Header().Set("OCI-Namespace", ns)
	}
	return &pull{gate: h.Gate, w: w, r: r, header: origin.ClientHeader(r), access: gate.Access{
		Host: repo.Host, Scope: repo.Host + "/" + repo.Name, Repository: repo,
		Arrival: h.Gate.Origin.FromNow(), UserAgent: r.UserAgent(), Unchallenged: unchallenged(r),
	}}
}

// parseRepository returns the repository that a client means. containerd names the registry in the
// query parameter ns, and Podman in the first element of the path. Docker means Docker Hub.
func parseRepository(ns, name string) (origin.Repository, error) {
	if ns == "" {
		ns = "docker.io"
		first, rest, ok := strings.Cut(name, "/")
		withPort := hostPort.ReplaceAllString(first, "$1:$2")
		if ok && isRegistryName(withPort) {
			ns, name = withPort, rest
		}
	}
	host, err := origin.ParseHost(ns)
	if err != nil {
		return origin.Repository{}, fmt.Errorf("registry %w", err)
	}
	if _, err := reference.WithName("registry.example/" + name); err != nil {
		return origin.Repository{}, fmt.Errorf("repository %.300q: %w", name, err)
	}
	// Caches keep these strings, which would otherwise retain the whole URL.
	return origin.Repository{Host: strings.Clone(host), Name: strings.Clone(name)}, nil
}

// isRegistryName reports whether a name can only be a host, by the rule for the names of images.
func isRegistryName(name string) bool { return strings.ContainsAny(name, ".:") || name == "localhost" }

// serve responds to a request for one kind of resource. It returns an error if it has not.
func (p *pull) serve(kind, ref string) error {
	d, isSHA256 := parseDigest(ref)
	switch {
	case kind == "blobs" && isSHA256:
		setContentHeaders(p.w.Header(), "application/octet-stream", d)
		err := p.gate.Serve(p.w, p.r, p.content(kind, d))
		return p.withErrorBody(err, func() error { return p.relay(kind + "/" + ref) })
	case kind == "manifests" && isSHA256:
		return p.serveManifest(d, ref, p.r.Method == http.MethodGet)
	case kind == "manifests" && tagForm.MatchString(ref):
		return p.serveTag(ref)
	case kind == "tags" && ref == "list", kind == "referrers" && digestForm.MatchString(ref):
		return p.serveList(kind + "/" + ref)
	case kind == "referrers":
		writeError(p.w, http.StatusBadRequest, "DIGEST_INVALID", fmt.Sprintf("%q is not a digest", ref)) // A 404 would deny the API.
	case digestForm.MatchString(ref) && !strings.HasPrefix(ref, "sha256:"):
		return p.relay(kind + "/" + ref)
	case strings.Contains(ref, ":"):
		writeError(p.w, http.StatusBadRequest, "DIGEST_INVALID", fmt.Sprintf("%q is not a digest", ref))
	default:
		writeError(p.w, http.StatusNotFound, "MANIFEST_UNKNOWN", fmt.Sprintf("%q is neither a tag nor a digest", ref))
	}
	return nil
}

func parseDigest(text string) (blobs.Digest, bool) {
	hex, ok := strings.CutPrefix(text, "sha256:")
	d, err := blobs.ParseDigest(hex)
	return d, ok && err == nil
}

func (p *pull) content(kind string, d blobs.Digest) gate.Content {
	c := gate.Content{Access: p.access, Digest: d, URL: p.access.Repository.URL(kind + "/sha256:" + d.String()), Trusted: p.gate.Lists(p.access.Host)}
	c.Header = p.header
	if kind == "manifests" {
		c.Header = p.accepting(acceptManifests)
	}
	return c
}

// accepting returns the headers for the origin, with the Accept header of from.
func (p *pull) accepting(from http.Header) http.Header {
	h := http.Header{"Accept": from.Values("Accept")}
	maps.Copy(h, p.header)
	return h
}

func setContentHeaders(h http.Header, mediaType string, d blobs.Digest) {
	h.Set("Content-Type", mediaType)
	h.Set("Docker-Content-Digest", "sha256:"+d.String())
	h.Set("Etag", `"sha256:`+d.String()+`"`)
}

// url returns the origin's URL for a path in the repository, with the client's query.
func (p *pull) url(path string) string {
	query := p.r.URL.Query()
	if query.Del("ns"); len(query) > 0 {
		return p.access.Repository.URL(path) + "?" + query.Encode()
	}
	return p.access.Repository.URL(path)
}

// relay passes the request to the origin.
func (p *pull) relay(path string) error {
	for _, name := range []string{"Content-Type", "Content-Length", "Docker-Content-Digest", "Etag"} {
		p.w.Header().Del(name)
	}
	return p.gate.Relay(p.w, p.r, p.access, origin.Request{URL: p.url(path)}, func(h, _ http.Header) { p.rewriteLinks(h) })
}

// withErrorBody calls relay if err is the response to a HEAD request but the client has sent a GET,
// because clients display the body of an error.
func (p *pull) withErrorBody(err error, relay func() error) error {
	if e, ok := errors.AsType[*origin.Error](err); ok && p.r.Method == http.MethodGet && len(e.Text) == 0 {
		if errors.Is(err, gate.ErrStored) {
			writeError(p.w, e.Status, "MANIFEST_UNKNOWN", "the origin is unavailable, and did not have this when it last responded")
			return nil
		}
		if relayed := relay(); !origin.Unavailable(relayed) || origin.Unavailable(err) {
			return relayed
		}
	}
	return err
}

// fail responds with an error.
func (p *pull) fail(err error) {
	if unchallenged(p.r) {
		err = p.asChallenge(err)
	}
	if origin.Status(err) == 0 {
		logger.Infow("pull failed", "repository", p.access.Scope, "path", p.r.URL.Path, "error", err)
	}
	p.gate.Fail(p.w, p.r, p.access.Host, err, func(h http.Header) {
		if p.ownToken {
			// The client would repeat the request with the same credential.
			h.Del("Www-Authenticate")
		}
	})
}

// writeError responds with an error of the mirror's own, in the format of the specification.
func writeError(w http.ResponseWriter, status int, code, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	w.Write(errorBody(code, message))
}

func errorBody(code, message string) []byte {
	type detail struct {
		Code    string `json:"code"`
		Message string `json:"message"`
	}
	body, err := json.Marshal(map[string][]detail{"errors": {{code, "tapestry mirror: " + message}}})
	if err != nil {
		panic(err) // it has only strings
	}
	return append(body, '\n')
}
