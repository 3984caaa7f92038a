package preheat

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"runtime"
	"strings"

	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// maxIndexDepth limits the nesting of indexes.
const maxIndexDepth = 4

var manifestTypes = []string{
	ocispec.MediaTypeImageIndex, ocispec.MediaTypeImageManifest,
	"application/vnd.docker.distribution.manifest.list.v2+json", "application/vnd.docker.distribution.manifest.v2+json",
}

// ParsePlatform parses OS/ARCH[/VARIANT]. The empty string selects this machine's platform, with
// Linux in place of macOS, where containers run in a virtual machine.
func ParsePlatform(text string) (ocispec.Platform, error) {
	if text != "" {
		if !strings.Contains(text, "/") { // the library would add this machine's operating system
			return ocispec.Platform{}, fmt.Errorf("platform %q: want OS/ARCH, such as linux/arm64", text)
		}
		return platforms.Parse(text)
	}
	p := platforms.DefaultSpec()
	if runtime.GOOS == "darwin" {
		p.OS = "linux"
	}
	return p, nil
}

// PlanImage pulls the manifests of an image and lists its config and layers. From an index it takes
// the manifest that containerd would on the given platform.
func (c *Client) PlanImage(ctx context.Context, n Name, platform ocispec.Platform) (*Plan, error) {
	plan, ref := new(Plan), c.resolve(ctx, n)
	for range maxIndexDepth {
		var doc struct {
			Manifests, Layers []ocispec.Descriptor
			Config            *ocispec.Descriptor
		}
		body, _, err := c.getJSON(ctx, imageTarget(n, "manifests", ref), manifestTypes, &doc)
		if err != nil {
			return nil, fmt.Errorf("manifest %s: %w", ref, err)
		}
		plan.Manifests = append(plan.Manifests, sha256.Sum256(body))
		if doc.Config != nil {
			return plan, plan.addBlobs(n, append(doc.Layers, *doc.Config))
		}
		if doc.Manifests == nil {
			return nil, fmt.Errorf("manifest %s: want an OCI or Docker schema 2 manifest", ref)
		}
		chosen, err := choose(doc.Manifests, platform)
		if err != nil {
			return nil, err
		}
		if _, err := parseDigest(chosen); err != nil {
			return nil, err
		}
		ref = chosen.String()
	}
	return nil, errors.New("the indexes are nested too deeply")
}

// resolve returns the digest that a tag names, or else n.Reference. Registries count only GET
// against their rate limits, and a manifest requested by digest can come from a peer.
func (c *Client) resolve(ctx context.Context, n Name) string {
	if strings.Contains(n.Reference, ":") {
		return n.Reference
	}
	// After an error, GET returns the origin's message.
	header, _ := c.do(ctx, http.MethodHead, imageTarget(n, "manifests", n.Reference), http.Header{"Accept": manifestTypes}, io.Discard)
	resolved := digest.Digest(header.Get("Docker-Content-Digest"))
	if _, err := parseDigest(resolved); err != nil {
		return n.Reference
	}
	return resolved.String()
}

func imageTarget(n Name, kind, ref string) string {
	return "/v2/" + n.Repository + "/" + kind + "/" + ref + "?ns=" + url.QueryEscape(n.Registry)
}

// choose returns the best manifest for a platform. One without a platform is the last resort.
func choose(manifests []ocispec.Descriptor, platform ocispec.Platform) (digest.Digest, error) {
	matcher := platforms.Only(platform)
	var best *ocispec.Descriptor
	var available []string
	for _, m := range manifests {
		switch {
		case m.Platform != nil && !matcher.Match(*m.Platform):
			if m.Platform.OS != "unknown" { // an attestation
				available = append(available, platforms.Format(*m.Platform))
			}
		case best == nil, m.Platform != nil && (best.Platform == nil || matcher.Less(*m.Platform, *best.Platform)):
			best = &m
		}
	}
	if best == nil {
		return "", fmt.Errorf("the image has no manifest for %s (it has: %s)", platforms.Format(platform), strings.Join(available, ", "))
	}
	return best.Digest, nil
}

// addBlobs adds each distinct blob, except foreign layers, which clients get from their own URLs.
func (p *Plan) addBlobs(n Name, descriptors []ocispec.Descriptor) error {
	seen := map[digest.Digest]bool{}
	for _, desc := range descriptors {
		if len(desc.URLs) > 0 || seen[desc.Digest] {
			continue
		}
		seen[desc.Digest] = true
		d, err := parseDigest(desc.Digest)
		if err != nil {
			return err
		}
		name := desc.Digest.String()
		if err := p.add(File{Name: name, Size: desc.Size, Digest: d, target: imageTarget(n, "blobs", name)}); err != nil {
			return err
		}
	}
	return nil
}

func parseDigest(text digest.Digest) (blobs.Digest, error) {
	hex, ok := strings.CutPrefix(text.String(), "sha256:")
	d, err := blobs.ParseDigest(hex)
	if !ok || err != nil {
		return d, fmt.Errorf("digest %q: the mirror caches only content with a SHA-256 digest", text)
	}
	return d, nil
}
