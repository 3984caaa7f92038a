package hub

import (
	"bytes"
	"net/http"
	"regexp"
	"strings"

	"github.com/tidwall/gjson"
	"github.com/tidwall/sjson"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// Xet is the hub's own storage protocol. A client that learns a file's Xet hash downloads the file
// from the hub's storage servers, past the mirror. So the mirror hides Xet, and clients fall back
// to plain HTTP.

// maxHTTPSize is the size above which the hub's Python client downloads only by Xet. The mirror
// does not hide Xet for such files.
const maxHTTPSize = 50e9

var (
	// repositoryAPI matches the endpoints that describe repositories. Other paths may return the
	// contents of files, which must not be modified, or list buckets, which exist only in Xet.
	repositoryAPI = regexp.MustCompile(`^/api/(?:models|datasets|spaces|kernels)/`)
	xetTokenAPI   = regexp.MustCompile(`^/api/[a-z]+/[^/]+(?:/[^/]+)?/xet-read-token(?:/[^/]+)?$`)
)

// withoutXetHashes removes the field xetHash from the files in a JSON document, and reports whether
// it has removed one.
func withoutXetHashes(document []byte) (result []byte, changed bool) {
	if !bytes.Contains(document, []byte(`"xetHash"`)) || !gjson.ValidBytes(document) {
		return document, false
	}
	result = appendWithoutXet(nil, gjson.ParseBytes(document))
	return result, !bytes.Equal(result, document)
}

func appendWithoutXet(out []byte, value gjson.Result) []byte {
	if (!value.IsObject() && !value.IsArray()) || !strings.Contains(value.Raw, `"xetHash"`) {
		return append(out, value.Raw...)
	}
	if value.IsObject() && value.Get("xetHash").Exists() && max(value.Get("size").Int(), value.Get("lfs.size").Int()) <= maxHTTPSize {
		if raw, err := sjson.Delete(value.Raw, "xetHash"); err == nil {
			return append(out, raw...)
		}
	}
	brackets := "[]"
	if value.IsObject() {
		brackets = "{}"
	}
	out = append(out, brackets[0])
	first := true
	for key, element := range value.ForEach {
		if !first {
			out = append(out, ',')
		}
		if first = false; value.IsObject() {
			out = append(append(out, key.Raw...), ':')
		}
		out = appendWithoutXet(out, element)
	}
	return append(out, brackets[1])
}

// relayXetToken forwards a request for a Xet token. Clients need one for very large files, and if
// they have cached a listing from the hub itself. Tokens are credentials, so they are not stored.
func (q *request) relayXetToken() error {
	return q.gate.Relay(q.w, q.r, q.access, origin.Request{URL: q.url + q.target, Header: q.header}, copyXetHeader)
}

func copyXetHeader(to, from http.Header) {
	for name, values := range from {
		if strings.HasPrefix(name, "X-Xet-") {
			to[name] = values
		}
	}
}
