package registry

import (
	"context"
	"crypto/sha256"
	"net/http"
	"strconv"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// tagKey is the key of the stored response that says which manifest a tag names.
func tagKey(repo origin.Repository, tag string) responses.Key {
	return responses.Key{Method: http.MethodHead, URL: repo.URL("manifests/" + tag)}
}

// serveTag serves the manifest that a tag names.
func (p *pull) serveTag(tag string) error {
	key, get := tagKey(p.access.Repository, tag), p.r.Method == http.MethodGet
	result, err := p.gate.Resolve(p.r.Context(), gate.Query{
		Access: p.access, Key: key,
		Fetch: func(ctx context.Context, c origin.Credential) (responses.Response, error) {
			r, err := p.fetchTag(ctx, key, c, get)
			p.tagExists.Store(err == nil)
			return r, err
		},
	})
	if err != nil {
		return p.relayAfter(err, tag)
	}
	d, ok := parseDigest(result.Header.Get("Docker-Content-Digest"))
	if !ok {
		return origin.ErrNotContent
	}
	p.gate.ExtendTagConsent(p.access, result, d)
	gate.CopyHeader(p.w.Header(), result.Header) // with the rate limits
	if size, _ := strconv.Atoi(result.Header.Get("Content-Length")); !get && size > 0 && isManifestType(result.Header) {
		p.gate.Confirm(p.content("manifests", d), result.Consent(), p.parts) // the client may have the whole image
		return nil
	}
	p.w.Header().Del("Content-Length")
	return p.serveManifest(d, tag, true)
}

func isManifestType(h http.Header) bool {
	media, _, _ := strings.Cut(h.Get("Content-Type"), ";")
	return manifestType.MatchString(media)
}

// fetchTag resolves a tag at the origin. Registries count only GET against their rate limits, so it
// uses HEAD, unless the client wants the manifest and no machine is likely to have it.
func (p *pull) fetchTag(ctx context.Context, key responses.Key, c origin.Credential, wantManifest bool) (responses.Response, error) {
	q := origin.Request{Method: http.MethodHead, URL: key.URL, Header: p.accepting(acceptManifests), Credential: c, Repository: p.access.Repository}
	if !wantManifest || p.gate.Seen(ctx, p.access, key) {
		r, err := p.gate.Send(ctx, q)
		if _, ok := parseDigest(r.Header.Get("Docker-Content-Digest")); err == nil && ok {
			return r, nil
		}
		if err != nil && !gate.NeedsGet(err, p.tagExists.Load()) {
			return r, err
		}
	}
	q.Method = http.MethodGet
	r, err := p.gate.Send(ctx, q)
	if err != nil {
		return r, err
	}
	d := blobs.Digest(sha256.Sum256(r.Body))
	m, ok := parseManifest(r.Body)
	reported := r.Header.Get("Docker-Content-Digest")
	switch {
	case !ok && (reported != "" || strings.HasPrefix(r.Header.Get("Content-Type"), "application/vnd.")):
		return r, origin.ErrUncacheable
	case !ok:
		return r, origin.ErrNotContent
	}
	p.gate.Keep(p.access, c, r.Body)
	setContentHeaders(r.Header, m.MediaType, d)
	r.Header.Set("Content-Length", strconv.Itoa(len(r.Body)))
	r.Body = nil
	return r, nil
}
