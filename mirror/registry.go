package mirror

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"net/http"
	"regexp"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

var contentPath = regexp.MustCompile(`^/v2/(.+)/(manifests|blobs|referrers|tags)/([^/]+)$`)

// serveRegistry answers the pull requests of the OCI distribution specification.
func (m *Mirror) serveRegistry(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0")
	if r.URL.Path == "/v2/" {
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, "{}")
		return
	}
	parts := contentPath.FindStringSubmatch(r.URL.Path)
	if parts == nil {
		http.NotFound(w, r)
		return
	}
	repo, err := repositoryOf(r.URL.Query().Get("ns"), parts[1])
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	case !m.mayAsk(repo.host):
		http.Error(w, "this mirror may not ask "+repo.host, http.StatusNotFound) // clients then go there themselves
		return
	}
	kind, ref := parts[2], parts[3]
	hex, isDigest := strings.CutPrefix(ref, "sha256:")
	switch d, err := blobs.ParseDigest(hex); {
	case isDigest && err != nil:
		http.Error(w, err.Error(), http.StatusBadRequest)
	case kind == "blobs" && isDigest && r.Method == http.MethodHead && !m.has(r.Context(), d):
		m.pass(w, r, repo, kind+"/"+ref)
	case kind == "manifests" && isDigest, kind == "blobs" && isDigest:
		m.serveIfAdmitted(w, r, m.inRepository(repo, r, kind, d), m.admit)
	case kind == "manifests" && tagForm.MatchString(ref):
		if d, err = m.resolve(r.Context(), repo, r, ref); err != nil {
			m.refuse(w, r, repo.host, err)
			return
		}
		m.serveContent(w, r, m.inRepository(repo, r, kind, d))
	default: // referrers, the list of tags, and digests of other kinds
		m.pass(w, r, repo, kind+"/"+ref)
	}
}

// manifests are all types of manifests that clients know. Origins convert what is not asked for.
var manifests = []string{
	"application/vnd.oci.image.index.v1+json", "application/vnd.oci.image.manifest.v1+json",
	"application/vnd.docker.distribution.manifest.list.v2+json", "application/vnd.docker.distribution.manifest.v2+json",
	"application/vnd.oci.artifact.manifest.v1+json", "*/*",
}

// resolve returns the digest of the manifest that a tag names.
func (m *Mirror) resolve(ctx context.Context, repo repository, r *http.Request, tag string) (d blobs.Digest, err error) {
	head := question{method: http.MethodHead, at: repo.url("manifests/" + tag), header: authorizationOf(r)}
	head.header["Accept"] = manifests
	head.valid = func(said answer) bool {
		_, ok := contentDigest(said.Header)
		return ok
	}
	said, err := m.consult(ctx, head)
	responded := errors.Is(err, errNotContent)
	if err != nil && !responded {
		return d, err
	}
	d, ok := contentDigest(said.Header)
	if !ok { // some registries do not report the digest
		get := head
		get.method, get.valid = http.MethodGet, func(said answer) bool { return mediaType(said.Body) != "" }
		if said, err = m.consult(ctx, get); err != nil {
			return d, err
		}
		d = sha256.Sum256(said.Body)
		if responded { // during an outage, the tag is looked up by the HEAD request
			m.keepAnswer(head, answer{Status: http.StatusOK, Header: http.Header{"Docker-Content-Digest": {"sha256:" + d.String()}}})
		}
	}
	m.admitted.noteGrant(wish{clientOf(repo, r), d, true}, 0)
	return d, nil
}

// pass has the origin answer.
func (m *Mirror) pass(w http.ResponseWriter, r *http.Request, repo repository, what string) {
	q := question{method: r.Method, at: repo.url(what), header: authorizationOf(r)}
	passHeaders(q.header, r.Header)
	more := r.URL.Query()
	if more.Del("ns"); len(more) > 0 {
		q.at += "?" + more.Encode()
	}
	said, err := m.consult(r.Context(), q)
	if err != nil {
		m.refuse(w, r, repo.host, err)
		return
	}
	passHeaders(w.Header(), said.Header)
	w.WriteHeader(said.Status)
	w.Write(said.Body)
}

// passed are the headers of requests and answers that go through. None of them leads clients past
// the mirror.
var passed = []string{
	"Accept", "Accept-Ranges", "Range", "If-Range", "Content-Type", "Content-Length", "Content-Range", "Docker-Content-Digest", "Etag", "Link",
	"OCI-Filters-Applied", "WWW-Authenticate", "Retry-After", "X-Error-Code", "X-Error-Message", "X-Linked-Etag", "X-Linked-Size",
	"X-Repo-Commit",
}

func passHeaders(to, from http.Header) {
	for _, name := range passed {
		values := from.Values(name)
		if name == "Link" {
			values = withoutXetLinks(values)
		}
		if len(values) > 0 {
			to[http.CanonicalHeaderKey(name)] = values
		}
	}
}
