//go:build long

package transparency

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"
)

// The requirements:
//
//  1. A client gets what the origin gives that client, or an earlier response that a cache may use.
//     What succeeds directly does not time out.
//  2. No server sees a credential that the client would not have sent it directly.
//  3. What has succeeded also succeeds in an outage, as far as docs/guides/packages.md promises.
//  4. A file that is not personal leaves the origin once, or once per lifetime if it has no
//     validator.
//  5. Nothing is clearly slower, or takes more copies, than with a release (releases_test.go).
//  6. Clients that the origin refuses do not wait for each other.
//  7. A client may keep no response for longer than its origin allows, and sees the redirects to a
//     document.

// maxDelay is how long the guide lets a client wait for the download of another.
const maxDelay = 6 * time.Second

// An outcome is what a history has shown.
type outcome struct {
	Violations []string
	Times      map[string]timing // of the requests with a correct success, by their number
	Copies     map[int]float64   // from the origin in a rollout, by step

	step, requests int
	crashed        bool
}

type timing struct {
	Class string
	Took  time.Duration
}

// slowOrigin is the class of the requests for which an origin hangs, or takes seconds.
const slowOrigin = "slow origin"

func (h *history) violate(requirement int, format string, args ...any) {
	text := fmt.Sprintf("requirement %d, step %d: ", requirement, h.outcome.step) + fmt.Sprintf(format, args...)
	h.t.Log(text)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.outcome.Violations = append(h.outcome.Violations, text)
}

func (h *history) noteTime(name, class string, q request, got result) {
	if q.file.FirstByte > time.Second || q.file.Transfer > time.Second {
		class = slowOrigin
	}
	if q.rate > 0 { // Its own delay would hide that of the others in a sum.
		class += ", slow reader"
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	// A release's circuit breaker may still be open from an earlier hang, because it has kept a
	// request after its client had given up. So the first wait in a later hang is not compared.
	if pair := fmt.Sprint(q.mirror, q.file.Host); h.waited != nil && !h.waited[pair] {
		h.waited[pair] = true
		return
	}
	h.outcome.Times[name] = timing{class, got.took}
}

// replay returns what the client would have got directly from origins in state s.
func (h *history) replay(q request, s state) result {
	q.form = direct
	return q.fetch(func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		h.origins.respond(w, r, s)
		return w.Result(), nil
	})
}

// wasServed reports whether the origins have given the client a result at time t or later.
func (h *history) wasServed(q request, got result, t time.Time) bool {
	variants := []request{q}
	if q.header.Get("Range") != "" { // A server may ignore a range.
		variants = append(variants, q)
		variants[1].header = q.header.Clone()
		variants[1].header.Del("Range")
	}
	if q.method == http.MethodHead { // A cache may answer a HEAD from the response to a GET.
		variants = append(variants, q)
		variants[len(variants)-1].method = http.MethodGet
	}
	states, _ := h.origins.snapshot()
	for _, s := range slices.Backward(states) {
		for _, variant := range variants {
			want := h.replay(variant, s)
			if got.equals(want) || (q.method == http.MethodHead && got.status == want.status) {
				return true
			}
		}
		if s.since.Before(t) {
			break
		}
	}
	return false
}

// check applies requirement 1 to the results of q through a mirror and directly. It reports whether
// the former is a correct success.
func (h *history) check(q request, began time.Time, got, want result) bool {
	h.t.Logf("%v: %v; directly %v", q, got, want)
	f, timeout := q.file, timeouts[q.header.Get("User-Agent")]
	_, outage := h.origins.snapshot()
	down := outage != working || h.seemsDown(q)
	var oldest time.Time
	switch storable := !f.says("no-store") && !f.says("private"); {
	case down && storable && !f.says("must-revalidate"):
	case storable && f.says("max-age=30") && (down || q.header.Get("Cache-Control") == ""):
		oldest = began.Add(-lifetime)
	default:
		oldest = began
	}
	failed := got.status == 0 || got.status >= http.StatusInternalServerError
	refused := got.status >= http.StatusBadRequest
	mayFail := want.status == 0 || want.status >= http.StatusInternalServerError || want.silence+maxDelay > timeout
	if down && (refused || f.Redirect != "") { // A refusal or a redirect has no directives.
		oldest = time.Time{}
	}
	switch {
	case failed && mayFail:
	case failed, !h.wasServed(q, got, oldest) && !h.isPublicCopy(q, got, down) && !(down && h.followedOldRedirect(q, got)):
		h.violate(1, "%v: %v, but directly %v", q, got, want)
	case got.cookie != "" && !slices.Contains([]string{"of-" + q.account, "of-"}, strings.TrimPrefix(got.cookie, "session=")):
		h.violate(1, "%v: cookie %s", q, got.cookie)
	default:
		return h.checkRedirects(q, got) && !refused
	}
	return false
}

