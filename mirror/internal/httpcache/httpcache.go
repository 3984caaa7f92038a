// Package httpcache has the rules of RFC 9110 and RFC 9111 for a shared cache. It keeps no state.
package httpcache

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/textproto"
	"slices"
	"strconv"
	"strings"
	"time"
)

// list returns the elements of a header that is a comma-separated list.
func list(h http.Header, name string) (elements []string) {
	for element := range strings.SplitSeq(strings.Join(h.Values(name), ","), ",") {
		if element = textproto.TrimString(element); element != "" {
			elements = append(elements, element)
		}
	}
	return elements
}

// directive returns the argument of the first Cache-Control directive with the given name.
func directive(h http.Header, name string) (argument string, ok bool) {
	for _, element := range list(h, "Cache-Control") {
		if key, value, _ := strings.Cut(element, "="); strings.EqualFold(key, name) {
			return strings.Trim(value, `"`), true
		}
	}
	return "", false
}

func hasDirective(h http.Header, names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		_, ok := directive(h, name)
		return ok
	})
}

// seconds parses delta-seconds. A malformed value is 0.
func seconds(text string) time.Duration {
	n, _ := strconv.ParseUint(text, 10, 64) // the largest value after an overflow
	return time.Duration(min(n, math.MaxInt32)) * time.Second
}

// hopByHop are the headers that describe one connection.
var hopByHop = []string{
	"Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
}

// EndToEnd returns a copy of h without the headers of its connection.
func EndToEnd(h http.Header) http.Header {
	kept := h.Clone()
	for _, name := range append(list(h, "Connection"), hopByHop...) {
		kept.Del(name)
	}
	return kept
}

// Storable reports whether a shared cache may store a response. One that sets a cookie is taken for
// personal, unless it is public, or has a lifetime or a validator.
func Storable(response http.Header) bool {
	_, lifetime := Freshness(response)
	personal := response.Get("Set-Cookie") != "" && !markedPublic(response) && lifetime == 0 && Validator(response)+WeakTag(response) == ""
	endless := strings.HasPrefix(response.Get("Content-Type"), "text/event-stream")
	return !personal && !endless && !hasDirective(response, "no-store", "private") && !slices.Contains(list(response, "Vary"), "*")
}

// Public reports whether the response to a request with credentials may be used for others.
func Public(response http.Header) bool {
	return hasDirective(response, "public", "s-maxage", "must-revalidate")
}

// markedPublic reports whether a response has the directive public itself.
func markedPublic(response http.Header) bool { return hasDirective(response, "public") }

// Impersonal reports whether a response has the same bytes for all clients that get its validator.
// A date cannot show that, and some servers derive the entity tags of personal files from the date.
func Impersonal(response http.Header) bool {
	return markedPublic(response) && response.Get("Etag") != "" && Validator(response) != ""
}

// MustRevalidate reports whether a stale response is forbidden even during an outage.
func MustRevalidate(response http.Header) bool {
	return hasDirective(response, "must-revalidate", "proxy-revalidate")
}

// Freshness returns the age of a response that has just arrived, and the age up to which it may be
// used without asking the origin. No lifetime is guessed.
func Freshness(response http.Header) (age, lifetime time.Duration) {
	return FreshnessAt(response, time.Now())
}

// FreshnessAt is like Freshness, for a response that arrives at the given time.
func FreshnessAt(response http.Header, now time.Time) (age, lifetime time.Duration) {
	date, err := http.ParseTime(response.Get("Date"))
	if err != nil {
		date = now
	}
	if ages := list(response, "Age"); len(ages) > 0 {
		age = seconds(ages[0])
	}
	age = max(age, now.Sub(date).Truncate(time.Second))
	if hasDirective(response, "no-cache") {
		return age, 0
	}
	for _, name := range []string{"s-maxage", "max-age"} {
		if argument, ok := directive(response, name); ok {
			return age, seconds(argument)
		}
	}
	if expires, err := http.ParseTime(response.Get("Expires")); err == nil {
		lifetime = max(expires.Sub(date), 0)
	}
	return age, lifetime
}

// WithoutLifetime returns the headers of a response that a cache must check before each use.
func WithoutLifetime(response http.Header) http.Header {
	kept := []string{"no-cache"}
	for _, name := range []string{"no-store", "no-transform", "private"} {
		if hasDirective(response, name) {
			kept = append(kept, name)
		}
	}
	h := response.Clone()
	h.Set("Cache-Control", strings.Join(kept, ", "))
	h.Del("Expires")
	h.Del("Age")
	return h
}

// Satisfies reports whether a request accepts a stored response without validation. A client
// cannot switch a shared cache off, so no-store only demands a validation.
func Satisfies(request http.Header, age, lifetime time.Duration) bool {
	if limit, ok := directive(request, "max-age"); ok && age >= seconds(limit) {
		return false
	}
	margin, _ := directive(request, "min-fresh")
	refused := hasDirective(request, "no-cache", "no-store") || slices.Contains(list(request, "Pragma"), "no-cache")
	return !refused && age+seconds(margin) < lifetime
}

