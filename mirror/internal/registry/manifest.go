package registry

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// acceptManifests asks for a manifest as it was pushed. Origins convert types that are not listed.
var acceptManifests = http.Header{"Accept": {
	ocispec.MediaTypeImageIndex + ", " + ocispec.MediaTypeImageManifest +
		", application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json" +
		", application/vnd.oci.artifact.manifest.v1+json, */*",
}}

// manifestType matches the media types that may become a header. Anyone may have pushed the
// document.
var manifestType = regexp.MustCompile(`^application/[A-Za-z0-9][A-Za-z0-9.+_-]*\+json$`)

// manifest has the fields of all kinds of manifests and indexes that the mirror caches.
type manifest struct {
	SchemaVersion int                  `json:"schemaVersion"`
	MediaType     string               `json:"mediaType"`
	Manifests     []ocispec.Descriptor `json:"manifests"`
	Config        *ocispec.Descriptor  `json:"config"`
	Layers        []ocispec.Descriptor `json:"layers"`
	Blobs         []ocispec.Descriptor `json:"blobs"`
}

// parseManifest parses a manifest and infers a missing media type. It returns false for other
// documents, including the obsolete schema 1, whose digest is not that of its bytes.
func parseManifest(data []byte) (m manifest, ok bool) {
	if len(data) > gate.MaxManifest || json.Unmarshal(data, &m) != nil {
		return manifest{}, false
	}
	switch {
	case m.MediaType != "" || m.SchemaVersion != 2:
	case m.Manifests != nil:
		m.MediaType = ocispec.MediaTypeImageIndex
	case m.Config != nil:
		m.MediaType = ocispec.MediaTypeImageManifest
	}
	return m, manifestType.MatchString(m.MediaType)
}

// parts returns the sizes of what a client pulls along with m. The subject and foreign layers are
// not among them.
func (m manifest) parts() map[blobs.Digest]int64 {
	all := slices.Concat(m.Manifests, m.Layers, m.Blobs)
	if m.Config != nil {
		all = append(all, *m.Config)
	}
	sizes := map[blobs.Digest]int64{}
	for _, part := range all {
		if d, ok := parseDigest(part.Digest.String()); ok && len(part.URLs) == 0 {
			sizes[d] = max(part.Size, 0)
		}
	}
	return sizes
}

// Parts returns the digests of what a client pulls along with a manifest.
func Parts(data []byte) (all []blobs.Digest) {
	if m, ok := parseManifest(data); ok {
		all = slices.Collect(maps.Keys(m.parts()))
	}
	return all
}

// parts implements gate.PartsFunc.
func (p *pull) parts(data []byte) (manifests, layers []gate.Content) {
	m, _ := parseManifest(data)
	children := manifest{Manifests: m.Manifests}.parts()
	for d := range m.parts() {
		if _, ok := children[d]; ok {
			manifests = append(manifests, p.content("manifests", d))
		} else {
			layers = append(layers, p.content("blobs", d))
		}
	}
	return manifests, layers
}

// serveManifest serves the manifest with digest d, which the client has requested as ref.
func (p *pull) serveManifest(d blobs.Digest, ref string, inherit bool) error {
	c := p.content("manifests", d)
	data, consent, err := p.gate.ReadManifest(p.r.Context(), c, inherit)
	if err != nil {
		return p.relayAfter(err, ref)
	}
	m, ok := parseManifest(data)
	if !ok {
		return p.relayManifest(ref)
	}
	if p.r.Method == http.MethodHead {
		p.gate.ExtendConsent(p.access, consent, d, int64(len(data)))
	}
	for part, size := range m.parts() {
		p.gate.ExtendConsent(p.access, consent, part, size)
	}
	p.gate.Confirm(c, consent, p.parts)
	setContentHeaders(p.w.Header(), m.MediaType, d)
	http.ServeContent(p.w, p.r, "", time.Time{}, bytes.NewReader(data))
	if p.r.Method == http.MethodGet {
		p.gate.CountServed(len(data))
	}
	return nil
}

// relayAfter relays the request for a manifest if the origin may give the client a better response
// than err. Otherwise it returns err.
func (p *pull) relayAfter(err error, ref string) error {
	if errors.Is(err, origin.ErrUncacheable) || errors.Is(err, cache.ErrTooLarge) || errors.Is(err, blobs.ErrWrong) {
		return p.relayManifest(ref)
	}
	return p.withErrorBody(err, func() error { return p.relayManifest(ref) })
}

// relayManifest passes the request for a manifest that the mirror cannot verify to the origin.
func (p *pull) relayManifest(ref string) error {
	if p.r.Header.Get("Accept") == "" {
		p.r = p.r.Clone(p.r.Context())
		p.r.Header["Accept"] = acceptManifests["Accept"]
	}
	return p.relay("manifests/" + ref)
}
