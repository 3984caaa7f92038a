package mirror

import (
	"encoding/json"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tidwall/gjson"
)

// maxManifest is the largest size of a manifest, in bytes. Registries have the same limit.
const maxManifest = 4 << 20

// manifestType matches the media types of manifests: of images and indexes, of OCI and Docker.
// Nothing else may be sent as a header, because anybody may have pushed the document.
var manifestType = regexp.MustCompile(`^application/[A-Za-z0-9][A-Za-z0-9.+_-]*\+(?:json|prettyjws)$`)

// mediaType returns the media type of a manifest, or "" if the document is none. Clients refuse
// manifests with a wrong type. Most manifests name their type. For the others it follows from their
// fields.
func mediaType(text []byte) string {
	if len(text) > maxManifest {
		return ""
	}
	var m struct {
		SchemaVersion int                        `json:"schemaVersion"`
		MediaType     string                     `json:"mediaType"`
		Manifests     *[]json.RawMessage         `json:"manifests"`
		Config        map[string]json.RawMessage `json:"config"`
		Signatures    []json.RawMessage          `json:"signatures"`
	}
	if json.Unmarshal(text, &m) != nil { // a layer, for example
		return ""
	}
	switch {
	case m.MediaType != "":
		if manifestType.MatchString(m.MediaType) {
			return m.MediaType
		}
		return ""
	case m.SchemaVersion == 1 && m.Signatures != nil:
		return "application/vnd.docker.distribution.manifest.v1+prettyjws"
	case m.SchemaVersion == 1:
		return "application/vnd.docker.distribution.manifest.v1+json"
	case m.SchemaVersion == 2 && m.Manifests != nil:
		return "application/vnd.oci.image.index.v1+json"
	case m.SchemaVersion == 2 && m.Config != nil:
		return "application/vnd.oci.image.manifest.v1+json"
	}
	return ""
}

// partFields lists, by media type, the fields that hold the parts of a manifest.
var partFields = map[string][]string{
	"application/vnd.oci.image.index.v1+json":                   {"manifests"},
	"application/vnd.docker.distribution.manifest.list.v2+json": {"manifests"},
	"application/vnd.oci.image.manifest.v1+json":                {"config", "layers"},
	"application/vnd.docker.distribution.manifest.v2+json":      {"config", "layers"},
	"application/vnd.oci.artifact.manifest.v1+json":             {"blobs"},
	"application/vnd.docker.distribution.manifest.v1+json":      {"fsLayers"},
	"application/vnd.docker.distribution.manifest.v1+prettyjws": {"fsLayers"},
}

// manifestParts returns the content that a manifest consists of: the manifests of an index, or else
// blobs. Anybody may have written the manifest, so only references that registries verify on a push
// count. Annotations, the subject and foreign layers do not. A document that mixes formats has no
// parts, because the registry has verified it as only one of them.
func manifestParts(document []byte) (parts []blobs.Digest, areManifests bool) {
	fields, own := jsonFields(gjson.ParseBytes(document)), partFields[mediaType(document)]
	for _, name := range []string{"manifests", "config", "layers", "blobs", "fsLayers"} {
		if !fields[name].Exists() {
			continue
		}
		if !slices.Contains(own, name) {
			return nil, false
		}
		for _, descriptor := range fields[name].Array() {
			if d, ok := storedDigest(descriptor, name); ok {
				parts = append(parts, d)
			}
		}
	}
	return parts, fields["manifests"].Exists()
}

// storedDigest returns the digest of a descriptor in the given field of a manifest. It returns
// false for a foreign layer, which the registry does not have to store.
func storedDigest(descriptor gjson.Result, field string) (blobs.Digest, bool) {
	fields, key := jsonFields(descriptor), "digest"
	if field == "fsLayers" {
		key = "blobSum"
	}
	media := fields["mediaType"].String()
	if len(fields["urls"].Array()) > 0 || strings.Contains(media, ".foreign.") || strings.Contains(media, ".nondistributable.") {
		return blobs.Digest{}, false
	}
	return parseSHA256(fields[key].String())
}

// jsonFields returns the fields of a JSON object. It returns nil if a registry may have read other
// values than this mirror does: parsers differ in how they treat repeated keys, and in whether they
// ignore the case of keys.
func jsonFields(object gjson.Result) map[string]gjson.Result {
	fields := map[string]gjson.Result{}
	object.ForEach(func(key, value gjson.Result) bool {
		name := key.String()
		_, repeated := fields[name]
		if repeated || slices.ContainsFunc(manifestKeys, func(k string) bool { return k != name && strings.EqualFold(k, name) }) {
			fields = nil
			return false
		}
		fields[name] = value
		return true
	})
	return fields
}

// manifestKeys are the JSON keys that determine the parts of a manifest.
var manifestKeys = []string{
	"schemaVersion", "mediaType", "manifests", "config", "layers", "blobs", "fsLayers", "digest", "blobSum", "urls",
}

// parseSHA256 parses a digest of the form sha256:HEX.
func parseSHA256(text string) (blobs.Digest, bool) {
	hex, ok := strings.CutPrefix(text, "sha256:")
	d, err := blobs.ParseDigest(hex)
	return d, ok && err == nil
}

// contentDigest returns the SHA-256 that a registry's response reports for its content.
func contentDigest(header http.Header) (blobs.Digest, bool) {
	return parseSHA256(header.Get("Docker-Content-Digest"))
}
