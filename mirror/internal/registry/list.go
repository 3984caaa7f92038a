package registry

import (
	"errors"
	"net/http"
	"net/url"
	"path"
	"regexp"

	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// serveList serves one page of a repository's tags or of a manifest's referrers.
func (p *pull) serveList(path string) error {
	access := p.access
	access.Auxiliary = true
	q := origin.Request{Method: p.r.Method, URL: p.url(path), Header: p.accepting(p.r.Header), Repository: access.Repository}
	result, err := p.gate.Resolve(p.r.Context(), gate.Query{
		Access: access, Key: responses.Key{Method: q.Method, URL: q.URL},
		Fetch: p.gate.Sender(q),
	})
	if errors.Is(err, origin.ErrUncacheable) {
		return p.relay(path)
	}
	if err != nil {
		return err
	}
	gate.CopyHeader(p.w.Header(), result.Header)
	p.rewriteLinks(p.w.Header())
	p.w.WriteHeader(result.Status)
	p.w.Write(result.Body)
	return nil
}

var linkTarget = regexp.MustCompile(`<[^>]*>`)

// rewriteLinks points the links to other pages of a list at the mirror. As the origin sends them,
// they lack the registry's name, so the next request and its credential would go to Docker Hub.
func (p *pull) rewriteLinks(h http.Header) {
	for i, value := range h["Link"] {
		h["Link"][i] = linkTarget.ReplaceAllStringFunc(value, func(target string) string {
			link, err := url.Parse(target[1 : len(target)-1])
			if err != nil || (link.Host != "" && path.Base(link.Path) != path.Base(p.r.URL.Path)) {
				return target
			}
			query := link.Query()
			if query.Del("ns"); p.r.URL.Query().Has("ns") {
				query.Set("ns", p.r.URL.Query().Get("ns"))
			}
			return "<" + (&url.URL{Path: p.r.URL.Path, RawQuery: query.Encode()}).String() + ">"
		})
	}
}
