package gate

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// checkKey has all that can change the outcome of a request for consent.
type checkKey struct {
	contentKey
	url, header string
	inherited   bool
	pulled      time.Time
}

// startCheck asks the origin for its consent, unless the request or an identical one has already
// done so. The caller becomes a waiter of the call.
func (r *request) startCheck() *call[Consent] {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.check == nil || !r.check.join() {
		fresh, reused := r.freshness()
		key := checkKey{r.contentKey(r.Digest), r.URL, fmt.Sprint(r.Header), r.Consent != nil, r.pulled}
		r.check = r.gate.checks.join(r.gate, key, r.Host, 0, func(ctx context.Context) (consent Consent, err error) {
			sent := time.Now()
			credential, err := r.gate.negotiate(r.Access, func(c origin.Credential) (err error) {
				ctx := r.gate.withFreshness(ctx, r.Access, c, fresh)
				consent, err = r.probe(ctx, c)
				if isPlainlyMissing(err) {
					r.recordMissing(ctx, c)
				}
				if err == nil && !consent.Exact {
					return errUnconfirmed
				}
				return err
			})
			consent.Credential, consent.Time = credential, sent
			consent.reused = reused
			consent.existed = fresh
			if !reused {
				consent.existed = r.gate.Origin.FromNow()
			}
			if err == nil && credential.Anonymous() && r.conclusive(consent) {
				r.gate.admit(r.gate.subject(r.Access, credential), sent)
			}
			return consent, err
		})
	}
	return r.check
}

// NeedsGet reports whether err, the result of a HEAD request for a manifest, is inconclusive. Only
// the body of a 404 shows whether the registry hides the whole repository, unless the manifest is
// known to exist.
func NeedsGet(err error, exists bool) bool {
	return origin.RejectsHead(err) || (origin.Missing(err) && !exists)
}

// drainTimeout bounds the wait for the one byte of a probe's body.
const drainTimeout = 50 * time.Millisecond

// probe checks that the origin would send the content in response to credential c.
func (r *request) probe(ctx context.Context, c origin.Credential) (Consent, error) {
	q := r.originRequest(c)
	q.Method = http.MethodHead
	if r.manifest {
		return r.probeManifest(ctx, q)
	}
	if !r.gate.noHead.Has(r.Host) {
		consent, err := r.send(ctx, q)
		if s := origin.Status(err); s == 0 || (origin.Unavailable(err) && s != http.StatusNotImplemented) {
			return consent, err
		}
	}
	// Some registries reject HEAD for blobs, or redirect to storage that does. So GET decides, which
	// also has an error body for the client.
	q.Method = http.MethodGet
	q.Header = http.Header{"Range": {"bytes=0-0"}}
	maps.Copy(q.Header, r.Header)
	consent, err := r.send(ctx, q)
	if origin.Status(err) == http.StatusRequestedRangeNotSatisfiable {
		return Consent{}, nil // the blob is empty
	}
	if err == nil && !r.gate.noHead.Has(r.Host) {
		r.gate.noHead.Put(r.Host, struct{}{})
	}
	return consent, err
}

// probeManifest uses HEAD, which registries do not count against rate limits, if there is a copy
// or an earlier consent. Otherwise, or if HEAD is inconclusive, it downloads the manifest.
func (r *request) probeManifest(ctx context.Context, q origin.Request) (Consent, error) {
	earlier := r.consent()
	exists := earlier != nil && earlier.Credential != q.Credential
	if earlier != nil || r.gate.stored(r.Digest) || r.gate.Cache.OnPeers(ctx, r.Digest) {
		if consent, err := r.send(ctx, q); consent.Exact || (err != nil && !NeedsGet(err, exists)) {
			return consent, err
		}
	}
	q.Method = http.MethodGet
	resp, err := r.gate.Send(ctx, q)
	switch {
	case err != nil:
		return Consent{}, err
	case sha256.Sum256(resp.Body) == r.Digest && len(resp.Body) <= MaxManifest:
		r.gate.Keep(r.Access, q.Credential, resp.Body)
		return Consent{Size: int64(len(resp.Body)), Exact: true}, nil
	case resp.Header.Get("Docker-Content-Digest") == "sha256:"+r.Digest.String():
		return Consent{}, origin.ErrUncacheable // such as a signed manifest of schema 1
	}
	return Consent{}, origin.ErrNotContent
}

// send returns the consent that the headers of the response to q imply.
func (r *request) send(ctx context.Context, q origin.Request) (Consent, error) {
	resp, err := r.gate.Origin.Do(ctx, q)
	if err != nil {
		return Consent{}, err
	}
	defer resp.Body.Close()
	size, _ := strconv.ParseInt(resp.Header.Get("Content-Length"), 10, 64) // 0 if it is unknown
	if resp.StatusCode == http.StatusPartialContent {
		_, size, _ = origin.ContentRange(resp.Header)
		defer time.AfterFunc(drainTimeout, func() { resp.Body.Close() }).Stop()
		io.CopyN(io.Discard, resp.Body, 1) // so that the connection is reused
	} else if resp.StatusCode != http.StatusOK {
		return Consent{}, origin.ErrNotContent
	}
	reported := resp.Header.Get("Docker-Content-Digest")
	exact := reported == "sha256:"+r.Digest.String()
	if !exact && !r.PlainFile && (strings.HasPrefix(reported, "sha256:") || origin.IsWebPage(resp.Header)) {
		return Consent{}, origin.NotContent(q, resp)
	}
	return Consent{Size: max(size, 0), Exact: exact}, nil
}
