package gate

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
)

// Runtimes do not request the parts of an image that they have, so the mirror asks the origin about
// those itself. Otherwise their copies could not be used during an outage.

const (
	// confirmDelay is the interval at which a confirmation checks whether its client has finished.
	confirmDelay = time.Second
	// confirmRetry is the first delay after a failure of the origin. It doubles up to partTTL.
	confirmRetry     = 5 * time.Second
	maxConfirmations = 1000
	confirmWorkers   = 4 // per manifest
	maxIndexDepth    = 4
	// maxParts limits the parts of one confirmation. Runtimes mount at most about 128 layers.
	maxParts = 1024
	// confirmTimeout bounds a confirmation, which may have to download layers as proof.
	confirmTimeout = 30 * time.Minute
)

// PartsFunc returns what a manifest names.
type PartsFunc func(manifest []byte) (manifests, layers []Content)

// confirmation is the background work for one manifest.
type confirmation struct {
	gate       *Gate
	credential origin.Credential
	pulled     time.Time // when the origin consented
	parts      PartsFunc
	seen       map[blobs.Digest]bool
	listed     int         // parts so far
	failed     atomic.Bool // the origin was unavailable
	absent     atomic.Bool // a part had no local copy
}

// Confirm has the origin confirm, in the background, that a manifest and its parts are in their
// scope. It skips those that the client requests itself, and those of which there is no copy.
func (g *Gate) Confirm(manifest Content, consent Consent, parts PartsFunc) {
	key := manifest.contentKey(manifest.Digest)
	public := g.isPublic(manifest.Access)
	if then, ok := g.confirmed.Get(key); ok && then == public {
		return
	}
	g.startConfirmation(manifest, consent, parts, len(g.cfg.Cache.Shared) > 0)
}

// startConfirmation starts the work of Confirm. If recheck is set, parts without a copy get another
// chance once the shared directories have been listed again.
func (g *Gate) startConfirmation(manifest Content, consent Consent, parts PartsFunc, recheck bool) {
	key := manifest.contentKey(manifest.Digest)
	public := g.isPublic(manifest.Access)
	g.mu.Lock()
	defer g.mu.Unlock()
	if consent.stale || g.confirming[key] || len(g.confirming) >= maxConfirmations {
		return
	}
	g.confirming[key] = true
	g.group.Go(func() {
		ctx, cancel := context.WithTimeout(g.group.Context(), confirmTimeout)
		defer cancel()
		g.awaitIdle(ctx, manifest.Access)
		absent := false
		for delay := confirmRetry; ctx.Err() == nil; delay *= 2 {
			c := &confirmation{gate: g, credential: consent.Credential, pulled: consent.Time, parts: parts, seen: map[blobs.Digest]bool{}}
			c.visit(ctx, manifest, maxIndexDepth)
			absent = c.absent.Load()
			if !c.failed.Load() && c.listed > 0 {
				g.confirmed.Put(key, public)
			}
			if !c.failed.Load() || delay > partTTL {
				break
			}
			job.Sleep(ctx, delay)
		}
		g.mu.Lock()
		delete(g.confirming, key)
		g.mu.Unlock()
		if recheck && absent && job.Sleep(ctx, cache.ScanInterval) {
			g.startConfirmation(manifest, consent, parts, false)
		}
	})
}

// awaitIdle waits until a client has no request in progress in its scope.
func (g *Gate) awaitIdle(ctx context.Context, a Access) {
	for range partTTL / confirmDelay {
		if !job.Sleep(ctx, confirmDelay) || g.serving.add(a.clientKey(), 0) == 0 {
			return
		}
	}
}

