package gate

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// The kinds of records that peers request.
const (
	responseKind   = "answer"
	provenanceKind = "provenance"
)

const (
	// peerTimeout bounds the search for a response that this machine lacks.
	peerTimeout = 1500 * time.Millisecond
	// recheckTimeout bounds the search for something newer than what this machine has.
	recheckTimeout = 300 * time.Millisecond
)

// peerResponse is a response as peers exchange it. Their clocks need not agree.
type peerResponse struct {
	responses.Response
	Age time.Duration `json:"age"`
	// Provenance is false in the responses of a release that kept none.
	Provenance bool `json:"provenance"`
}

// shares reports whether peers may have a response.
func (g *Gate) shares(n responses.Name) bool { return g.cfg.Private || !n.Private }

// store persists a response and announces it.
func (g *Gate) store(n responses.Name, r responses.Response) {
	r.Header = storableHeader(r.Header)
	evicted, err := g.responses.Put(n, r)
	if err != nil {
		logger.Warnw("cannot store a response for outages", "error", err)
		if r.Status >= 400 {
			g.discard(n) // the previous response is no longer true
		}
	}
	for _, old := range evicted {
		g.withdraw(old.Digest)
	}
	if g.shares(n) && (g.cfg.Private || r.Status < 400) && !g.announced.Has(n.Digest) {
		g.announced.Put(n.Digest, struct{}{})
		g.Cache.Announce(n.Digest)
	}
}

// discard removes a stored response.
func (g *Gate) discard(n responses.Name) {
	if g.responses.Remove(n) {
		g.withdraw(n.Digest)
	}
}

func (g *Gate) withdraw(d blobs.Digest) {
	g.announced.Remove(d)
	g.Cache.Withdraw(d)
}

// sharedResponses lists the responses to announce at the start.
func (g *Gate) sharedResponses() (all []blobs.Digest) {
	for n := range g.responses.Names() {
		if g.shares(n) {
			all = append(all, n.Digest)
		}
	}
	return all
}

// record returns a record for a peer.
func (g *Gate) record(kind string, d blobs.Digest) (data []byte, ok bool) {
	select {
	case <-g.opened:
	default:
		return nil, false
	}
	var err error
	switch {
	case kind == responseKind:
		r, ok := g.responses.Get(responses.Name{Digest: d})
		if !ok && g.cfg.Private {
			r, ok = g.responses.Get(responses.Name{Digest: d, Private: true})
		}
		if !ok {
			g.withdraw(d)
			return nil, false
		}
		data, err = json.Marshal(peerResponse{r, max(time.Since(r.Time), 0), true})
	case kind == provenanceKind && g.cfg.Private:
		r := g.Ledger.Get(d)
		if g.stored(d) {
			r.Pending = nil // the peer would get the complete copy, which Pending does not describe
		}
		data, err = json.Marshal(r)
	default:
		return nil, false
	}
	return data, err == nil
}

// latest returns the latest response of this machine and, in a private overlay, of its peers. It
// waits up to timeout for peers, but only briefly if this machine has a response.
func (g *Gate) latest(ctx context.Context, n responses.Name, timeout time.Duration) (best Result, found bool) {
	best.Response, found = g.responses.Get(n)
	if !g.cfg.Private {
		return best, found
	}
	if found {
		timeout = recheckTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	asked := time.Now()
	for _, data := range g.Cache.AskPeers(ctx, n.Digest, responseKind) {
		var r peerResponse
		if json.Unmarshal(data, &r) != nil || r.Age < 0 || r.Status < 200 || r.Status > 599 {
			continue
		}
		if r.Time = asked.Add(-r.Age); g.responses.Valid(r.Response) && (!found || r.Time.After(best.Time)) {
			best, found = Result{Response: r.Response, legacy: !r.Provenance}, true
		}
	}
	return best, found
}

// refusedSince reports whether any machine has seen p refused in scope at time t or later.
func (g *Gate) refusedSince(ctx context.Context, scope string, p provenance.Principal, t time.Time) bool {
	refusal, ok := g.latest(ctx, refusalKey(scope).For(string(p)), recheckTimeout)
	return ok && !refusal.Time.Before(t)
}

// lookup returns the latest stored response for key that the client may have. A success for one of
// its credentials outranks a 404 for another, because origins hide private repositories that way.
func (g *Gate) lookup(ctx context.Context, a Access, key responses.Key) (best Result, found bool) {
	candidates := g.Origin.Candidates(a.Host, a.Client)
	if a.Personal && len(candidates) > 1 {
		candidates = candidates[1:]
	}
	results := make([]Result, len(candidates))
	var wg sync.WaitGroup
	for i, c := range candidates {
		wg.Go(func() {
			p := g.principal(a, c)
			r, ok := g.latest(ctx, key.For(string(p)), peerTimeout)
			if !ok && c.Authorization != "" {
				r.Response, ok = g.responses.Get(key.For(c.Authorization))
				r.legacy = true
			}
			if ok && !g.refusedSince(ctx, a.Scope, p, r.Time) {
				results[i] = Result{Response: r.Response, Credential: c, Stale: true, legacy: r.legacy}
			}
		})
	}
	wg.Wait()
	for _, r := range results {
		if r.Status == 0 {
			continue
		}
		success, bestSuccess := r.Status < http.StatusBadRequest, best.Status < http.StatusBadRequest
		if !found || success && !bestSuccess || success == bestSuccess && r.Time.After(best.Time) {
			best, found = r, true
		}
	}
	return best, found
}
