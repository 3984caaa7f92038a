package hub

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// headCache holds the result of a client's HEAD request for the GET that follows it. Without it,
// the hub would get more requests than from the client alone.
type headCache = lru.TTLMap[headKey, gate.Result]

type headKey struct {
	target string
	client origin.Credential
}

func newHeadCache() *headCache { return lru.NewTTLMap[headKey, gate.Result](10_000, 10*time.Second) }

// serveFile serves a file of a repository.
func (q *request) serveFile() error {
	head, err := q.describeFile()
	if e, ok := errors.AsType[*origin.Error](err); ok && q.r.Method == http.MethodGet && len(e.Text) == 0 && !origin.Unavailable(err) {
		// The response was to a HEAD request. The hub repeats its message in a header.
		header := e.Header.Clone()
		header.Set("Content-Type", "text/plain; charset=utf-8")
		return &origin.Error{Status: e.Status, Header: header, Text: []byte(e.Header.Get("X-Error-Message"))}
	}
	if err != nil {
		return err
	}
	if d, err := blobs.ParseDigest(strings.Trim(head.Header.Get("X-Linked-Etag"), `"`)); err == nil {
		return q.serveLargeFile(head, d)
	}
	if q.r.Method == http.MethodHead && head.Status == http.StatusOK && head.Header.Get("Content-Length") != "" {
		gate.CopyHeader(q.w.Header(), head.Header)
		q.w.Header().Del("Link")
		return nil
	}
	return q.serveSmallFile(head)
}

// describeFile returns the hub's response to a HEAD request for the file.
func (q *request) describeFile() (gate.Result, error) {
	key := headKey{q.target, q.access.Client}
	ranged := q.r.Header.Get("Range") != "" // more ranges are likely to follow
	if head, ok := q.heads.Get(key); ok && q.r.Method == http.MethodGet && !gate.HasTrail(q.r.Context()) {
		if !ranged {
			q.heads.Remove(key)
		}
		return head, nil
	}
	query := q.query(responses.Key{Method: http.MethodHead, URL: q.url + q.target})
	query.Fetch = func(ctx context.Context, c origin.Credential) (responses.Response, error) {
		send := origin.Request{Method: http.MethodHead, URL: query.Key.URL, Header: q.header, Credential: c, StopAtRedirect: true}
		r, err := q.gate.Send(ctx, send)
		if err == nil && r.Status >= 300 && r.Header.Get("X-Repo-Commit") == "" && r.Header.Get("X-Linked-Etag") == "" {
			// The repository has moved to another host, or this is the way to a sign-in page.
			send.StopAtRedirect = false
			return q.gate.Send(ctx, send)
		}
		return r, err
	}
	head, err := q.gate.Resolve(q.r.Context(), query)
	q.heads.Remove(key)
	if err == nil && (q.r.Method == http.MethodHead || ranged) {
		q.heads.Put(key, head)
	}
	return head, err
}

// pinnedURL returns the URL of the file at the commit that head reports, so that a push between the
// two requests does not mix two versions.
func (q *request) pinnedURL(head gate.Result) string {
	if commit := commitOf(head.Response); commit != "" {
		return q.url + q.resource.at(commit).target()
	}
	return q.url + q.target
}

// serveLargeFile serves a file that the hub keeps in LFS or Xet.
func (q *request) serveLargeFile(head gate.Result, d blobs.Digest) error {
	header := q.w.Header()
	gate.CopyHeader(header, head.Header)
	for _, name := range []string{"Content-Length", "Content-Encoding", "Cache-Control"} { // of the redirect
		header.Del(name)
	}
	header.Set("Content-Type", "application/octet-stream")
	header.Set("Docker-Content-Digest", "sha256:"+d.String())
	header.Set("Etag", head.Header.Get("X-Linked-Etag"))
	size, _ := strconv.ParseInt(head.Header.Get("X-Linked-Size"), 10, 64) // 0 if it is missing
	hash := head.Header.Get("X-Xet-Hash")
	if size > maxHTTPSize && hash != "" {
		header.Set("X-Xet-Hash", hash)
	}
	q.rewriteLinks(header, size > maxHTTPSize)
	if q.r.Method == http.MethodHead && size > 0 {
		header.Set("Content-Length", strconv.FormatInt(size, 10))
		header.Set("Accept-Ranges", "bytes")
		return nil
	}
	consent := head.Consent()
	consent.Size, consent.Exact = max(size, 0), true
	c := gate.Content{Access: q.access, Digest: d, URL: q.pinnedURL(head), Header: q.header, Consent: &consent, Trusted: true}
	c.Set, c.ListSet = q.shardSet(head)
	return q.gate.Serve(q.w, q.r, c)
}

// serveSmallFile serves a file that the hub keeps in Git.
func (q *request) serveSmallFile(head gate.Result) error {
	key := responses.Key{Method: http.MethodGet, URL: q.url + q.target}
	pinned := responses.Key{Method: http.MethodGet, URL: q.pinnedURL(head)}
	file, ok := q.gate.Stored(q.access, head.Credential, pinned)
	ok = ok && !gate.HasTrail(q.r.Context()) // A pin needs the query.
	if etag := head.Header.Get("Etag"); ok && file.Status == http.StatusOK && etag != "" && file.Header.Get("Etag") == etag {
		q.gate.Renew(q.access, head, pinned, file)
	} else {
		query := q.query(key)
		query.Edition = func(responses.Response) string { return commitOf(head.Response) }
		query.Fetch = q.gate.Sender(origin.Request{Method: http.MethodGet, URL: q.smallFileURL(head), Header: q.header})
		result, err := q.gate.Resolve(q.r.Context(), query)
		if errors.Is(err, origin.ErrUncacheable) {
			return q.relay(origin.Request{URL: key.URL, Header: q.header})
		}
		if err != nil {
			return err
		}
		file = result.Response
		q.gate.CountFromOrigin(result)
	}
	gate.CopyHeader(q.w.Header(), head.Header)
	gate.CopyHeader(q.w.Header(), file.Header)
	q.w.Header().Del("Content-Length")
	q.w.Header().Del("Link")
	http.ServeContent(q.w, q.r, "", time.Time{}, bytes.NewReader(file.Body))
	if q.r.Method == http.MethodGet {
		q.gate.CountServed(len(file.Body))
	}
	return nil
}

// smallFileURL returns the URL to which the hub has redirected the HEAD request, which saves the
// GET request that redirect.
func (q *request) smallFileURL(head gate.Result) string {
	if strings.HasPrefix(head.URL, q.url+"/api/resolve-cache/") {
		return head.URL
	}
	return q.pinnedURL(head)
}
