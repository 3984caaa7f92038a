package hub

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"

	"github.com/tidwall/gjson"
	"github.com/tidwall/sjson"

	"github.com/tapestry-dolr/tapestry/internal/base/httpbody"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

var (
	// liveAPI matches the GET requests whose responses are credentials, event streams or part of
	// Git's protocol.
	liveAPI = regexp.MustCompile(`(?i)/(xet-write-token|jwt|logs|events|metrics|info/refs|info/lfs)(/|$)`)
	// creationAPI matches the requests whose responses have the URL of a new repository or commit.
	creationAPI = regexp.MustCompile(`^/api/(repos/create$|buckets/[^/]+/[^/]+$|.+/duplicate$|.+/commit/)`)
)

// isDownload reports whether the request only reads, and has a response that may be stored.
func (q *request) isDownload() bool {
	switch q.r.Method {
	case http.MethodGet, http.MethodHead:
		return q.resource.verb != "" || !liveAPI.MatchString(q.r.URL.Path)
	case http.MethodPost:
		return q.resource.verb == "paths-info"
	}
	return false
}

// forward passes a request to the hub with the client's own credentials, and stores nothing.
func (q *request) forward() error {
	target, err := url.Parse(q.url + q.target)
	if err != nil {
		return err
	}
	proxy := httputil.ReverseProxy{
		Transport: origin.Forwarder{Client: q.gate.Origin},
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL, p.Out.Host = target, ""
			p.Out.Header.Del("Cookie")          // it is for the mirror's host
			p.Out.Header.Del("Accept-Encoding") // rewriteCreated reads the response
			p.Out.Header.Del("Upgrade")
			p.Out.Header.Del("Connection")
		},
		ModifyResponse: func(resp *http.Response) error { return q.rewriteResponse(resp, target) },
		ErrorHandler:   func(_ http.ResponseWriter, _ *http.Request, failure error) { err = failure },
	}
	httpbody.Forward(q.w, q.r, proxy.ServeHTTP)
	return err
}

// rewriteResponse points the hub's URLs in the response for target at the mirror.
func (q *request) rewriteResponse(resp *http.Response, target *url.URL) error {
	received := resp.Header
	resp.Header = http.Header{}
	gate.CopyHeader(resp.Header, received)
	copyXetHeader(resp.Header, received)
	q.rewriteLinks(resp.Header, true)
	if location := received.Get("Location"); location != "" {
		u, err := target.Parse(location)
		if err != nil {
			return err
		}
		resp.Header.Set("Location", q.atMirror(u.String()))
	}
	if q.r.Method == http.MethodPost && creationAPI.MatchString(q.target) {
		return q.rewriteCreated(resp)
	}
	return nil
}

// rewriteCreated rewrites the URL of what a request has created. The hub's client rejects one that
// is neither at its endpoint nor at huggingface.co.
func (q *request) rewriteCreated(resp *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxRequestBody))
	if err != nil {
		return err
	}
	for _, name := range []string{"url", "commitUrl"} {
		if field := gjson.GetBytes(body, name); field.Type == gjson.String && gjson.ValidBytes(body) {
			if body, err = sjson.SetBytes(body, name, q.atMirror(field.Str)); err != nil {
				return err
			}
		}
	}
	resp.Header.Del("Content-Length")
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(body), resp.Body), resp.Body}
	return nil
}

// atMirror returns the mirror's URL for a URL at the hub, and any other URL unchanged.
func (q *request) atMirror(u string) string {
	if rest, ok := strings.CutPrefix(u, q.url+"/"); ok {
		return q.endpoint() + "/" + rest
	}
	return u
}

// endpoint returns the client's HF_ENDPOINT.
func (q *request) endpoint() string { return origin.MirrorURL(q.r) + Prefix }
