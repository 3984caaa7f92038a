package cache

import (
	"context"
	"iter"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
)

// locateTimeout bounds the lookup of peers with a blob.
const locateTimeout = 500 * time.Millisecond

// A location is what a lookup has reported about a peer.
type location struct {
	zone string
	rtt  time.Duration
}

// locate returns the peers that announce d. Those in this machine's zone come first.
func (c *Cache) locate(ctx context.Context, d Digest, without ...tapestry.ID) []peer.AddrInfo {
	peers, _ := c.locateWithin(ctx, d, 0, without...)
	return peers
}

// localGrace is how many round trips a lookup waits for more peers after the first local one.
const localGrace = 2

// locateWithin is like locate. If rtts is not 0, it ends that many round trips after it has found a
// peer, and reports whether there may be more.
func (c *Cache) locateWithin(ctx context.Context, d Digest, rtts int, without ...tapestry.ID) (peers []peer.AddrInfo, more bool) {
	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	opts := []tapestry.LocateOption{tapestry.Limit(maxPeers), tapestry.Without(append(without, c.node.ID())...)}
	if c.cfg.Zone != "" {
		opts = append(opts, tapestry.Prefer(""))
	}
	search := func(ctx context.Context) iter.Seq2[tapestry.Replica, error] {
		return c.node.LocateObject(ctx, guid(d), c.cfg.App, opts...)
	}
	found, more := job.CollectFirst(ctx, search, func(r tapestry.Replica) time.Duration { return time.Duration(rtts) * r.RTT })
	for _, r := range found {
		peers = append(peers, r.Peer)
		c.locations.Add(r.Peer.ID, location{r.Zone, r.RTT})
	}
	return peers, more
}

// inZone reports whether a peer is known to be in this machine's zone.
func (c *Cache) inZone(p peer.ID) bool {
	at, ok := c.locations.Get(p)
	_, within := replicas.ZoneMatch(c.cfg.Zone, at.zone)
	return ok && c.cfg.Zone != "" && within
}
