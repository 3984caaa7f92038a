package gate

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// A success with credentials does not show whether they were needed. The mirror therefore repeats
// some requests anonymously. If that works, the content is public. If it is refused, the origin has
// chosen this client, who is then admitted to the whole scope.

const (
	// classifyWait is how long a client waits for a classification.
	classifyWait = time.Second
	// classifyPause follows a classification without a result, such as one that exceeds the anonymous
	// quota.
	classifyPause = 30 * time.Second
	// maxClassifyDelay is how long after a success a classification may start and still admit. The
	// scope may have become private in between.
	maxClassifyDelay = 5 * time.Second
	// maxBacklog limits the bytes that the unfinished classifications of a host hold. Each counts as
	// at least minClassifyCost.
	maxBacklog      = 4 * maxBody
	minClassifyCost = maxBacklog / 256
)

// A classification is the anonymous repetition of a request with credentials.
type classification struct {
	Access
	credential origin.Credential
	sent       time.Time // of the request with credentials
	succeeded  time.Time // when the origin consented to that very request; zero if it has not
	size       int       // of the response that repeat holds
	// existed accepts the tokens that are newer than the content.
	existed origin.Freshness
	// conclusive means that whoever gets the same response may read the whole scope.
	conclusive bool
	// repeat sends the anonymous request, and records a success.
	repeat func(context.Context) error
}

// pauseKey names the classifications that pause together.
type pauseKey struct {
	subject
	auxiliary bool
}

// publicKey names something in a scope that an anonymous request has received.
type publicKey struct{ scope, name string }

// publicSince returns the time of a recent anonymous success for name, unless a refusal has
// followed.
func (g *Gate) publicSince(a Access, name string) (t time.Time, ok bool) {
	t, ok = g.public.Get(publicKey{a.Scope, name})
	return t, ok && !g.refusedHere(g.anonymous(a), t)
}

// isPublic reports whether the origin has recently admitted anonymous requests to a's scope.
func (g *Gate) isPublic(a Access) bool {
	return g.admittedHere(g.anonymous(a), time.Now().Add(-hintTTL))
}

// settle applies the result of an earlier classification to c, and reports whether there is one.
func (g *Gate) settle(c classification) bool {
	if c.credential.Anonymous() || c.Personal {
		return true
	}
	s := g.subject(c.Access, c.credential)
	since, private := g.private.Get(s)
	reopened, _ := g.reopened.Get(g.anonymous(c.Access))
	if !private || !reopened.Before(since) {
		return g.paused.Has(pauseKey{s, c.Auxiliary})
	}
	if !c.conclusive || c.succeeded.IsZero() {
		return true // An earlier token must not renew an admission, which would outdate a refusal.
	}
	if !g.admittedHere(s, ever) {
		return g.paused.Has(pauseKey{s, c.Auxiliary})
	}
	g.admit(s, c.sent)
	return true
}

