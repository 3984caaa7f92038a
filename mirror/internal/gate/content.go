package gate

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
)

// MaxManifest is the size limit of a manifest, as in registries and runtimes.
const MaxManifest = 4 << 20

// Content is a blob that a client requests.
type Content struct {
	Access
	Digest blobs.Digest
	URL    string
	Header http.Header
	// Consent is set if the origin has already named this content to the client.
	Consent *Consent
	// Trusted means that the operator has chosen the origin, so its word proves that it has a blob
	// of unknown provenance.
	Trusted bool
	// PlainFile means that URL does not contain the digest, so it may refer to other content.
	PlainFile bool
	// Set and ListSet are those of cache.Blob.
	Set     string
	ListSet func(context.Context) ([]cache.Member, error)
}

// Consent is an origin's permission for a client to read in a scope.
type Consent struct {
	Credential origin.Credential
	Time       time.Time
	// Size is that of the content, or 0 if it is unknown.
	Size int64
	// Exact means that the origin has confirmed the digest.
	Exact bool

	inherited bool // the consent is for a manifest that names the content
	stale     bool // the origin is unavailable
	migrated  bool
	public    time.Time // as in Result
	// existed accepts the tokens that are newer than the content.
	existed origin.Freshness
	// reused means that the token may have been older than the request.
	reused bool
}

// partTTL is how long the consent for a manifest covers its parts.
const partTTL = 5 * time.Minute

// rangeTTL is how long the consent for a range of a blob covers further ranges.
const rangeTTL = 10 * time.Second

type clientKey struct {
	scope  string
	client origin.Fingerprint
}

// contentKey names a blob as one client requests it.
type contentKey struct {
	clientKey
	digest blobs.Digest
}

func (a Access) clientKey() clientKey { return clientKey{a.Scope, a.Client.Fingerprint()} }

func (a Access) contentKey(d blobs.Digest) contentKey { return contentKey{a.clientKey(), d} }

// ExtendConsent lets one request for a part inherit the consent for its tag or manifest, which
// saves the origin a request. That is no proof that the part is in the scope, because anyone may
// have written the manifest.
func (g *Gate) ExtendConsent(a Access, consent Consent, d blobs.Digest, size int64) {
	key := a.contentKey(d)
	if !consent.stale {
		g.named.Put(key, consent.Time)
	}
	g.extended.Put(key, Consent{
		Credential: consent.Credential, Time: consent.Time, Size: size, inherited: true, stale: consent.stale, migrated: consent.migrated,
		existed: origin.Since(consent.Time),
	})
}

// ExtendTagConsent is ExtendConsent for the manifest that the origin itself has named in r.
func (g *Gate) ExtendTagConsent(a Access, r Result, d blobs.Digest) {
	g.ExtendConsent(a, r.Consent(), d, 0)
	if !r.public.IsZero() {
		g.public.Put(publicKey{a.Scope, d.String()}, r.public)
	}
}

// inheritConsent sets c.Consent if an earlier consent extends to the request.
func (g *Gate) inheritConsent(c *Content, consume bool) {
	key := c.contentKey(c.Digest)
	t, ok := g.extended.Get(key)
	if !ok && !consume && !c.PlainFile {
		t, ok = g.ranges.Get(key)
	}
	if ok && c.Consent == nil && g.stillApplies(c.Access, t) {
		c.Consent = &t
	}
	if consume {
		g.extended.Remove(key)
	}
}

// stillApplies reports whether an earlier consent may be inherited despite the refusals since then.
func (g *Gate) stillApplies(a Access, earlier Consent) bool {
	ignoresRefusals := earlier.stale && !earlier.migrated
	return ignoresRefusals || !g.refusedHere(g.subject(a, earlier.Credential), earlier.Time)
}

// Serve responds to a GET or HEAD request for a blob. The caller has set Content-Type and Etag.
// Serve returns an error only if it has written nothing.
func (g *Gate) Serve(w http.ResponseWriter, r *http.Request, c Content) error {
	if err := g.identify(r.Context(), c.Access); err != nil {
		return err
	}
	if r.Method == http.MethodGet {
		g.inheritConsent(&c, r.Header.Get("Range") == "")
	}
	req := &request{gate: g, Content: c}
	return req.run(r.Context(), func(b cache.Blob, direct bool) error {
		consent := req.consent()
		if c.Consent == nil && consent != nil && r.Header.Get("Range") != "" {
			g.ranges.Put(c.contentKey(c.Digest), *consent)
		}
		if r.Method == http.MethodHead && consent != nil && consent.Size > 0 {
			// Only the size is needed, and the origin has just sent it.
			http.ServeContent(w, r, "", time.Time{}, io.NewSectionReader(bytes.NewReader(nil), 0, consent.Size))
			return nil
		}
		if direct {
			return g.Cache.ServeDirect(w, r, b)
		}
		return g.Cache.Serve(w, r, b)
	})
}

// ReadManifest returns a verified manifest. It also returns the consent under which the client gets
// it. Unless inherit is set, it asks the origin even if an earlier consent extends to it.
func (g *Gate) ReadManifest(ctx context.Context, c Content, inherit bool) (data []byte, consent Consent, err error) {
	if err := g.identify(ctx, c.Access); err != nil {
		return nil, Consent{}, err
	}
	if inherit {
		g.inheritConsent(&c, true)
	}
	req := &request{gate: g, Content: c, manifest: true}
	err = req.run(ctx, func(b cache.Blob, direct bool) (err error) {
		if !direct {
			data, err = g.Cache.ReadAll(ctx, b, MaxManifest)
			return err
		}
		body, size, err := b.Origin.Open(ctx, 0, 0)
		if err != nil {
			return err
		}
		defer body.Close()
		if size > MaxManifest {
			return cache.ErrTooLarge
		}
		if data, err = io.ReadAll(io.LimitReader(body, MaxManifest)); err == nil && sha256.Sum256(data) != c.Digest {
			err = origin.ErrNotContent
		}
		g.countReceived(len(data))
		return err
	})
	return data, req.scopeConsent(), err
}

// Keep caches a manifest that the origin has just sent in response to credential c.
func (g *Gate) Keep(a Access, c origin.Credential, data []byte) {
	d := blobs.Digest(sha256.Sum256(data))
	g.countReceived(len(data))
	g.prove(d, provenance.Grant{Origin: a.Host, Scope: a.Scope, Principal: g.principal(a, c), Time: time.Now()})
	if err := g.Cache.Put(d, data); err != nil && !errors.Is(err, blobs.ErrNoRoom) {
		logger.Infow("cannot cache a manifest", "sha256", d, "error", err)
	}
}

// CountServed counts the bytes of a response that the caller has written.
func (g *Gate) CountServed(n int) { g.cfg.Cache.Meter.Served.Add(float64(n)) }

// countReceived counts bytes from an origin that have not passed through the cache.
func (g *Gate) countReceived[N int | int64](n N) { g.cfg.Cache.Meter.Origin.Add(float64(n)) }

// CountFromOrigin counts the body of a result as received from the origin, unless it was stored.
func (g *Gate) CountFromOrigin(r Result) {
	if !r.Stale {
		g.countReceived(len(r.Body))
	}
}
