package gate

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"io"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
)

// candidate is a copy of a blob with what is known about it.
type candidate struct {
	cache.Copy
	provenance.Record
	// exposed means that anyone can read the copy, because an open overlay offers it.
	exposed bool
}

// allow reports whether the request may use a copy. Consent is nil while the origin is unavailable.
func (r *request) allow(ctx context.Context, consent *Consent, copy cache.Copy) bool {
	c, ok := r.describe(ctx, copy)
	if !ok {
		return false
	}
	if consent == nil {
		ok = r.allowInOutage(ctx, c)
	} else if consent, ok = r.allowWithConsent(ctx, consent, c); ok && consent != nil && !c.Peer && !c.Partial {
		r.gate.prove(r.Digest, r.grants(*consent)...)
	}
	r.mu.Lock()
	r.unconfirmed = r.unconfirmed || (ok && consent == nil)
	r.mu.Unlock()
	switch {
	case ok && c.Peer && c.Known():
		r.gate.merge(r.Digest, c.Record)
	case ok && c.Peer && consent == nil && !c.exposed:
		// The grant under which the download has started does not cover these bytes.
		r.gate.Ledger.Start(r.Digest, provenance.Grant{Principal: nobody, Time: time.Now()})
	}
	return ok
}

// describe returns the provenance of a copy. It returns false if a peer fails to report it.
func (r *request) describe(ctx context.Context, copy cache.Copy) (c candidate, ok bool) {
	c.Copy = copy
	switch {
	case !c.Peer:
		if c.Record = r.gate.Ledger.Get(r.Digest); !c.Partial {
			c.Pending = nil
		}
		c.exposed = !r.gate.cfg.Private && c.Shared && !c.Known()
	case !r.gate.cfg.Private:
		c.exposed = true
	default:
		data, err := copy.Record(ctx, provenanceKind)
		c.Record, ok = r.gate.parsePeerRecord(data)
		return c, ok && err == nil
	}
	return c, true
}

// allowWithConsent checks that the consent is for this blob, and that the origin has the blob. It
// returns the consent that has decided, which is nil if the origin turned out to be unavailable.
func (r *request) allowWithConsent(ctx context.Context, consent *Consent, c candidate) (*Consent, bool) {
	if !consent.inherited {
		return consent, r.matches(consent, c) && r.originHas(ctx, consent, c)
	}
	pending := c.Pending != nil && c.Pending.Scope == r.Scope
	coversPending := func() bool { return pending && r.includes(*c.Pending, consent.Credential) }
	if c.exposed || r.covers(c.Record, consent.Credential) || coversPending() {
		return consent, true
	}
	checked, allowed, err := r.startCheck().await(ctx, r.gate.staleAfter(r.Access), func(failure error) bool {
		r.throttled.Store(origin.Throttled(failure))
		return r.allowInOutage(ctx, c)
	})
	switch {
	case allowed || err != nil:
		return nil, allowed
	case checked.Credential != consent.Credential:
		return nil, false // the download would be recorded under the inherited credential
	case (pending || c.In(r.Scope)) && checked.Size == c.Size:
		return &checked, true
	}
	return r.allowWithConsent(ctx, &checked, c)
}

// covers reports whether a record shows that the blob is in the request's scope, and that the
// origin gives it to credential c if it gives c anything there.
func (r *request) covers(record provenance.Record, c origin.Credential) bool {
	if !record.In(r.Scope) {
		return false
	}
	location, _ := record.At(r.Scope)
	return location.Public || r.isKnownReader(c) ||
		slices.ContainsFunc(record.Grants, func(g provenance.Grant) bool { return r.includes(g, c) })
}

// includes is like covers for one grant.
func (r *request) includes(g provenance.Grant, c origin.Credential) bool {
	own := g.Principal == r.gate.principal(r.Access, c) && !r.gate.responses.Expired(g.Time)
	return g.Scope == r.Scope && (own || g.Principal == provenance.Everyone || r.isKnownReader(c))
}

