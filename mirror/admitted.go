package mirror

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

const (
	// askAgain is for how long an origin is not asked again whether a client may have something.
	askAgain = 5 * time.Minute
	// maxAdmitted is how many answers are remembered.
	maxAdmitted = 100_000
)

// admitted remembers what clients may have of which repository. That must be known for each file:
// somebody may ask for a file of another repository that happens to be here.
type admitted struct {
	remember time.Duration
	grants   *lru.Cache[wish, grant]
	refused  memory[wish] // the origin's latest response was not the content
	named    memory[wish] // part of a manifest that the client may have

	// Registries are not required to verify that a manifest's layers exist in its repository. So a
	// manifest does not vouch for content that was granted only with credentials, and only in other
	// repositories.
	restricted *lru.Cache[blobs.Digest, struct{}] // granted to a client with credentials
	located    *lru.Cache[location, struct{}]
}

// client is whoever has the same authorization for a repository.
type client struct {
	repository
	authorization [sha256.Size]byte
}

// wish is a file that a client wants.
type wish struct {
	client
	blobs.Digest
	// manifest keeps the two kinds of content apart. A registry accepts any bytes as a blob, so
	// access to a blob must not make the mirror trust those bytes as a manifest.
	manifest bool
}

// location records that an origin has granted content in a repository. The zero repository stands
// for content that was granted without credentials.
type location struct {
	repository
	blobs.Digest
}

// grant is an origin's consent to a wish.
type grant struct {
	at time.Time
	// size, if not 0, limits the grant to content of this many bytes. It is set if the origin's
	// response did not prove the digest, and so may have been something other than the content.
	size int64
}

func newAdmitted(remember time.Duration) *admitted {
	return &admitted{
		remember:   remember,
		grants:     newCache[wish, grant](maxAdmitted),
		refused:    newMemory[wish](maxAdmitted, remember),
		named:      newMemory[wish](maxAdmitted, remember),
		restricted: newCache[blobs.Digest, struct{}](maxAdmitted),
		located:    newCache[location, struct{}](maxAdmitted),
	}
}

func clientOf(repo repository, r *http.Request) client {
	return client{repo, sha256.Sum256([]byte(r.Header.Get("Authorization")))}
}

func (c client) anonymous() bool { return c.authorization == sha256.Sum256(nil) }

// granted returns the grant for w, if it is younger than maxAge.
func (a *admitted) granted(w wish, maxAge time.Duration) (grant, bool) {
	g, ok := a.grants.Get(w)
	return g, ok && time.Since(g.at) < min(maxAge, a.remember)
}

// noteGrant records the origin's consent to w. See grant for size.
func (a *admitted) noteGrant(w wish, size int64) {
	a.grants.Add(w, grant{time.Now(), size})
	a.refused.last.Remove(w)
	switch {
	case !w.anonymous():
		a.restricted.Add(w.Digest, struct{}{})
	case size == 0:
		a.located.Add(location{Digest: w.Digest}, struct{}{})
	}
	a.located.Add(location{w.repository, w.Digest}, struct{}{})
}

// noteFailure records that the origin responded to w with err, so that an outage does not undo a
// refusal. A 401 that is due to an unavailable token server is no refusal.
func (a *admitted) noteFailure(w wish, err error) {
	if !down(err) && !errors.Is(err, errTokenServer) {
		a.refused.note(w)
	}
	if denied(err) {
		a.grants.Remove(w)
	}
}

// noteManifest records the parts of a manifest that a client may have.
func (a *admitted) noteManifest(c client, document []byte) {
	parts, areManifests := manifestParts(document)
	for _, d := range parts {
		a.named.note(wish{c, d, areManifests})
	}
}

// duringOutage returns the grant that applies to w while the origin is unavailable: an earlier one,
// or the one implied by a manifest that the client may have.
func (a *admitted) duringOutage(w wish) (grant, bool) {
	if g, ok := a.granted(w, a.remember); ok {
		return g, true
	}
	foreign := a.restricted.Contains(w.Digest) &&
		!a.located.Contains(location{w.repository, w.Digest}) && !a.located.Contains(location{Digest: w.Digest})
	return grant{}, a.named.has(w, a.remember) && !a.refused.has(w, a.remember) && !foreign
}

// admit returns an error if the origin does not let a client have a manifest or blob. Otherwise it
// sets c.size from the grant.
func (m *Mirror) admit(ctx context.Context, c *content) error {
	w := wish{c.client, c.digest, c.manifest}
	if g, ok := m.admitted.granted(w, askAgain); ok {
		c.size = g.size
		return nil
	}
	earlier, known := m.admitted.duringOutage(w)
	size, err := m.askConsent(ctx, *c, known)
	switch {
	case err == nil:
		m.admitted.noteGrant(w, size)
		c.size = size
	case down(err) && known:
		logger.Infow("an origin does not answer: what it has said before counts", "origin", c.client.host, "error", err)
		c.size = earlier.size
		return nil
	default:
		m.admitted.noteFailure(w, err)
	}
	return err
}

// askConsent checks that the origin would send c to the client, and returns the size for the grant.
// A status of 200 is not enough, because sign-in pages have it too.
func (m *Mirror) askConsent(ctx context.Context, c content, known bool) (size int64, err error) {
	q := question{method: http.MethodHead, at: c.origin, header: c.header}
	got, err := m.askSoon(ctx, q, known)
	if err != nil {
		return 0, err
	}
	got.Body.Close()
	d, hasDigest := contentDigest(got.Header)
	switch {
	case got.StatusCode != http.StatusOK, hasDigest && d != c.digest:
		return 0, errNotContent
	case hasDigest:
		return 0, nil
	case got.ContentLength > sample && !isWebPage(got.Header):
		// The object stores to which registries redirect send no digest. Another response will not
		// happen to have the exact size of a large blob.
		return got.ContentLength, nil
	}
	q.method = http.MethodGet
	if err = m.verifyAtOrigin(ctx, q, c.digest, known); err != nil && down(err) && isWebPage(got.Header) {
		err = fmt.Errorf("%w: %w", errNotContent, err) // the origin has just responded: no outage
	}
	return 0, err
}

// verifyAtOrigin downloads small content from the origin and checks its digest.
func (m *Mirror) verifyAtOrigin(ctx context.Context, q question, want blobs.Digest, known bool) error {
	got, err := m.askSoon(ctx, q, known)
	if err != nil {
		return err
	}
	defer got.Body.Close()
	defer time.AfterFunc(answerTime, func() { got.Body.Close() }).Stop()
	if got.ContentLength > maxManifest {
		return errUnverified
	}
	hash := sha256.New()
	n, err := io.Copy(hash, io.LimitReader(got.Body, maxManifest+1))
	switch {
	case err != nil:
		return err
	case n > maxManifest:
		return errUnverified
	case blobs.Digest(hash.Sum(nil)) != want:
		return errNotContent
	}
	return nil
}

var (
	// errNotContent reports a successful response that is not what was requested.
	errNotContent = errors.New("the origin sent something other than the requested content, such as a sign-in page")
	// errUnverified reports a response that is too large to verify in advance. The client gets the
	// origin's own response, which needs no grant.
	errUnverified = errors.New("the origin reports neither the digest nor the size of the content")
)

// authorizationOf returns what an origin needs to know of a client.
func authorizationOf(r *http.Request) http.Header {
	header := http.Header{}
	if a := r.Header.Get("Authorization"); a != "" {
		header.Set("Authorization", a)
	}
	return header
}
