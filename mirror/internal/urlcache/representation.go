package urlcache

import (
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// A representation is what an origin responds with for a URL.
type representation struct {
	// Status is 0 if the response may not be stored. Such a record hides earlier ones.
	Status int         `json:"status"`
	Header http.Header `json:"header,omitempty"`
	// Target is where redirects to other hosts have led.
	Target string `json:"target,omitempty"`
	// Signed means that the target's query was a signature, and Ambiguous that another target has had
	// the same validators.
	Signed    bool `json:"signed,omitempty"`
	Ambiguous bool `json:"ambiguous,omitempty"`
	// LinkVary is the Vary of the redirects, and LinkVariant the variant of them that has led there.
	LinkVary    []string `json:"link_vary,omitempty"`
	LinkVariant string   `json:"link_variant,omitempty"`

	Validator string `json:"validator,omitempty"` // a strong one
	WeakTag   string `json:"weak,omitempty"`
	Variant   string `json:"variant,omitempty"`
	Size      int64  `json:"size"` // -1 if unknown
	Digest    string `json:"sha256,omitempty"`
	// Age is that at time. Lifetime is 0 if every use needs the origin.
	Age      time.Duration `json:"age,omitempty"`
	Lifetime time.Duration `json:"lifetime,omitempty"`
	// Credentialed means that the origin may refuse an anonymous request.
	Credentialed bool `json:"credentialed,omitempty"`
	// Format is 0 up to release 0.9.0, and only release 0.8.0 sets Checked; see migrate_personal.go.
	Format  int  `json:"format,omitempty"`
	Checked bool `json:"checked,omitempty"`

	time     time.Time     // when the request was sent
	peer     peer.AddrInfo // which has sent the record, if any
	borrowed bool          // it is public, and was the response to another principal
	volatile bool          // it is from Cache.headers
	slow     bool          // the origin has taken over headTimeout for its header
}

const recordFormat = 1

// describe returns the representation in the response to a request that was sent at time t.
func (u *request) describe(resp *http.Response, t time.Time) representation {
	if !httpcache.Storable(resp.Header) {
		return representation{time: t}
	}
	e := representation{
		Status: resp.StatusCode, Header: httpcache.EndToEnd(resp.Header), Target: targetOf(resp.Request), Size: resp.ContentLength, time: t, Credentialed: u.hasCredentials(), Format: recordFormat,
		Validator: httpcache.Validator(resp.Header), WeakTag: httpcache.WeakTag(resp.Header), Variant: httpcache.Variant(u.whole, resp.Header), Signed: isSigned(resp.Request),
	}
	if age, lifetime := httpcache.Freshness(resp.Header); e.Target == "" && !u.hasCredentials() && age < lifetime {
		e.Age, e.Lifetime = age, lifetime
	}
	for r := resp.Request; r != nil && r.Response != nil; r = r.Response.Request {
		e.LinkVary = append(e.LinkVary, r.Response.Header["Vary"]...)
	}
	e.LinkVariant = e.linkVariant(u.whole)
	e.Header.Del("Content-Length")
	e.Header.Del("Set-Cookie")
	return e
}

// selects reports whether e is the variant that the request selects.
func (u *request) selects(e representation) bool {
	return e.Variant == httpcache.Variant(u.whole, e.Header)
}

func (e representation) ageAt(t time.Time) time.Duration { return e.Age + t.Sub(e.time) }

func (e representation) isFreshAt(t time.Time) bool { return e.ageAt(t) < e.Lifetime }

// isWithinLifetime is like isFreshAt, but also applies to a response that the mirror checks each
// time although its origin does not demand that.
func (e representation) isWithinLifetime(t time.Time) bool {
	age, lifetime := httpcache.FreshnessAt(e.Header, e.time)
	return e.isFreshAt(t) || age+t.Sub(e.time) < lifetime
}

// isResumable reports whether hosts can download e in parts, from each other and from the origin.
func (e representation) isResumable() bool { return e.Validator != "" && e.Size >= 0 }

// isFollowable reports whether other hosts can follow a download of e as it arrives.
func (e representation) isFollowable() bool { return e.isResumable() && e.Size > cache.SmallBlob }

// hasBody reports whether the body of e can be had without asking the origin which is current.
func (e representation) hasBody() bool {
	return e.Status == http.StatusOK && (e.Digest != "" || e.isResumable())
}

func (e representation) canBeChecked() bool { return e.Validator != "" || e.WeakTag != "" }

// isReusable reports whether e can save a later request its body.
func (e representation) isReusable() bool {
	return e.Status == http.StatusOK && (e.canBeChecked() || e.Lifetime > 0)
}

// identity is equal for two responses for a URL if they have the same bytes, or no strong
// validators.
func (e representation) identity() string {
	return fmt.Sprintf("%q", []string{e.Target, e.Validator, e.Variant, e.Header.Get("Content-Encoding")})
}

// hasBodyOf reports whether e has the digest of the bytes of current.
func (e representation) hasBodyOf(current representation) bool {
	sameSize := current.Size < 0 || current.Size == e.Size
	return e.Status == http.StatusOK && e.Digest != "" && e.Validator != "" && e.identity() == current.identity() && sameSize && !e.isDoubtful()
}

// mayValidate reports whether the origin can confirm e for the client, and that is of use. Unless a
// host has the body, a second request follows, which doubles the delay of a slow origin.
func (e representation) mayValidate() bool {
	mayBeStored := e.Digest != "" || (e.isFollowable() && !e.slow)
	return e.hasBody() && mayBeStored && e.canBeChecked() && !e.needsRedirect() && (!e.borrowed || httpcache.Impersonal(e.Header))
}

func decode(r responses.Response) (e representation, ok bool) {
	if json.Unmarshal(r.Body, &e) != nil || (e.Status != 0 && (e.Status < 200 || e.Status > 599)) || (e.Digest != "" && e.Size < 0) {
		return representation{}, false
	}
	e.time = r.Time
	return e, true
}
