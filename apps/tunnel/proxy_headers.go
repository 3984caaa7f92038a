package tunnel

import (
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"

	"golang.org/x/net/http/httpguts"
)

// restoreRequest undoes the changes of packages http and httputil to the end-to-end parts of in.
func restoreRequest(out, in *http.Request) {
	out.URL.RawQuery = in.URL.RawQuery
	if !strings.HasPrefix(in.URL.RawPath, "//") { // In Opaque, that would begin a host name.
		out.URL.Opaque = in.URL.RawPath
	}
	if out.Body != nil && in.ContentLength < 0 {
		if out.Trailer == nil { // A trailer need not be announced.
			out.Trailer = http.Header{}
		}
		// The requests cannot share the map, because the server also fills it when it discards a body.
		out.Body = trailerBody{out.Body, sync.OnceFunc(func() { maps.Copy(out.Trailer, in.Trailer) })}
	}
	for _, key := range []string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		if !httpguts.HeaderValuesContainsToken(in.Header["Connection"], key) {
			out.Header[key] = in.Header[key]
		}
	}
	if agents := out.Header["User-Agent"]; len(agents) > 1 || slices.Contains(agents, "") {
		forceHeader(out.Header, out.Header, "User-Agent")
		out.Header.Del("User-Agent")
	}
	sendsZeroLength := slices.Contains([]string{http.MethodPost, http.MethodPut, http.MethodPatch}, in.Method)
	if in.ContentLength == 0 && !sendsZeroLength {
		forceHeader(out.Header, in.Header, "Content-Length")
	}
}

// A trailerBody calls onTrailer at the end of the body, when the trailer has arrived.
type trailerBody struct {
	io.ReadCloser
	onTrailer func()
}

func (b trailerBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		b.onTrailer()
	}
	return n, err
}

// preserveResponse prepares out, so that the server neither adds nor drops headers of resp.
func preserveResponse(out http.Header, resp *http.Response) {
	out["Content-Type"] = nil
	out["Date"] = nil
	if len(resp.Trailer) > 0 && resp.StatusCode != http.StatusSwitchingProtocols {
		// The server would repeat a header in the trailer of the same name.
		resp.Body = trailerBody{resp.Body, func() {
			for key := range resp.Trailer {
				delete(out, key)
			}
		}}
	}
	if resp.StatusCode == http.StatusNotModified {
		forceHeader(out, resp.Header, "Content-Type")
	}
	if resp.StatusCode == http.StatusNotModified || resp.StatusCode == http.StatusNoContent {
		forceHeader(out, resp.Header, "Content-Length")
	}
}

// forceHeader copies a header that package http would omit under its canonical key.
func forceHeader(dst, src http.Header, key string) { dst[strings.ToLower(key)] = src[key] }
