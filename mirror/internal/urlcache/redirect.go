package urlcache

import (
	"cmp"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// A client resolves links against the target of a redirect, and Git sends its next request there.
// So the client gets the redirect, unless that leads to a download. The mirror follows such a one
// itself, because its URL may differ for each request, or be at a host that is not listed.

var (
	// signed matches a query that grants access, and differs from request to request.
	signed = regexp.MustCompile(`(?i)(^|&)[\w-]*(sig|signature|token|expires)=`)
	// archive matches the media types of archives and of bytes without a known format.
	archive = regexp.MustCompile(`^$|octet-stream|zip|tar\b|xz|zstd|compress|archive|package|rpm`)
	// hypertext matches those of pages and playlists, which may be large or signed too.
	hypertext = regexp.MustCompile(`html|pypi\.simple|mpegurl|dash\+xml`)
)

// isDownload reports whether a response is an archive, or is signed or large and no hypertext.
func isDownload(h http.Header, size int64, isSigned bool) bool {
	media, _, _ := strings.Cut(strings.ToLower(h.Get("Content-Type")), ";")
	isLargeFile := size > cache.SmallBlob && h.Get("Etag")+h.Get("Last-Modified") != ""
	return archive.MatchString(media) || ((isSigned || isLargeFile) && !hypertext.MatchString(media))
}

// isDownload reports whether a reply has a download, or a range of one. A preheat follows no links,
// so it also stores small documents, which then serve in outages.
func (u *request) isDownload(r reply) bool {
	size := r.ContentLength
	if r.StatusCode == http.StatusPartialContent {
		_, size, _ = origin.ContentRange(r.Header)
	} else if r.StatusCode != http.StatusOK {
		return false
	}
	return isDownload(r.Header, size, isSigned(r.Request) || u.Preheats)
}

// needsRedirect reports whether e is only for outages. A preheat or an earlier release stores such.
func (e representation) needsRedirect() bool {
	return e.Target != "" && !isDownload(e.Header, e.Size, e.Signed)
}

// linkVariant returns the variant of the redirects of e that a request selects.
func (e representation) linkVariant(request http.Header) string {
	return httpcache.Variant(request, http.Header{"Vary": e.LinkVary})
}

func isSigned(r *http.Request) bool {
	return r != nil && r.Response != nil && signed.MatchString(r.URL.RawQuery)
}

// targetOf returns the Target for the response to r.
func targetOf(r *http.Request) string {
	if r == nil || r.Response == nil {
		return ""
	}
	target := url.URL{Scheme: r.URL.Scheme, Host: r.URL.Host, Path: r.URL.Path, RawPath: r.URL.RawPath}
	if !isSigned(r) {
		target.RawQuery = r.URL.RawQuery
	}
	return target.String()
}

// A link is a resource and the target of its redirect.
type link struct {
	name   blobs.Digest
	target string
}

// passDocument lets the client follow a redirect whose target has turned out to be no download.
func (u *request) passDocument(r reply) error {
	r.Body.Close()
	if u.Method == http.MethodGet {
		u.cache.documents.Put(link{u.name, targetOf(r.redirect)}, struct{}{})
		if e := u.describe(r.redirect.Response, r.sent); e.Status != 0 {
			u.remember(e)
		}
	}
	return u.passRedirect(r)
}

// passRedirect lets the client follow the origin's redirect itself. A second request for that would
// double the origin's delay.
func (u *request) passRedirect(r reply) error {
	u.cache.unshared.Put(u.name, struct{}{})
	u.endTurn()
	resp := &http.Response{StatusCode: r.redirect.Response.StatusCode, Header: r.redirect.Response.Header, Body: http.NoBody}
	resp.Header.Del("Content-Length")
	u.note(u.describe(resp, r.sent))
	return u.stream(resp, nil)
}

// hasLedElsewhere reports whether the URL is known to have had another target.
func (u *request) hasLedElsewhere(target string) bool {
	return target != "" && slices.ContainsFunc(u.known, func(old representation) bool {
		return old.Status == http.StatusOK && (old.Target != target || old.Ambiguous)
	})
}

// isAmbiguous reports whether the URL has also led to another target with the validators of e.
func (u *request) isAmbiguous(e representation) bool {
	return e.Target != "" && slices.ContainsFunc(u.known, func(old representation) bool {
		return old.Ambiguous || (old.Target != e.Target && cmp.Or(old.Validator, old.WeakTag) == cmp.Or(e.Validator, e.WeakTag) && old.canBeChecked())
	})
}

// evaluate is httpcache.Evaluate for e. Behind a hidden redirect, the client's copy may be that of
// another target, so only validators that name this one count. A later date does not.
func (e representation) evaluate(r *http.Request) (status int, rest *http.Request) {
	if e.Target != "" {
		r = r.Clone(r.Context())
		if e.Ambiguous {
			httpcache.CopyConditions(r.Header, nil)
		} else if r.Header.Get("If-Modified-Since") != e.Header.Get("Last-Modified") {
			r.Header.Del("If-Modified-Since")
		}
	}
	return httpcache.Evaluate(r, e.Header, e.Validator)
}
