package gate

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
)

const (
	// nobody is the principal of a download from peers that starts without an origin's consent.
	nobody provenance.Principal = "nobody"
	// mixed is that of a download that adds an origin's bytes to others, which it has not confirmed.
	mixed provenance.Principal = "mixed"
)

// request is one client's request for a Content. A download that it starts may outlive it.
type request struct {
	gate *Gate
	Content
	manifest bool
	// recalled is the consent that a stored response implies, if the request has come with one.
	recalled Consent
	// pulled is the start of the pull that this request confirms, or zero for that of a client.
	pulled time.Time
	// throttled means that the origin has responded with 429, so that the client is no reader.
	throttled atomic.Bool

	mu      sync.Mutex
	check   *call[Consent] // the request for the origin's consent, once started
	failure error          // the latest error of the origin
	// unconfirmed means that a copy was used without the origin's word that it is in this scope.
	unconfirmed bool
	mismatch    bool // the origin's file differs from the local copy
}

// run calls use with a blob that the client may have. If direct is set, use must not read a copy.
func (r *request) run(ctx context.Context, use func(b cache.Blob, direct bool) error) error {
	g := r.gate
	g.serving.add(r.clientKey(), 1)
	defer g.serving.add(r.clientKey(), -1)
	if r.Consent != nil && r.Consent.stale {
		r.recalled = *r.Consent
		r.Consent = nil
		if use(r.blob(nil), false) == nil {
			return nil
		}
	}
	if r.Consent == nil {
		var served bool
		consent, handled, err := r.startCheck().await(ctx, g.staleAfter(r.Access), func(failure error) bool {
			r.throttled.Store(origin.Throttled(failure))
			served = use(r.blob(nil), false) == nil
			return served || g.needsLogin(ctx, r.Access)
		})
		switch {
		case served:
			return nil
		case handled:
			return g.askForLogin(r.Host, err)
		case err != nil:
			return err
		}
		r.mu.Lock()
		r.Consent = &consent
		r.mu.Unlock()
	}
	if !r.Consent.public.IsZero() {
		g.public.Put(publicKey{r.Scope, r.Digest.String()}, r.Consent.public)
	}
	if !g.cfg.Private && !r.manifest {
		awaitClassification(ctx, r.classify(*r.Consent)) // peers can follow only a public download
		return r.runWithConsent(ctx, use)
	}
	if err := r.runWithConsent(ctx, use); err != nil {
		return err
	}
	done := r.classify(*r.Consent) // not earlier, because a peer's record may have the result
	if r.manifest {
		awaitClassification(ctx, done)
	}
	return nil
}

func (r *request) runWithConsent(ctx context.Context, use func(b cache.Blob, direct bool) error) error {
	err := use(r.blob(r.Consent), false)
	r.mu.Lock()
	failure, mismatch := r.failure, r.mismatch
	r.mu.Unlock()
	switch {
	case err == nil || ctx.Err() != nil || errors.Is(err, cache.ErrTooLarge):
		return err
	case mismatch && r.PlainFile:
		return blobs.ErrWrong
	case failure == nil && !errors.Is(err, blobs.ErrWrong):
		// No copy may be used, the cache has failed, or the error is that of another client's download.
		b := r.blob(r.Consent)
		b.Origin = &source{request: r, credential: r.Consent.Credential, proof: true}
		return use(b, true)
	case r.Consent.inherited && origin.Denied(failure) && r.Consent.Credential != r.Client:
		// The manifest is public, but this part is not. Start over with all credentials.
		again := &request{gate: r.gate, Content: r.Content, manifest: r.manifest}
		again.Consent = nil
		return again.run(ctx, use)
	}
	return err
}

// consent returns the consent that the request has, or nil.
func (r *request) consent() *Consent {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.Consent
}

// scopeConsent returns the request's consent. That of an outage grants nothing, but spares the
// requests that follow the wait for the origin.
func (r *request) scopeConsent() Consent {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Consent != nil {
		return *r.Consent
	}
	c := r.recalled
	c.stale = true
	return c
}

// originID names the origin in provenance records.
func (r *request) originID() string {
	if r.PlainFile {
		return r.Scope
	}
	return r.Host
}

// originRequest returns a request for the content, without a method.
func (r *request) originRequest(c origin.Credential) origin.Request {
	return origin.Request{URL: r.URL, Header: r.Header, Credential: c, Repository: r.Repository}
}

func (r *request) grant(c Consent) provenance.Grant {
	return provenance.Grant{Origin: r.originID(), Scope: r.Scope, Principal: r.gate.principal(r.Access, c.Credential), Time: c.Time}
}

// grants returns the grants that a consent implies, the widest first.
func (r *request) grants(c Consent) []provenance.Grant {
	if public, ok := r.publicGrant(); ok {
		return []provenance.Grant{public, r.grant(c)}
	}
	return []provenance.Grant{r.grant(c)}
}

// blob describes the content to the cache. Without consent, the origin is not used.
func (r *request) blob(consent *Consent) cache.Blob {
	b := cache.Blob{
		Digest: r.Digest, OriginID: r.originID(), Set: r.Set, ListSet: r.ListSet,
		Allow:   func(ctx context.Context, c cache.Copy) bool { return r.allow(ctx, consent, c) },
		Started: func() { r.started(consent) },
		Done:    func() { r.done(consent) },
	}
	if consent != nil {
		b.Origin = &source{request: r, credential: consent.Credential}
		b.SizeHint = consent.Size
		if !consent.inherited {
			b.Size = consent.Size
		}
	}
	return b
}

// confirmed reports whether consent covers all bytes that the request has used.
func (r *request) confirmed(consent *Consent) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return consent != nil && !r.unconfirmed
}

// started records who may read a download before it is complete.
func (r *request) started(consent *Consent) {
	r.mu.Lock()
	resumed := r.unconfirmed
	r.mu.Unlock()
	old := r.gate.Ledger.Get(r.Digest).Pending
	pending := provenance.Grant{Principal: nobody, Time: time.Now()}
	switch {
	case r.confirmed(consent):
		pending = r.grants(*consent)[0]
	case consent != nil:
		pending.Principal = mixed
	case resumed && (old == nil || old.Principal != provenance.Everyone):
		return // the copy stays private; allow accounts for the bytes that peers add
	}
	r.gate.Ledger.Start(r.Digest, pending)
}

// done records the provenance of a completed download.
func (r *request) done(consent *Consent) {
	record := r.gate.Ledger.Get(r.Digest)
	public := record.Pending != nil && (record.Pending.Principal == nobody || record.Pending.Principal == provenance.Everyone)
	switch {
	case r.confirmed(consent):
		r.gate.prove(r.Digest, r.grants(*consent)...)
	case consent != nil || r.gate.cfg.Private || record.Known() || !public:
		r.gate.prove(r.Digest) // allow has recorded any grants of the peers
	default:
		r.gate.prove(r.Digest, provenance.Grant{Time: time.Now()}) // a peer gives it to everyone
	}
}
