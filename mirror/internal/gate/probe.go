package gate

import (
	"context"
	"crypto/sha256"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// startCheck asks the origin for its consent, unless the request has already done so.
func (r *request) startCheck() *call[Consent] {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.check == nil {
		r.check, _ = start(r.gate, r.Host, func(ctx context.Context) (consent Consent, err error) {
			sent := time.Now()
			credential, err := r.gate.negotiate(r.Access, func(c origin.Credential, _ bool) (err error) {
				if consent, err = r.probe(ctx, c); origin.Missing(err) {
					r.revokeBlob(c)
				}
				if err == nil && !consent.Exact {
					return errUnconfirmed
				}
				return err
			})
			consent.Credential, consent.Time = credential, sent
			return consent, err
		})
	}
	return r.check
}

// revokeBlob records that the origin no longer has the blob in this scope for credential c.
func (r *request) revokeBlob(c origin.Credential) {
	if len(r.gate.Ledger.Revoke(r.Scope, r.gate.principal(r.Access, c), r.Digest)) > 0 {
		r.gate.Cache.Reannounce(r.Digest)
	}
}

// probe checks that the origin would send the content in response to credential c.
func (r *request) probe(ctx context.Context, c origin.Credential) (Consent, error) {
	q := origin.Request{Method: http.MethodHead, URL: r.URL, Header: r.Header, Credential: c, Repository: r.Repository}
	if r.manifest {
		return r.probeManifest(ctx, q)
	}
	if !r.gate.noHead.Has(r.Host) {
		consent, err := r.send(ctx, q)
		if s := origin.Status(err); s == 0 || origin.Unavailable(err) && s != http.StatusNotImplemented {
			return consent, err
		}
	}
	// Some registries reject HEAD for blobs, or redirect to storage that does. So GET decides, which
	// also has an error body for the client.
	q.Method, q.Header = http.MethodGet, http.Header{"Range": {"bytes=0-0"}}
	consent, err := r.send(ctx, q)
	if origin.Status(err) == http.StatusRequestedRangeNotSatisfiable {
		return Consent{}, nil // the blob is empty
	}
	if err == nil && !r.gate.noHead.Has(r.Host) {
		r.gate.noHead.Put(r.Host, struct{}{})
	}
	return consent, err
}

// probeManifest uses HEAD, which registries do not count against rate limits, if there is a copy.
// Otherwise, or if HEAD is inconclusive, it downloads the manifest.
func (r *request) probeManifest(ctx context.Context, q origin.Request) (Consent, error) {
	if r.gate.stored(r.Digest) || r.gate.Cache.OnPeers(ctx, r.Digest) {
		if consent, err := r.send(ctx, q); consent.Exact || err != nil && !origin.RejectsHead(err) {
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