func (r *request) isKnownReader(c origin.Credential) bool {
	return !c.Anonymous() && r.gate.admittedHere(r.gate.subject(r.Access, c), ever)
}

// matches reports whether a consent is for this blob. Object stores report no digest, but a sign-in
// page does not happen to have the size of a large blob.
func (r *request) matches(consent *Consent, c candidate) bool {
	sameLargeSize := c.Size == consent.Size && c.Size > sampleSize
	return consent.Exact || sameLargeSize || c.exposed || r.resumes(consent, c)
}

// originHas reports whether the origin has proven that it has the blob, or need not.
func (r *request) originHas(ctx context.Context, consent *Consent, c candidate) bool {
	switch {
	case c.From(r.originID()), c.Pending != nil && c.Pending.Origin == r.originID():
		return true
	case r.PlainFile && !(c.Peer && c.exposed):
		return c.Pending == nil && (r.stillPublic(ctx, c) || !c.Known()) && r.sample(ctx, consent, c)
	case c.exposed, r.stillPublic(ctx, c):
		return true
	case c.Known() || c.Pending != nil:
		return false // it is private, and from another origin
	}
	return r.Trusted || (!r.manifest && r.sample(ctx, consent, c))
}

// stillPublic reports whether a copy has a grant for everyone that no refusal overrides.
func (r *request) stillPublic(ctx context.Context, c candidate) bool {
	return slices.ContainsFunc(c.Grants, func(g provenance.Grant) bool {
		return g.Principal == provenance.Everyone && r.reaches(g) && !r.gate.suspended(ctx, subjectOf(g), g.Time)
	})
}

// reaches reports whether the client may reach the origin of a grant. What a registry on the
// loopback interface gives to everyone is not for the clients of other origins, which may be
// remote.
func (r *request) reaches(g provenance.Grant) bool {
	return !r.gate.Origin.IsLocal(g.Origin) || r.gate.Origin.IsLocal(r.originID())
}

// resumes reports whether a copy is left from a download of the same client, or of anyone if it is
// public.
func (r *request) resumes(consent *Consent, c candidate) bool {
	own := r.grant(*consent)
	same := func(g provenance.Grant) bool {
		return g.Scope == own.Scope && (g.Principal == own.Principal || g.Principal == provenance.Everyone)
	}
	samePending := c.Pending != nil && same(*c.Pending)
	return c.Partial && (samePending || slices.ContainsFunc(c.Grants, same))
}

const (
	sampleSize    = 64 << 10
	sampleTimeout = 10 * time.Second
	// minSampleSymbols is the number of distinct bytes below which a sample might be guessed.
	minSampleSymbols = 200
)

// sample has the origin prove that it has a copy's bytes, by sending those at a secret offset. The
// offset is the same each time, so that retrying does not help. A file that is no larger than a
// sample comes from the origin once instead.
func (r *request) sample(ctx context.Context, consent *Consent, c candidate) bool {
	if c.Size <= sampleSize || c.Partial {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	sum := sha256.Sum256(append([]byte(r.gate.secret), r.Digest[:]...))
	offset := int64(binary.BigEndian.Uint64(sum[:]) % uint64(c.Size-sampleSize))
	want, got := make([]byte, sampleSize), make([]byte, sampleSize)
	if c.ReadAt(ctx, want, offset) != nil {
		return false
	}
	if symbols := slices.Compact(slices.Sorted(slices.Values(want))); len(symbols) < minSampleSymbols && !c.Public() {
		return false
	}
	q := r.originRequest(consent.Credential)
	d, err := r.gate.Origin.Open(ctx, q, offset, offset+sampleSize, consent.Size)
	if err != nil {
		return false
	}
	defer d.Close()
	n, err := io.ReadFull(d, got)
	r.gate.countReceived(n)
	if err != nil {
		return false
	}
	equal := d.Size == c.Size && bytes.Equal(want, got)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mismatch = !equal && !c.Peer
	return equal
}
