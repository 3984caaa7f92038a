package cache

import (
	"context"
	"iter"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

// locateTimeout bounds the lookup of peers with a blob.
const locateTimeout = 500 * time.Millisecond

// maxLocations is the number of peers whose locations are remembered.
const maxLocations = 10_000

// A location is what a lookup has reported about a peer.
type location struct {
	zone string
	rtt  time.Duration
}

// locate returns the peers that announce d. Those in this machine's zone come first.
func (c *peerClient) locate(ctx context.Context, d Digest, without ...tapestry.ID) []peer.AddrInfo {
	peers, _ := c.locateWithin(ctx, d, 0, without...)
	return peers
}

// localGrace is how many round trips a lookup waits for more peers after the first local one.
const localGrace = 2

// locateWithin is like locate. If rtts is not 0, it ends that many round trips after it has found a
// peer, and reports whether there may be more.
func (c *peerClient) locateWithin(ctx context.Context, d Digest, rtts int, without ...tapestry.ID) (peers []peer.AddrInfo, more bool) {
	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	opts := []tapestry.LocateOption{tapestry.Limit(maxPeers), tapestry.Without(append(without, c.node.ID())...)}
	if c.zone != "" {
		opts = append(opts, tapestry.Prefer(""))
	}
	search := func(ctx context.Context) iter.Seq2[tapestry.Replica, error] {
		return c.node.LocateObject(ctx, guid(d), c.app, opts...)
	}
	found, more := job.CollectFirst(ctx, search, func(r tapestry.Replica) time.Duration { return time.Duration(rtts) * r.RTT })
	for _, r := range found {
		peers = append(peers, r.Peer)
		c.locations.Add(r.Peer.ID, location{r.Zone, r.RTT})
	}
	return peers, more
}

// inZone reports whether a peer is known to be in this machine's zone.
func (c *peerClient) inZone(p peer.ID) bool {
	at, ok := c.locations.Get(p)
	_, within := replicas.ZoneMatch(c.zone, at.zone)
	return ok && c.zone != "" && within
}

// rtt returns the round-trip time to a peer, or 0 if no lookup has reported it.
func (c *peerClient) rtt(p peer.ID) time.Duration {
	at, _ := c.locations.Get(p)
	return at.rtt
}