// Validator returns the strong validator of a response, or "" if it has none. A modification time
// is strong once its second has passed on the origin's clock. So is an entity tag that starts with
// that time, as those of nginx do.
func Validator(response http.Header) string {
	tag := response.Get("Etag")
	modified, invalid := http.ParseTime(response.Get("Last-Modified"))
	date, undated := http.ParseTime(response.Get("Date"))
	settled := invalid == nil && undated == nil && date.After(modified)
	switch {
	case strings.HasPrefix(tag, "W/"):
		return ""
	case !settled && strings.HasPrefix(tag, fmt.Sprintf(`"%x-`, modified.Unix())):
		return ""
	case tag == "" && settled:
		return response.Get("Last-Modified")
	}
	return tag
}

// WeakTag returns the weak entity tag of a response, unless Validator would distrust it.
func WeakTag(response http.Header) string {
	tag, weak := strings.CutPrefix(response.Get("Etag"), "W/")
	if weak && Validator(http.Header{"Etag": {tag}, "Last-Modified": response["Last-Modified"], "Date": response["Date"]}) == tag {
		return "W/" + tag
	}
	return ""
}

var conditions = []string{"If-Modified-Since", "If-None-Match"}

// CopyConditions makes a request as conditional as another.
func CopyConditions(to, from http.Header) {
	for _, name := range conditions {
		to[name] = from[name]
	}
}

// SetCondition makes a request conditional on a validator of the stored response alone.
func SetCondition(request http.Header, validator string, stored http.Header) {
	if CopyConditions(request, nil); validator == stored.Get("Etag") {
		request.Set("If-None-Match", validator)
	} else {
		request.Set("If-Modified-Since", validator)
	}
}

// ofBody are the headers that belong to the stored bytes. A 304 may have the entity tag of another
// content coding, and some servers give it their default media type, with which pip skips an index.
var ofBody = []string{"Content-Encoding", "Content-Length", "Content-Range", "Content-Type", "Etag"}

// Update returns the headers of a stored response after a validation (RFC 9111, section 3.2).
func Update(stored, validation http.Header) http.Header {
	updated := stored.Clone()
	updated.Del("Age")
	updated.Del("Date")
	for name, values := range validation {
		if !slices.Contains(ofBody, name) {
			updated[name] = values
		}
	}
	return updated
}

// Variant returns a hash of the request headers that select a response, or "" if none does. Every
// client accepts a response without a content coding.
func Variant(request, response http.Header) string {
	var names []string
	for _, name := range list(response, "Vary") {
		if name = http.CanonicalHeaderKey(name); name != "Accept-Encoding" {
			names = append(names, name)
		}
	}
	if response.Get("Content-Encoding") != "" {
		names = append(names, "Accept-Encoding")
	}
	return Hash(request, names)
}

// Hash returns a hash of the named headers, or "" if there are no names.
func Hash(h http.Header, names []string) string {
	if len(names) == 0 {
		return ""
	}
	hash := sha256.New()
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		fmt.Fprintf(hash, "%q %q\n", name, h.Values(name))
	}
	return hex.EncodeToString(hash.Sum(nil))
}

var preconditions = []string{"If-Match", "If-Modified-Since", "If-None-Match", "If-Range", "If-Unmodified-Since"}

// Unconditional returns the headers of a request for the whole of what request selects.
func Unconditional(request http.Header) http.Header {
	whole := request.Clone()
	for _, name := range preconditions {
		whole.Del(name)
	}
	whole.Del("Range")
	return whole
}

// Evaluate evaluates the preconditions of r against a response with the given strong validator. It
// returns 304 or 412 if they end the request, and otherwise 200 and the request that remains.
func Evaluate(r *http.Request, response http.Header, validator string) (status int, rest *http.Request) {
	rest = r.WithContext(r.Context())
	rest.Header = Unconditional(r.Header)
	if len(rest.Header) == len(r.Header) {
		return http.StatusOK, r
	}
	ifRange := r.Header.Get("If-Range")
	unchanged := validator != "" && (ifRange == validator || ifRange == response.Get("Last-Modified"))
	if ranges := r.Header.Get("Range"); ranges != "" && (ifRange == "" || unchanged) {
		rest.Header.Set("Range", ranges)
	}
	probe := &http.Request{Method: http.MethodHead, Header: r.Header.Clone()}
	probe.Header.Del("Range")
	w := &statusRecorder{Writer: io.Discard, header: http.Header{"Etag": response["Etag"], "Content-Type": nil}}
	modified, _ := http.ParseTime(response.Get("Last-Modified")) // ServeContent ignores the zero time
	http.ServeContent(w, probe, "", modified, bytes.NewReader(nil))
	return w.status, rest
}

type statusRecorder struct {
	io.Writer
	header http.Header
	status int
}

// Header implements http.ResponseWriter.
func (w *statusRecorder) Header() http.Header { return w.header }

// WriteHeader implements http.ResponseWriter.
func (w *statusRecorder) WriteHeader(status int) { w.status = status }
