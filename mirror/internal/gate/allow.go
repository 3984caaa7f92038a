package gate

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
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

func isLocal(_ context.Context, c cache.Copy) bool { return !c.Peer }

// allow reports whether the request may use a copy. Consent is nil while the origin is unavailable.
func (r *request) allow(ctx context.Context, consent *Consent, copy cache.Copy) bool {
	c, ok := r.describe(ctx, copy)
	if !ok {
		return false
	}
	if consent == nil {
		ok = r.allowInOutage(ctx, nil, c)
	} else if consent, ok = r.allowWithConsent(ctx, consent, c); ok && consent != nil && !c.Peer && !c.Partial {
		r.gate.prove(r.Digest, r.grant(*consent))
	}
	r.mu.Lock()
	r.unconfirmed = r.unconfirmed || ok && consent == nil
	r.mu.Unlock()
	if ok && c.Peer && len(c.Grants) > 0 {
		r.gate.prove(r.Digest, slices.DeleteFunc(c.Grants, func(g provenance.Grant) bool { return r.gate.refusedHere(g.Scope, g.Principal) })...)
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
	case !c.Released:
		data, err := copy.Record(ctx, provenanceKind)
		if err != nil || json.Unmarshal(data, &c.Record) != nil {
			return c, false
		}
	}
	return c, true
}

// allowWithConsent checks that the consent is for this blob, and that the origin has the blob. It
// returns the consent that has decided, which is nil if the origin turned out to be unavailable.
func (r *request) allowWithConsent(ctx context.Context, consent *Consent, c candidate) (*Consent, bool) {
	if consent.ticket {
		if c.exposed || c.In(r.Scope) || c.Pending != nil && c.Pending.Scope == r.Scope {
			return consent, true
		}
		checked, allowed, err := await(ctx, r.gate, r.Host, r.startCheck(), func() bool { return r.allowInOutage(ctx, consent, c) })
		if allowed || err != nil {
			return nil, allowed
		}
		if checked.Credential != consent.Credential {
			return nil, false // the download would be recorded under the ticket's credential
		}
		consent = &checked
	}
	// Object stores report no digest. A sign-in page does not happen to have the size of a large blob.
	if !consent.Exact && (c.Size != consent.Size || c.Size <= sampleSize) && !c.exposed && !r.resumes(consent, c) {
		return nil, false
	}
	switch {
	case c.From(r.originID()), c.Pending != nil && c.Pending.Origin == r.originID():
		return consent, true
	case r.PlainFile && !(c.Peer && c.exposed):
		return consent, c.Pending == nil && (c.Public() || !c.Known()) && r.sample(ctx, consent, c)
	case c.exposed, c.Public():
		return consent, true
	case c.Known() || c.Pending != nil:
		return nil, false // it is private, and from another origin
	}
	return consent, r.Trusted || !r.manifest && r.sample(ctx, consent, c)
}

// resumes reports whether a copy is left from a download of the same client, or of anyone if it is
// public.
func (r *request) resumes(consent *Consent, c candidate) bool {
	own := r.grant(*consent)
	same := func(g provenance.Grant) bool {
		return g.Scope == own.Scope && (g.Principal == own.Principal || g.Principal == provenance.Everyone)
	}
	return c.Partial && (c.Pending != nil && same(*c.Pending) || slices.ContainsFunc(c.Grants, same))
}

// allowInOutage reports whether earlier decisions of origins let the client have a copy. The ticket
// may be nil.
func (r *request) allowInOutage(ctx context.Context, ticket *Consent, c candidate) bool {
	g := r.gate
	credentials := g.Origin.Candidates(r.Host, r.Client)
	for _, grant := range slices.Backward(c.Grants) {
		i := slices.IndexFunc(credentials, func(c origin.Credential) bool { return g.principal(r.Access, c) == grant.Principal })
		// The grant may be from another repository: runtimes do not pull a base layer twice.
		if grant.Principal != provenance.Everyone && (i < 0 || grant.Origin != r.originID() || g.responses.Expired(grant.Time)) ||
			grant.Scope != "" && g.refusedSince(ctx, grant.Scope, grant.Principal, grant.Time) {
			continue
		}
		if grant.Scope == "" && r.refused(credentials) {
			continue
		}
		if i >= 0 && grant.Scope == r.Scope {
			r.mu.Lock()
			r.granted = &Consent{Credential: credentials[i], Time: grant.Time}
			r.mu.Unlock()
		}
		return true
	}
	if c.Known() || c.Pending != nil && c.Pending.Principal != nobody {
		return c.Partial && c.Pending != nil && c.Pending.Principal == provenance.Everyone
	}
	// In a release without provenance, a tag vouched for all parts of its image. Its tags still do.
	vouched := ticket != nil && ticket.legacy
	return g.cfg.Origin.Offline || vouched || (c.exposed || c.Partial && !g.cfg.Private && c.Pending != nil) && !r.refused(credentials)
}

// refused reports whether the origin has refused all of these credentials in the request's scope.
func (r *request) refused(credentials []origin.Credential) bool {
	return !slices.ContainsFunc(credentials, func(c origin.Credential) bool {
		return !r.gate.refusedHere(r.Scope, r.gate.principal(r.Access, c))
	})
}

const (
	sampleSize    = 64 << 10
	sampleTimeout = 10 * time.Second
	// minSampleSymbols is the number of distinct bytes below which a sample might be guessed.
	minSampleSymbols = 200
)

// sample has the origin prove that it has a copy's bytes, by sending those at a secret offset. The
// offset is the same each time, so that retrying does not help.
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
	q := origin.Request{URL: r.URL, Credential: consent.Credential, Repository: r.Repository}
	d, err := r.gate.Origin.Open(ctx, q, offset, offset+sampleSize, consent.Size)
	if err != nil {
		return false
	}
	defer d.Close()
	n, err := io.ReadFull(d, got)
	r.gate.cfg.Cache.Meter.Origin.Add(float64(n))
	if err != nil {
		return false
	}
	equal := d.Size == c.Size && bytes.Equal(want, got)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mismatch = !equal && !c.Peer
	return equal
}
