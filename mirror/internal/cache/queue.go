package cache

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

// If n machines looked for the end of a chain at once, all but one would find it taken each time,
// which costs n² connections. They form a queue at the root of the blob's GUID instead. The root
// tells each machine its predecessor, and the machine waits until that one has data.

const (
	// queueTTL is how long a root remembers the last machine in a queue.
	queueTTL  = 6 * time.Second
	maxQueues = 4096
	// maxPlaces is the number of places that a root remembers, and queueQuota the number that it gives
	// one machine in claimTTL.
	maxPlaces  = 16_384
	queueQuota = 128
	// A machine waits positionDelay longer for each position, up to maxPosition. If the chain grows
	// slowly or is stuck, the machines then do not all turn to the origin at once.
	positionDelay = 200 * time.Millisecond
	maxPosition   = 75
)

// A place is a position in a queue. It is the root's response, as JSON.
type place struct {
	After    *peer.AddrInfo `json:"after,omitempty"` // nil for the first machine of a zone
	Position int            `json:"position"`        // among all zones, from 1
}

// queues holds the queues at a root. Each zone has its own, so that most links stay within a zone.
type queues struct {
	mu     sync.Mutex
	last   *lru.TTLMap[queueKey, *peer.AddrInfo]
	length *lru.TTLMap[tapestry.GUID, int]
	places *lru.TTLMap[placeKey, place]
	quotas quotas
}

type placeKey struct {
	guid tapestry.GUID
	peer peer.ID
}

type queueKey struct {
	guid tapestry.GUID
	zone string
}

// join appends p to a queue. A machine has one place for a blob, and none beyond its quota.
func (q *queues) join(key queueKey, p peer.AddrInfo) place {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.last == nil {
		q.last = lru.NewTTLMap[queueKey, *peer.AddrInfo](maxQueues, queueTTL)
		q.length = lru.NewTTLMap[tapestry.GUID, int](maxQueues, queueTTL)
		q.places = lru.NewTTLMap[placeKey, place](maxPlaces, queueTTL)
	}
	if at, ok := q.places.Get(placeKey{key.guid, p.ID}); ok || !q.quotas.take(p.ID, queueQuota) {
		return at
	}
	after, _ := q.last.Get(key)
	length, _ := q.length.Get(key.guid)
	q.last.Put(key, &p)
	q.length.Put(key.guid, length+1)
	at := place{after, length + 1}
	q.places.Put(placeKey{key.guid, p.ID}, at)
	return at
}

// mayQueue reports whether the download may join the queue. One that has data could be ahead of its
// predecessor, and a private one serves no successor.
func (d *download) mayQueue() bool {
	return !d.queued && d.originErr == nil && d.reach() == 0 && !d.local.private(d.digest)
}

// queue joins the queue for the blob, and returns a stream to the predecessor once that has data.
// Without a predecessor it starts at a peer that has referred it in the round r. It returns nil if
// the root gives it no place, or if a peer fails or takes too long.
func (d *download) queue(ctx context.Context, r *round) *peerStream {
	d.queued = true
	var at place
	reply, err := d.peers.askRoot(ctx, d.digest, claimRequest{Queue: true, Over: true, Zone: d.peers.zone})
	if err == nil && (json.Unmarshal(reply, &at) != nil || at.Position <= 0) {
		return nil
	}
	if at.After == nil {
		at.After = &r.referrers[0]
	}
	timeout := searchTimeout + time.Duration(min(at.Position, maxPosition))*positionDelay
	if r.busy { // A peer has the whole blob, and can serve this machine as a leaf.
		timeout = chainTimeout
	}
	ctx, cancel := context.WithDeadline(ctx, r.began.Add(timeout))
	defer cancel()
	// Each attempt starts at the predecessor. A peer that it refers to may since have joined the queue
	// behind this machine, and the two would wait for each other.
	for {
		next := time.Now().Add(minInterval)
		s, retry := d.joinChainAt(ctx, r, *at.After)
		if !retry || !job.Sleep(ctx, time.Until(next)) {
			return s
		}
	}
}

// joinChainAt asks p for the blob or, if p has a follower, the last machine that follows it. retry
// reports that this one has no data yet, or no room for a stream.
func (d *download) joinChainAt(ctx context.Context, r *round, p peer.AddrInfo) (s *peerStream, retry bool) {
	for asked := map[peer.ID]bool{}; !asked[p.ID] && len(asked) < maxKnown && d.usable(p.ID); {
		asked[p.ID] = true
		if d.remainsStuck(ctx, p) {
			d.excluded.add(p.ID)
			break
		}
		s, err := d.connectTo(ctx, p, bulkPath, joinWait)
		refused := new(refusal)
		errors.As(err, &refused)
		switch {
		case err == nil, ctx.Err() != nil:
			return s, false
		case !d.mayRetry(err) || d.isStuck(p.ID, refused):
			d.excluded.add(p.ID)
			return nil, false
		case len(refused.instead) == 0:
			return nil, true
		}
		d.remember(p)
		r.referrers = appendPeer(r.referrers, p)
		p = refused.follower()
	}
	return nil, false
}
