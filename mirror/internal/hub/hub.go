// Package hub serves the download API of the Hugging Face Hub.
//
// Large files are cached by the SHA-256 that the hub reports. Small files and API responses are
// stored for outages, under their commit as well as under the revision that the client named.
// Other requests, such as uploads, are forwarded.
package hub

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/httpbody"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// Prefix starts the paths that Handler serves. Clients set HF_ENDPOINT=http://HOST/hf.
const Prefix = "/hf"

// maxRequestBody limits the body of a request, which is a list of paths.
const maxRequestBody = 1 << 20

// largeBodies is how many bodies of that size may be in memory.
const largeBodies = 8

// Handler serves the clients of one hub.
type Handler struct {
	gate   *gate.Gate
	base   *url.URL
	url    string // without a trailing slash
	host   string
	own    origin.Credential
	heads  *headCache
	bodies *httpbody.Budget
}

// New returns the handler for the hub at u. A password in u is the mirror's own credential.
func New(g *gate.Gate, u *url.URL) *Handler {
	password, _ := u.User.Password()
	bare := *u
	bare.User = nil
	return &Handler{
		gate: g, base: &bare, url: strings.TrimRight(bare.String(), "/"), host: strings.ToLower(u.Host),
		own: origin.Password(u.User.Username(), password), heads: newHeadCache(),
		bodies: httpbody.NewBudget(largeBodies, maxRequestBody, time.Minute),
	}
}

// request is a client's request.
type request struct {
	*Handler
	w      http.ResponseWriter
	r      *http.Request
	access gate.Access
	// header goes with every request to the hub.
	header http.Header
	// target is the escaped path and query at the hub.
	target string
	// resource is the zero value unless the request is for a revision of a repository.
	resource resource
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path, ok := strings.CutPrefix(r.URL.EscapedPath(), Prefix)
	switch {
	case !ok || !strings.HasPrefix(path, "/") || dotSegment.MatchString(r.URL.Path):
		http.NotFound(w, r)
		return
	case !h.gate.PermitsClient(r, h.host):
		http.Error(w, h.host+gate.NotAnOrigin, http.StatusForbidden)
		return
	}
	r = r.Clone(r.Context())
	client, _ := h.gate.FilterAuthorization(h.base, r.Header)
	q := &request{Handler: h, w: w, r: r, target: path, header: origin.ClientHeader(r)}
	if r.URL.RawQuery != "" {
		q.target += "?" + r.URL.RawQuery
	}
	q.access = gate.Access{Host: h.host, Scope: h.host + path, UserAgent: r.UserAgent(), Own: h.own, Client: client}
	if q.resource, ok = parseResource(path, r.URL.RawQuery); ok {
		q.access.Scope = h.host + "/" + q.resource.scope()
		if files := (resource{kind: q.resource.kind, name: q.resource.name, verb: "resolve"}); q.resource.verb != files.verb {
			q.access.Inner = []string{h.host + "/" + files.scope()}
		}
	} else {
		q.access.Personal, q.access.Auxiliary = true, true
		q.access.ClientOnly = !repositoryAPI.MatchString(path)
	}
	var err error
	switch {
	case !q.isDownload():
		err = q.forward()
	case xetTokenAPI.MatchString(path):
		err = q.relayXetToken()
	case q.resource.verb == "resolve":
		err = q.serveFile()
	default:
		err = q.serveAPI()
	}
	if err != nil {
		h.gate.Fail(w, r, h.host, err, func(header http.Header) { q.rewriteLinks(header, false) })
	}
}

// dotSegment matches paths that the hub might resolve to another repository than the mirror does.
var dotSegment = regexp.MustCompile(`/\.\.?(/|$)`)

// serveAPI serves everything but files.
func (q *request) serveAPI() error {
	in, release := q.bodies.Open(q.w, q.r)
	defer release()
	body, err := io.ReadAll(in)
	if err != nil {
		http.Error(q.w, err.Error(), statusOfBodyError(err))
		return nil
	}
	send := origin.Request{Method: q.r.Method, URL: q.url + q.target, Body: body, Header: q.header.Clone()}
	if len(body) > 0 {
		send.Header.Set("Content-Type", q.r.Header.Get("Content-Type"))
	}
	query := q.query(responses.Key{Method: send.Method, URL: send.URL, Body: string(body)})
	query.Redacted = isGated
	query.Fetch = q.gate.Sender(send)
	result, err := q.gate.Resolve(q.r.Context(), query)
	if errors.Is(err, origin.ErrUncacheable) || (errors.Is(err, origin.ErrNotContent) && q.resource.verb == "") {
		return q.relay(send)
	}
	if err != nil {
		return err
	}
	header := q.w.Header()
	gate.CopyHeader(header, result.Header)
	if repositoryAPI.MatchString(q.target) {
		// Stored responses are unmodified, so this happens on every use.
		var changed bool
		if result.Body, changed = withoutXetHashes(result.Body); changed || q.r.Method == http.MethodHead {
			header.Del("Content-Length")
			header.Del("Etag")
		}
	}
	q.rewriteLinks(header, false)
	q.w.WriteHeader(result.Status)
	q.w.Write(result.Body)
	return nil
}

func statusOfBodyError(err error) int {
	switch {
	case errors.Is(err, httpbody.ErrBusy):
		return http.StatusServiceUnavailable
	case errors.Is(err, os.ErrDeadlineExceeded):
		return http.StatusRequestTimeout
	}
	return http.StatusRequestEntityTooLarge
}

func (q *request) relay(send origin.Request) error {
	return q.gate.Relay(q.w, q.r, q.access, send, func(header, _ http.Header) { q.rewriteLinks(header, false) })
}

// gatedRepository matches what the hub says anonymously about a gated repository, in which it masks
// the hashes of files.
var gatedRepository = regexp.MustCompile(`"gated":\s*(true|")|"(oid|sha256)":\s*"\*`)

func isGated(r responses.Response) bool { return gatedRepository.Match(r.Body) }

var linkValue = regexp.MustCompile(`<[^>]*>[^<]*`)

// rewriteLinks points the links of a response at the mirror. It drops the links to Xet, unless xet
// is set. It also drops links to other hosts, because clients send their token wherever a link
// leads.
func (q *request) rewriteLinks(header http.Header, xet bool) {
	var kept []string
	for _, link := range linkValue.FindAllString(strings.Join(header.Values("Link"), ", "), -1) {
		_, parameters, _ := strings.Cut(link, ">")
		rest, atHub := strings.CutPrefix(link, "<"+q.url+"/")
		if !atHub && !strings.HasPrefix(link, "<//") {
			rest, atHub = strings.CutPrefix(link, "</")
		}
		if atHub && (xet || !strings.Contains(strings.ToLower(parameters), "xet-")) {
			kept = append(kept, "<"+q.endpoint()+"/"+strings.TrimRight(rest, ", "))
		}
	}
	if header.Del("Link"); kept != nil {
		header.Set("Link", strings.Join(kept, ", "))
	}
}