// startClassification runs c in the background, if it is needed. The channel is closed when it has
// ended.
func (g *Gate) startClassification(c classification) <-chan struct{} {
	if c.isRegistry() && c.credential == c.Client && c.Client.Opaque() {
		c.conclusive = false // The client's token may date from when the repository was public.
	}
	done := make(chan struct{})
	if g.settle(c) {
		close(done)
		return done
	}
	// The classifications of a scope take turns, because one often makes the others unnecessary.
	g.mu.Lock()
	defer g.mu.Unlock()
	cost := max(c.size, minClassifyCost)
	if g.backlog.add(c.Host, 0)+cost > maxBacklog {
		close(done)
		return done
	}
	g.backlog.add(c.Host, cost)
	previous := g.classifying[c.Scope]
	g.classifying[c.Scope] = done
	started := g.group.Go(func() {
		defer close(done)
		defer g.backlog.add(c.Host, -cost)
		if previous != nil {
			<-previous
		}
		if !g.settle(c) {
			g.runClassification(c)
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.classifying[c.Scope] == done {
			delete(g.classifying, c.Scope)
		}
	})
	if !started {
		close(done)
	}
	return done
}

func (g *Gate) runClassification(c classification) {
	ctx, cancel := context.WithTimeout(g.group.Context(), callTimeout)
	defer cancel()
	s := g.subject(c.Access, c.credential)
	timely := time.Since(c.succeeded) <= maxClassifyDelay
	err := c.repeat(g.withFreshness(ctx, c.Access, origin.Credential{}, c.existed))
	refused := origin.Denied(err) || (origin.Missing(err) && !isDefinite(err)) // the client has received it
	if refused && !c.Auxiliary {
		g.refuse(c.Access, origin.Credential{})
	}
	consent := responses.Response{Status: http.StatusOK, Time: c.sent}
	switch {
	case err == nil, isDefinite(err):
	case !c.Auxiliary && (refused || isSignIn(err)):
		g.private.Put(s, time.Now())
		if timely && c.conclusive {
			g.admit(s, c.sent)
		} else if timely {
			g.store(s.Scope, s.consent(), consent)
		}
	default:
		g.paused.Put(pauseKey{s, c.Auxiliary}, struct{}{})
		if c.conclusive {
			g.store(s.Scope, s.consent(), consent)
		}
	}
}

// awaitClassification waits briefly for a classification, whose result saves the rest of a pull
// more of them.
func awaitClassification(ctx context.Context, done <-chan struct{}) {
	select {
	case <-done:
	case <-time.After(classifyWait):
	case <-ctx.Done():
	}
}

// classify finds out whether the blob is public, if the origin has given it to a credential.
func (r *request) classify(consent Consent) <-chan struct{} {
	g := r.gate
	repeat := func(ctx context.Context) error {
		location, _ := g.Ledger.Get(r.Digest).At(r.Scope)
		if r.PlainFile || (consent.inherited && location.Public) {
			return nil
		}
		if _, known := g.publicSince(r.Access, r.Digest.String()); !known {
			err := r.probeAnonymously(ctx, consent.Size)
			if consent.inherited && isPlainlyMissing(err) {
				return nil // a manifest may name what the registry lacks
			}
			if err != nil {
				return err
			}
		}
		if grant, ok := r.publicGrant(); ok && g.Ledger.Get(r.Digest).In(r.Scope) {
			g.prove(r.Digest, grant)
		}
		return nil
	}
	c := classification{Access: r.Access, credential: consent.Credential, sent: consent.Time, conclusive: r.conclusive(consent), repeat: repeat}
	c.existed = consent.existed
	if consent.Exact && !consent.reused { // An earlier token may date from when the scope was public.
		c.succeeded = consent.Time
	}
	return g.startClassification(c)
}

// conclusive reports whether a consent for the blob is one for its whole scope.
func (r *request) conclusive(c Consent) bool { return c.Exact && r.isRegistry() }

// probeAnonymously notes that the blob is public, or returns an error. Its size may be 0 for
// unknown.
func (r *request) probeAnonymously(ctx context.Context, size int64) error {
	g := r.gate
	sent := time.Now()
	got, err := r.probe(ctx, origin.Credential{})
	otherSize := got.Size != size && got.Size != 0
	switch {
	case err != nil:
		return err
	case r.conclusive(got):
		g.admit(g.anonymous(r.Access), sent)
	case !got.Exact && (!g.isPublic(r.Access) || otherSize):
		return nil // it may be a sign-in page
	}
	g.public.Put(publicKey{r.Scope, r.Digest.String()}, sent)
	return nil
}

// publicGrant returns the grant for anonymous requests, if a classification has shown the blob to
// be public. It is no proof that the origin has the blob.
func (r *request) publicGrant() (provenance.Grant, bool) {
	t, ok := r.gate.publicSince(r.Access, r.Digest.String())
	return r.grant(Consent{Time: t}), ok
}

// classifyResult finds out whether the response to q is public.
func (g *Gate) classifyResult(q Query, r Result) <-chan struct{} {
	repeat := func(ctx context.Context) error {
		if _, public := g.publicSince(q.Access, q.edition(r.Response)); public {
			g.keep(q, r.Response, g.anonymous(q.Access).Principal)
			return nil
		}
		name := fingerprint(q.Key, r.Response)
		if _, public := g.publicSince(q.Access, name); public {
			if stored, ok := g.Stored(q.Access, origin.Credential{}, q.Key); ok && fingerprint(q.Key, stored) == name {
				return nil
			}
		}
		sent := time.Now()
		got, err := g.fetch(ctx, q, origin.Credential{})
		alsoMissing := isPlainlyMissing(err) && r.Status >= http.StatusBadRequest
		if alsoMissing || errors.Is(err, errRedacted) {
			return nil
		}
		if err != nil {
			return err
		}
		g.public.Put(publicKey{q.Scope, fingerprint(q.Key, got)}, sent)
		if edition := q.edition(got); edition != "" && q.EditionIsPublic(ctx, edition) {
			g.public.Put(publicKey{q.Scope, edition}, sent)
		}
		return nil
	}
	c := classification{Access: q.Access, credential: r.Credential, sent: r.Time, size: len(r.Body), conclusive: q.conclusive(r.Response), repeat: repeat}
	c.existed = g.Origin.FromNow()
	if r.success() {
		c.succeeded = time.Now()
	}
	return g.startClassification(c)
}

// fingerprint identifies a request and the content of its response.
func fingerprint(key responses.Key, r responses.Response) string {
	hash := sha256.New()
	fmt.Fprintf(hash, "%q %d", key, r.Status)
	for _, name := range []string{"Docker-Content-Digest", "X-Linked-Etag", "X-Repo-Commit"} {
		fmt.Fprintf(hash, "%q", r.Header.Get(name))
	}
	hash.Write(r.Body)
	return string(hash.Sum(nil))
}