func (c *confirmation) visit(ctx context.Context, manifest Content, depth int) {
	if depth == 0 || ctx.Err() != nil || c.seen[manifest.Digest] || !c.stored(manifest.Digest) {
		return
	}
	c.seen[manifest.Digest] = true
	c.confirm(ctx, &request{gate: c.gate, Content: manifest, manifest: true, pulled: c.pulled})
	if !c.gate.Ledger.Get(manifest.Digest).In(manifest.Scope) {
		return // asking about its parts would reveal their digests to the origin
	}
	data, err := c.gate.Cache.ReadAll(ctx, cache.LocalBlob(manifest.Digest), MaxManifest)
	if err != nil {
		return // it has been evicted
	}
	manifests, layers := c.parts(data)
	layers = c.limit(layers)
	manifests = c.limit(manifests)
	var wg sync.WaitGroup
	for chunk := range slices.Chunk(layers, len(layers)/confirmWorkers+1) {
		wg.Go(func() {
			for _, layer := range chunk {
				c.confirm(ctx, &request{gate: c.gate, Content: layer, pulled: c.pulled})
			}
		})
	}
	wg.Wait()
	for _, m := range manifests {
		c.visit(ctx, m, depth-1)
	}
}

func (c *confirmation) stored(d blobs.Digest) bool {
	stored := c.gate.stored(d)
	if !stored {
		c.absent.Store(true)
	}
	return stored
}

// limit returns as many of the parts as maxParts still allows.
func (c *confirmation) limit(parts []Content) []Content {
	n := min(len(parts), maxParts-c.listed)
	c.listed += n
	return slices.Clone(parts[:n]) // frees the rest
}

// confirm records what a request of the client for the blob would record.
func (c *confirmation) confirm(ctx context.Context, r *request) {
	if c.failed.Load() || ctx.Err() != nil || !c.needed(ctx, r) {
		return
	}
	check := r.startCheck()
	<-check.done
	err := check.err
	if err == nil {
		r.Consent = &check.result
		err = r.proveCopy(ctx)
		<-r.classify(check.result)
	}
	if origin.Unavailable(err) && !errors.Is(err, blobs.ErrWrong) {
		c.failed.Store(true)
	}
}

func (c *confirmation) needed(ctx context.Context, r *request) bool {
	g := c.gate
	credential := c.credential
	if g.isPublic(r.Access) {
		credential = origin.Credential{} // the blob may be known only from when the scope was private
	}
	covers := func(record provenance.Record) bool { return r.covers(record, credential) }
	switch {
	case covers(g.Ledger.Get(r.Digest)):
		return false
	case c.stored(r.Digest):
		return true
	}
	// In an open overlay, the copies of peers are public.
	return g.cfg.Private && g.Cache.OnPeers(ctx, r.Digest) && !slices.ContainsFunc(r.peerRecords(ctx), covers)
}

// proveCopy has the origin, which has consented, prove that it has the blob. It transfers no copy.
func (r *request) proveCopy(ctx context.Context) error {
	g := r.gate
	var proven atomic.Bool
	b := r.blob(nil)
	b.Allow = func(ctx context.Context, copy cache.Copy) bool {
		c, ok := r.describe(ctx, copy)
		if ok && !c.Partial && c.Pending == nil && !proven.Load() && r.matches(r.Consent, c) && r.originHas(ctx, r.Consent, c) {
			proven.Store(true)
		}
		return false
	}
	_ = g.Cache.Fetch(ctx, b) // It fails, because Allow rejects every copy.
	if proven.Load() {
		g.prove(r.Digest, r.grants(*r.Consent)...)
		return nil
	}
	size, stored := g.Cache.Stat(r.Digest)
	if !stored && r.Consent.Size > sampleSize {
		return nil
	}
	body, _, err := (&source{request: r, credential: r.Consent.Credential, proof: true}).Open(ctx, 0, 0)
	if err != nil {
		return err
	}
	defer body.Close()
	n, err := io.Copy(io.Discard, io.LimitReader(g.cfg.Cache.Limits.Reader(ctx, body), max(size, sampleSize)+1))
	g.countReceived(n)
	return err
}
