package cache

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/recent"
)

// If n machines looked for the end of a chain at once, all but one would find it taken each time,
// which costs n² connections. They form a queue at the root of the blob's GUID instead. The root
// tells each machine its predecessor, and the machine waits until that one has data.

const (
	// queueTTL is how long a root remembers the last machine in a queue.
	queueTTL  = 6 * time.Second
	maxQueues = 1024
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
	last   *recent.Map[queueKey, *peer.AddrInfo]
	length *recent.Map[tapestry.GUID, int]
}

type queueKey struct {
	guid tapestry.GUID
	zone string
}

// join appends p to a queue.
func (q *queues) join(key queueKey, p peer.AddrInfo) place {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.last == nil {
		q.last = recent.NewMap[queueKey, *peer.AddrInfo](maxQueues, queueTTL)
		q.length = recent.NewMap[tapestry.GUID, int](maxQueues, queueTTL)
	}
	after, _ := q.last.Get(key)
	length, _ := q.length.Get(key.guid)
	q.last.Put(key, &p)
	q.length.Put(key.guid, length+1)
	return place{after, length + 1}
}

// mayQueue reports whether the download may join the queue. One that has data could be ahead of its
// predecessor, and a private one serves no successor.
func (d *download) mayQueue() bool {
	return !d.queued && d.file.Have() == 0 && !d.private(d.digest)
}

// queue joins the queue for the blob, and returns a stream to the predecessor once that has data.
// Without a predecessor it starts at a peer that has referred it in the round r. It returns nil if
// the root has no queues, or if a peer fails or takes too long. The search started at began.
func (d *download) queue(ctx context.Context, r *round, began time.Time) *peerStream {
	d.queued = true
	var at place
	reply, err := d.askRoot(ctx, claimRequest{Queue: true, Over: true, Zone: d.cfg.Zone})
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
	ctx, cancel := context.WithDeadline(ctx, began.Add(timeout))
	defer cancel()
	// Each attempt starts at the predecessor. A peer that it refers to may since have joined the queue
	// behind this machine, and the two would wait for each other.
	for {
		s, retry := d.joinChainAt(ctx, r, *at.After)
		if !retry || !job.Sleep(ctx, retryDelay) {
			return s
		}
	}
}

// joinChainAt asks p for the blob or, if p has a follower, the last machine that follows it. retry
// reports that this one has no data yet, or no room for a stream.
func (d *download) joinChainAt(ctx context.Context, r *round, p peer.AddrInfo) (s *peerStream, retry bool) {
	for asked := map[peer.ID]bool{}; !asked[p.ID] && len(asked) < maxKnown && d.usable(p.ID); {
		asked[p.ID] = true
		s, err := d.connect(ctx, p, bulkPath, joinWait)
		refused := new(refusal)
		switch {
		case err == nil, ctx.Err() != nil:
			return s, false
		case errors.Is(err, tapestry.ErrBusy):
			return nil, true
		case !errors.As(err, &refused) || !refused.temporary():
			d.fail(p.ID)
			return nil, false
		case len(refused.instead) == 0:
			return nil, true
		}
		if d.remember(p); !slices.ContainsFunc(r.referrers, func(o peer.AddrInfo) bool { return o.ID == p.ID }) {
			r.referrers = append(r.referrers, p)
		}
		p = refused.instead[len(refused.instead)-1] // its follower
	}
	return nil, false
}
