package cache

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

// When many machines want a new blob at the same time, one of them downloads it from the origin.
// The root of the blob's GUID elects the first that claims it, for as long as it renews the claim.

const (
	claimTTL     = 6 * time.Second
	claimRenewal = 2 * time.Second
	claimTimeout = time.Second
	maxClaims    = 100_000
	// claimQuota is the number of claims and renewals that a root records for a machine in claimTTL.
	claimQuota = 4096
	// maxClaimants is the number of machines whose quotas a root tracks.
	maxClaimants = 10_000
	// These bound the bytes of a request, of its zone, and of the addresses that a root keeps.
	maxClaimSize = 64 << 10
	maxZoneSize  = 256
	maxAddrsSize = 1024
)

// Claims handles claims at the root of a blob's GUID.
type Claims struct {
	mu      sync.Mutex
	holders *lru.TTLMap[tapestry.GUID, peer.AddrInfo]
	quotas  quotas

	queues queues
}

// quotas counts the requests of each machine, in periods of claimTTL.
type quotas struct{ used *lru.TTLMap[peer.ID, *int] }

// take counts a request, and reports whether it is within the limit.
func (q *quotas) take(p peer.ID, limit int) bool {
	if q.used == nil {
		q.used = lru.NewTTLMap[peer.ID, *int](maxClaimants, claimTTL)
	}
	used, ok := q.used.Get(p)
	if !ok {
		used = new(int)
		q.used.Put(p, used)
	}
	*used++
	return *used <= limit
}

// claimRequest is the message to the root, as JSON.
type claimRequest struct {
	By     peer.AddrInfo `json:"by"`
	Over   bool          `json:"over,omitempty"` // By gives up the claim
	Failed []tapestry.ID `json:"failed,omitempty"`
	// Queue asks for a predecessor instead. The protocol requires Over with it.
	Queue bool   `json:"queue,omitempty"`
	Zone  string `json:"zone,omitempty"` // of By, with Queue
}

// Deliver responds to a claim with the machine that holds it, or with a place in the queue.
func (c *Claims) Deliver(_ context.Context, in tapestry.Message) ([]byte, error) {
	var q claimRequest
	if len(in.Payload) > maxClaimSize || json.Unmarshal(in.Payload, &q) != nil || q.By.ID.Validate() != nil || len(q.Zone) > maxZoneSize {
		return nil, errors.New("want a claim")
	}
	if !in.From.IsZero() && tapestry.NodeIDFromPeer(q.By.ID) != in.From {
		return nil, errors.New("want a claim in the sender's own name")
	}
	q.By = trimAddrs(q.By)
	if q.Queue {
		return json.Marshal(c.queues.join(queueKey{in.Key, strings.ToLower(strings.Trim(q.Zone, "/"))}, q.By))
	}
	return json.Marshal(c.take(in.Key, q))
}

// trimAddrs returns p with those of its addresses that fit into maxAddrsSize.
func trimAddrs(p peer.AddrInfo) peer.AddrInfo {
	trimmed, left := peer.AddrInfo{ID: p.ID}, maxAddrsSize
	for _, addr := range p.Addrs {
		if size := len(addr.String()); 0 < size && size <= left {
			trimmed.Addrs = append(trimmed.Addrs, addr)
			left -= size
		}
	}
	return trimmed
}

// take returns the holder of the claim. A machine beyond its quota gets a free claim too, but
// nobody is referred to it.
func (c *Claims) take(g tapestry.GUID, q claimRequest) peer.AddrInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.holders == nil {
		c.holders = lru.NewTTLMap[tapestry.GUID, peer.AddrInfo](maxClaims, claimTTL)
	}
	holder, held := c.holders.Get(g)
	mine := holder.ID == q.By.ID
	switch {
	case q.Over:
		if mine {
			c.holders.Remove(g)
		}
	case held && !mine && !slices.Contains(q.Failed, tapestry.NodeIDFromPeer(holder.ID)):
		return holder
	case c.quotas.take(q.By.ID, claimQuota):
		c.holders.Put(g, q.By)
	}
	return q.By
}

// claim reports whether this machine gets the claim, and otherwise sets d.holder. If the root does
// not respond in time, this machine acts as the holder.
func (d *download) claim(ctx context.Context) (mine bool) {
	began := time.Now()
	asking, done := d.withinBudget(ctx)
	holder, err := d.sendClaim(asking, claimRequest{Failed: d.excluded.list()})
	taken := err == nil && holder.ID != d.peers.host.ID()
	done(taken && d.usable(holder.ID))
	if taken {
		d.holder = holder
		d.remember(holder)
		if d.rtt == 0 {
			d.rtt = time.Since(began)
		}
		if !d.usable(holder.ID) { // the next claim replaces it
			d.excluded.add(holder.ID)
		}
		return false
	}
	if d.endClaim != nil { // It is being renewed.
		return true
	}
	ctx, d.endClaim = context.WithCancel(ctx)
	d.group.Go(func() {
		for job.Sleep(ctx, claimRenewal) {
			d.sendClaim(ctx, claimRequest{}) // after a failure, the next renewal follows soon
		}
	})
	return true
}

func (d *download) sendClaim(ctx context.Context, q claimRequest) (holder peer.AddrInfo, err error) {
	reply, err := d.peers.askRoot(ctx, d.digest, q)
	if err == nil {
		err = json.Unmarshal(reply, &holder)
	}
	return holder, err
}

// askRoot sends a request to the root of the GUID of d.
func (c *peerClient) askRoot(ctx context.Context, d Digest, q claimRequest) (reply []byte, err error) {
	q.By = *host.InfoFromHost(c.host)
	text, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, claimTimeout)
	defer cancel()
	delivery, err := c.node.RouteToNode(ctx, guid(d), c.app, text, tapestry.Surrogate)
	return delivery.Reply, err
}

// releaseClaim gives up the claim, if this machine holds it. If it has stored the blob, it lets the
// claim expire instead, for the machines that have just looked for the blob without success.
func (d *download) releaseClaim(stored bool) {
	if d.endClaim == nil {
		return
	}
	if d.endClaim(); !stored {
		d.sendClaim(d.group.Context(), claimRequest{Over: true}) // after a failure, it expires soon
	}
}