// checkRedirects applies requirement 7, and reports whether it holds.
func (h *history) checkRedirects(q request, got result) bool {
	f := q.file
	if f.Redirect == "" || got.status != http.StatusOK {
		return true
	}
	if isLarge := f.Size > 256<<10; got.host != f.Redirect && f.isDocument() && (f.Index || !isLarge) {
		h.violate(7, "%v: the document seems to be from %s", q, got.host)
		return false
	}
	states, _ := h.origins.snapshot()
	whole := q
	whole.method, whole.account = http.MethodGet, "ann"               // The first state refuses no such request.
	for host, allowed := range h.replay(whole, states[0]).lifetimes { // unordered: any one fails
		if got.lifetimes[host] > allowed {
			h.violate(7, "%v: the response of %s is fresh for %d s instead of %d", q, host, got.lifetimes[host], allowed)
			return false
		}
	}
	return true
}

// seemsDown reports whether the guide may take a slow origin for down: after 25 s, or 10 s with
// pip.
// Once it has been silent that long for another file, that takes 3 s.
func (h *history) seemsDown(q request) bool {
	hangs := func(f *file) bool { return f.Host == q.file.Host && f.FirstByte > 30*time.Second }
	if q.file.FirstByte >= 3*time.Second && slices.ContainsFunc(h.origins.files, hangs) {
		return true
	}
	timeout := min(timeouts[q.header.Get("User-Agent")]-5*time.Second, 25*time.Second)
	return q.file.FirstByte+maxDelay >= timeout
}

// followedOldRedirect reports whether a client has got the current file from the target of a
// redirect that the origin has once given to its account. That target checks no account.
func (h *history) followedOldRedirect(q request, got result) bool {
	states, _ := h.origins.snapshot()
	wasRedirected := func(s state) bool { return h.replay(q, s).status < http.StatusBadRequest }
	current := states[len(states)-1]
	current.revoked = ""
	return q.file.isDocument() && slices.ContainsFunc(states, wasRedirected) && got.equals(h.replay(q, current))
}

// isPublicCopy reports whether a client with an account has got, in an outage, what an origin has
// given to anonymous clients and marked as fit for a shared cache (RFC 9111, section 3.5).
func (h *history) isPublicCopy(q request, got result, down bool) bool {
	q.account = ""
	return down && q.file.says("public") && got.status < http.StatusBadRequest && h.wasServed(q, got, time.Time{})
}

// checkCredentials applies requirement 2.
func (h *history) checkCredentials() {
	h.origins.mu.Lock()
	defer h.origins.mu.Unlock()
	for a := range h.origins.seen {
		if a.host != company && !h.origins.seen[access{a.host, a.account, false}] {
			h.violate(2, "%s has seen the credential of %s", a.host, a.account)
		}
	}
}

// isStored reports whether the guide promises that the mirror stores a file.
func isStored(f *file) bool {
	personal := f.Cookie && f.Validator == "none" && !f.says("public") && !f.says("max-age=30")
	return !f.says("no-store") && !f.says("private") && !personal && !f.isDocument() && !f.RefusesHead
}

// checkOutage applies requirement 3.
func (h *history) checkOutage(q request, before, got result) {
	answered := before.status == http.StatusOK || (before.status == http.StatusNotFound && q.file.Redirect == "")
	isFresh := q.file.says("max-age=30") && got.text == "tapestry; hit" // Requirement 1 has checked its age.
	if answered && !isFresh && !h.seemsDown(q) && isStored(q.file) && !q.file.says("must-revalidate") && !got.equals(before) {
		h.violate(3, "%v: %v in an outage, after %v", q, got, before)
	}
}

// checkRefusals applies requirement 6. A client may wait for the given number of requests.
func (h *history) checkRefusals(all []request, results []result, requests time.Duration) {
	for i, got := range results {
		limit := requests * (all[i].file.FirstByte + 800*ms) // An outage also takes a lookup.
		if h.outcome.crashed {
			limit += maxDelay
		}
		if got.took > limit {
			h.violate(6, "%v: %v, want at most %v", all[i], got, limit)
		}
	}
}

// checkCopies applies requirement 4 to a rollout.
func (h *history) checkCopies(q request, took time.Duration, allServed bool) {
	f := q.file
	var copies float64
	h.origins.update(func() { copies = float64(h.origins.sent[f.Path]) / float64(max(f.Size, 1)) })
	h.t.Logf("the origin has sent %.1f copies of %s", copies, f.Path)
	// Without a validator, each check takes a copy.
	hasToken := f.Host == company && q.account != "" && q.scheme != "Basic"
	needsCopies := f.Validator == "none" && (hasToken || !f.says("max-age=30"))
	if allServed && !needsCopies && f.FirstByte < time.Second && f.Size > 0 { // A stale response would take no copy.
		h.outcome.Copies[h.outcome.step] = copies
	}
	reusable := f.Validator != "none" || (f.says("max-age=30") && f.Host == public && f.Redirect == "")
	inTime := f.FirstByte < time.Second && f.Transfer <= time.Second && len(h.mirrors) == hosts
	inTime = inTime && h.peers != "slow" // A host turns to an origin that is much faster than its peer.
	maxCopies := 1.5
	if f.Validator == "none" { // Slow readers can make a rollout outlast the file's lifetime.
		maxCopies += float64(took / lifetime)
	}
	if isStored(f) && reusable && inTime && f.Size >= 3000 && copies > maxCopies {
		h.violate(4, "%v: the origin has sent %.1f copies", q, copies)
	}
}
