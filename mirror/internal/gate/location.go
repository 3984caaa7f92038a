package gate

import (
	"context"
	"slices"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// The nearest holders of a blob need not know that it is in a scope: a base layer may be in the
// shared directory of every machine, and confirmed by one. So the members of a private overlay
// announce each blob's locations separately.

// locationDigest returns the digest under which machines announce that a blob is in scope.
func locationDigest(scope string, d blobs.Digest) blobs.Digest {
	return responses.Key{Method: "LOCATION", URL: scope, Body: d.String()}.For("").Digest
}

// prove records grants from an origin that has the blob.
func (g *Gate) prove(d blobs.Digest, grants ...provenance.Grant) {
	g.merge(d, provenance.Record{Grants: grants})
	for _, grant := range grants {
		if !g.exchanges(grant.Scope) {
			continue
		}
		key := locationDigest(grant.Scope, d)
		if known, _ := g.locations.ContainsOrAdd(key, d); !known {
			g.Cache.Announce(key)
		}
	}
}

// merge adds to the record of a blob, and announces the blob if peers may then have it.
func (g *Gate) merge(d blobs.Digest, r provenance.Record) {
	hidden := g.hides(d)
	g.Ledger.Merge(d, r, func(grant provenance.Grant) bool {
		return !g.refusedHere(subjectOf(grant), grant.Time)
	})
	if g.hides(d) != hidden {
		g.Cache.Reannounce(d)
	}
}

// sharedLocations lists the locations to announce at the start.
func (g *Gate) sharedLocations() []blobs.Digest {
	if !g.cfg.Private {
		return nil
	}
	<-g.opened // an eviction from the map uses the cache
	for _, d := range g.Ledger.Digests() {
		for _, scope := range slices.DeleteFunc(g.Ledger.Get(d).Scopes(), g.Origin.IsLocal) {
			g.locations.Add(locationDigest(scope, d), d)
		}
	}
	return g.locations.Keys()
}

// peerRecords returns the records of the peers that know the blob to be in the request's scope.
func (r *request) peerRecords(ctx context.Context) (all []provenance.Record) {
	if !r.gate.exchanges(r.Scope) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	for _, data := range r.gate.Cache.AskPeers(ctx, locationDigest(r.Scope, r.Digest), locationKind) {
		if record, ok := r.gate.parsePeerRecord(data); ok {
			all = append(all, record)
		}
	}
	return all
}

// parsePeerRecord parses a peer's record. The peer's clock may be ahead, so none of its grants
// counts as later than a refusal that stands here.
func (g *Gate) parsePeerRecord(data []byte) (provenance.Record, bool) {
	record, err := provenance.Parse(data)
	record, ok := record.Without(g.Origin.IsLocal)
	backdate := func(grant *provenance.Grant) {
		if refusal, ok := g.localRefusal(subjectOf(*grant)); ok && grant.Time.After(refusal) {
			grant.Time = refusal
		}
	}
	for i := range record.Grants {
		backdate(&record.Grants[i])
	}
	if record.Pending != nil {
		backdate(record.Pending)
	}
	return record, ok && err == nil
}
