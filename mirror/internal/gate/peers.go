package gate

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
	"github.com/tapestry-dolr/tapestry/mirror/internal/urlcache"
)

// The kinds of records that peers request.
const (
	responseKind   = "answer"
	provenanceKind = "provenance"
	locationKind   = "location"
)

const (
	// peerTimeout bounds the search for a response that this machine lacks.
	peerTimeout = 1500 * time.Millisecond
	// recheckTimeout bounds the search for something newer than what this machine has.
	recheckTimeout = 300 * time.Millisecond
)

// shares reports whether peers may know of a response.
func (g *Gate) shares(n responses.Name) bool { return g.cfg.Private || !n.Private }

// exchanges reports whether this machine and its peers exchange the records of a scope or URL.
func (g *Gate) exchanges(where string) bool { return g.cfg.Private && !g.Origin.IsLocal(where) }

// hides reports whether peers must not get the cache's copy of a blob.
func (g *Gate) hides(d blobs.Digest) bool {
	r, ok := g.Ledger.Get(d).Without(g.Origin.IsLocal)
	public := r.Public() || (r.Pending != nil && r.Pending.Principal == provenance.Everyone && g.Ledger.Public(d))
	return !ok || !(g.cfg.Private || public)
}

// store persists a response for a scope or URL, and announces it. It reports whether it has
// succeeded.
func (g *Gate) store(where string, n responses.Name, r responses.Response) bool {
	r.Header, r.Local = storableHeader(r.Header), g.Origin.IsLocal(where)
	evicted, err := g.responses.Put(n, r)
	if err != nil {
		logger.Warnw("cannot store a response for outages", "error", err)
		if r.Status >= 400 && r.Status != http.StatusForbidden {
			g.discard(n) // the previous response is no longer true
		}
	}
	for _, old := range evicted {
		g.withdraw(old.Digest)
	}
	worthAnnouncing := g.cfg.Private || (r.Status < 400 && !r.Lasting())
	if g.shares(n) && !r.Local && worthAnnouncing && !g.announced.Has(n.Digest) {
		g.announced.Put(n.Digest, struct{}{})
		g.Cache.Announce(n.Digest)
	}
	return err == nil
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
		if r, _ := g.responses.Get(n); g.shares(n) && !r.Local {
			all = append(all, n.Digest)
		}
	}
	return all
}

// record returns a record for a peer. An open overlay gets none, because a stored response may be
// from a scope that has since become private.
func (g *Gate) record(kind string, d blobs.Digest) (data []byte, ok bool) {
	select {
	case <-g.opened:
	default:
		return nil, false
	}
	var err error
	switch {
	case !g.cfg.Private:
		return nil, false
	case kind == responseKind:
		r, ok := g.responses.Get(responses.Name{Digest: d})
		if !ok {
			r, ok = g.responses.Get(responses.Name{Digest: d, Private: true})
		}
		if !ok || r.Local {
			g.withdraw(d)
			return nil, false
		}
		data, err = r.Share()
	case kind == urlcache.RecordKind, kind == urlcache.AwaitedKind:
		r, ok := g.URLs.Record(kind, d)
		if !ok || r.Local {
			return nil, false
		}
		data, err = r.Share()
	case kind == provenanceKind:
		r := g.Ledger.Get(d)
		if g.stored(d) {
			r.Pending = nil // the peer would get the complete copy, which Pending does not describe
		}
		if r, ok = r.Without(g.Origin.IsLocal); !ok {
			return nil, false
		}
		data, err = json.Marshal(r)
	case kind == locationKind:
		blob, ok := g.locations.Get(d)
		r, _ := g.Ledger.Get(blob).Without(g.Origin.IsLocal)
		if !ok || !r.Known() {
			g.locations.Remove(d)
			return nil, false
		}
		r.Pending = nil
		data, err = json.Marshal(r)
	default:
		return nil, false
	}
	return data, err == nil
}

// latest returns the latest response of this machine and, in a private overlay, of its peers. It
// waits up to timeout for peers, but only briefly if this machine has a response.
func (g *Gate) latest(ctx context.Context, where string, n responses.Name, timeout time.Duration) (best Result, found bool) {
	if r, ok := g.responses.Get(n); ok {
		best, found = Result{Response: r}, true
	}
	if !g.exchanges(where) {
		return best, found
	}
	if found {
		timeout = recheckTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	asked := time.Now()
	for _, data := range g.Cache.AskPeers(ctx, n.Digest, responseKind) {
		if r, ok := responses.ParseShared(data, asked); ok && g.responses.Valid(r.Response) && (!found || r.Time.After(best.Time)) {
			best, found = Result{Response: r.Response}, true
		}
	}
	return best, found
}
