package origin

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"strings"
)

// Error is an origin's unsuccessful response.
type Error struct {
	Status int
	Header http.Header
	Text   []byte // the body, up to 64 KiB
}

// Error returns the status and body of the response.
func (e *Error) Error() string {
	return fmt.Sprintf("the origin responded with %d: %s", e.Status, e.Text)
}

// Response returns e as a response.
func (e *Error) Response() *http.Response {
	header := e.Header.Clone()
	if len(e.Text) == maxErrorBody {
		header.Del("Content-Length")
	}
	return &http.Response{StatusCode: e.Status, Header: header, Body: io.NopCloser(bytes.NewReader(e.Text)), ContentLength: int64(len(e.Text))}
}

// maxErrorBody is the number of bytes kept of an unsuccessful response.
const maxErrorBody = 64 << 10

var (
	// ErrNotContent reports a successful response that is not what was requested.
	ErrNotContent = errors.New("the origin sent something other than the requested content, such as a sign-in page")
	// ErrRedirected marks a failure at the target of a redirect, such as an object store or a
	// sign-in page.
	ErrRedirected = errors.New("after a redirect")
	// ErrUncacheable reports a valid response that the mirror can only relay.
	ErrUncacheable = errors.New("the response cannot be cached")
	// errOffline is the result of every request of an offline client.
	errOffline = errors.New("the mirror is offline and does not have this content")
)

// Status returns the HTTP status of err, or 0 if err is not an origin's response.
func Status(err error) int {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Status
	}
	return 0
}

// Unavailable reports whether err is an outage rather than a decision of the origin.
func Unavailable(err error) bool {
	if err == nil || errors.Is(err, ErrNotContent) || errors.Is(err, ErrUncacheable) {
		return false
	}
	s := Status(err)
	return s == 0 || s >= 500 || s == http.StatusTooManyRequests || s == http.StatusRequestTimeout
}

// Throttled reports whether the origin has responded with 429. It may work for other clients.
func Throttled(err error) bool { return Status(err) == http.StatusTooManyRequests }

// Denied reports whether the origin has refused the credentials of a request, or their absence.
func Denied(err error) bool {
	s := Status(err)
	return (s == http.StatusUnauthorized || s == http.StatusForbidden) && !errors.Is(err, ErrRedirected)
}

// Hidden reports whether the origin denies that a whole repository exists, which is how some refuse
// access to it.
func Hidden(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && Missing(err) && (e.Header.Get("X-Error-Code") == "RepoNotFound" || bytes.Contains(e.Text, []byte(`"NAME_UNKNOWN"`)))
}

// NotContent returns the error for a successful response to q that is not the requested content.
func NotContent(q Request, resp *http.Response) error {
	if u, err := url.Parse(q.URL); err == nil && path.Base(u.Path) != path.Base(resp.Request.URL.Path) {
		return fmt.Errorf("%w %w", ErrNotContent, ErrRedirected)
	}
	return ErrNotContent
}

// Missing reports whether the origin does not have the resource, or pretends not to.
func Missing(err error) bool {
	return Status(err) == http.StatusNotFound || Status(err) == http.StatusGone
}

// RejectsHead reports whether err, the result of a HEAD request, may be due to the method.
func RejectsHead(err error) bool {
	s := Status(err)
	return s == http.StatusBadRequest || s == http.StatusMethodNotAllowed || s == http.StatusNotImplemented
}

// IsWebPage reports whether a response is a page for people, such as a sign-in or maintenance page.
// HTML files that a registry or hub stores come with a digest or a commit.
func IsWebPage(header http.Header) bool {
	media, _, _ := strings.Cut(strings.ToLower(header.Get("Content-Type")), ";")
	media = strings.TrimSpace(media)
	return (media == "text/html" || media == "application/xhtml+xml") &&
		header.Get("Docker-Content-Digest") == "" && header.Get("X-Repo-Commit") == ""
}
