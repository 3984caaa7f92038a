package mirror

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"strings"
)

// Xet is the Hugging Face Hub's own storage protocol. A client that learns a file's Xet hash
// downloads the file from the hub's storage servers, past the mirror. So the mirror hides Xet, and
// clients fall back to plain HTTP. The X-Xet-* headers are not among those passed on; this file
// handles the other ways in which the hub advertises Xet.

var (
	// repositoryAPI matches the endpoints that describe repositories. Other paths may return the
	// contents of files, which must not be modified, or list buckets, which exist only in Xet.
	repositoryAPI = regexp.MustCompile(`^/api/(?:models|datasets|spaces|kernels)/`)
	xetTokenAPI   = regexp.MustCompile(`^/api/[a-z]+/[^/]+(?:/[^/]+)?/xet-read-token(?:/[^/]+)?$`)
	linkValue     = regexp.MustCompile(`<[^>]*>[^<]*`)
)

// withoutXetHashes removes the field xetHash from all objects in a JSON document, and reports
// whether there was one.
func withoutXetHashes(document []byte) (result []byte, changed bool) {
	if !bytes.Contains(document, []byte(`"xetHash"`)) {
		return document, false
	}
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.UseNumber() // sizes stay exact
	var value any
	if decoder.Decode(&value) != nil || !deleteField(value, "xetHash") {
		return document, false
	}
	result, err := json.Marshal(value)
	if err != nil {
		panic(err) // value was decoded from JSON
	}
	return result, true
}

// deleteField deletes a field from all objects in a decoded JSON value, and reports whether it
// found one.
func deleteField(value any, name string) (found bool) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			found = deleteField(element, name) || found
		}
	case map[string]any:
		_, found = value[name]
		delete(value, name)
		for _, field := range value {
			found = deleteField(field, name) || found
		}
	}
	return found
}

// withoutXetLinks returns the values of a Link header, except for the links to Xet.
func withoutXetLinks(values []string) (kept []string) {
	for _, link := range linkValue.FindAllString(strings.Join(values, ", "), -1) {
		if _, parameters, _ := strings.Cut(link, ">"); !strings.Contains(strings.ToLower(parameters), "xet-") {
			kept = append(kept, strings.TrimRight(link, ", "))
		}
	}
	if kept == nil {
		return nil
	}
	return []string{strings.Join(kept, ", ")}
}

// serveXetToken forwards a request for a Xet token. Clients cache file listings, so one that has
// used the hub directly may know Xet hashes already, and fails without a token. Tokens are
// short-lived credentials: they are neither stored nor offered to other machines.
func (m *Mirror) serveXetToken(w http.ResponseWriter, r *http.Request, q question) {
	got, err := m.origins.ask(r.Context(), q)
	if err != nil {
		m.refuse(w, r, m.hub.Host, err)
		return
	}
	defer got.Body.Close()
	passHeaders(w.Header(), got.Header)
	for name, values := range got.Header {
		if strings.HasPrefix(name, "X-Xet-") {
			w.Header()[name] = values
		}
	}
	w.WriteHeader(got.StatusCode)
	io.Copy(w, io.LimitReader(got.Body, maxAnswer))
}
