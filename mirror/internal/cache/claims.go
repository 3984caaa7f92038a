package cache

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// When many machines want a new blob at the same time, one of them downloads it from the origin.
// The root of the blob's GUID elects the first that claims it, for as long as it renews the claim.

const (
	claimTTL     = 6 * time.Second
	claimRenewal = 2 * time.Second
	claimTimeout = time.Second
	maxClaims    = 100_000
)

// Claims handles claims at the root of a blob's GUID.
type Claims struct {
	mu sync.Mutex
	of map[tapestry.GUID]claim

	queues queues
}

type claim struct {
	by    peer.AddrInfo
	until time.Time
}

// claimRequest is the message to the root, as JSON.
type claimRequest struct {
	By     peer.AddrInfo `json:"by"`
	Over   bool          `json:"over,omitempty"` // By gives up the claim
	Failed []tapestry.ID `json:"failed,omitempty"`
	// Queue asks for a predecessor instead. Over is set too, so that an older root grants no claim.
	Queue bool   `json:"queue,omitempty"`
	Zone  string `json:"zone,omitempty"` // of By, with Queue
}

// Deliver responds to a claim with the machine that holds it, or with a place in the queue.
func (c *Claims) Deliver(_ context.Context, in tapestry.Message) ([]byte, error) {
	var q claimRequest
	if err := json.Unmarshal(in.Payload, &q); err != nil || q.By.ID.Validate() != nil {
		return nil, errors.New("want a claim")
	}
	if q.Queue {
		return json.Marshal(c.queues.join(queueKey{in.Key, q.Zone}, q.By))
	}
	return json.Marshal(c.take(in.Key, q))
}

// take returns the holder of the claim.
func (c *Claims) take(g tapestry.GUID, q claimRequest) peer.AddrInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	held, known := c.of[g]
	mine := held.by.ID == q.By.ID
	for _, id := range q.Failed {
		known = known && id != tapestry.NodeIDFromPeer(held.by.ID)
	}
	switch {
	case q.Over:
		if mine {
			delete(c.of, g)
		}
		return q.By
	case known && !mine && now.Before(held.until):
		return held.by
	}
	if c.of == nil || len(c.of) >= maxClaims {
		maps.DeleteFunc(c.of, func(_ tapestry.GUID, held claim) bool { return now.After(held.until) })
	}
	if c.of == nil {
		c.of = map[tapestry.GUID]claim{}
	}
	if len(c.of) < maxClaims {
		c.of[g] = claim{q.By, now.Add(claimTTL)}
	}
	return q.By
}

// claim returns the holder of the claim, or true if that is this machine. If the root does not
// respond, this machine acts as the holder.
func (d *download) claim(ctx context.Context) (holder peer.AddrInfo, mine bool) {
	holder, err := d.sendClaim(ctx, claimRequest{Failed: d.failures()})
	if err == nil && holder.ID != d.cfg.Host.ID() {
		if !d.usable(holder.ID) { // the next claim replaces it
			d.fail(holder.ID)
		}
		return holder, false
	}
	d.claimed = true
	d.chains.setPosition(d.digest, true, 0)
	ctx, d.endClaim = context.WithCancel(ctx)
	d.group.Go(func() {
		for job.Sleep(ctx, claimRenewal) {
			d.sendClaim(ctx, claimRequest{}) // after a failure, the next renewal follows soon
		}
	})
	return holder, true
}

func (d *download) sendClaim(ctx context.Context, q claimRequest) (holder peer.AddrInfo, err error) {
	reply, err := d.askRoot(ctx, q)
	if err == nil {
		err = json.Unmarshal(reply, &holder)
	}
	return holder, err
}

func (d *download) askRoot(ctx context.Context, q claimRequest) (reply []byte, err error) {
	q.By = *host.InfoFromHost(d.cfg.Host)
	text, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, claimTimeout)
	defer cancel()
	delivery, err := d.node.RouteToNode(ctx, guid(d.digest), d.cfg.App, text, tapestry.Surrogate)
	return delivery.Reply, err
}

// releaseClaim gives up the claim, if this machine holds it. If it has stored the blob, it lets the
// claim expire instead, for the machines that have just looked for the blob without success.
func (d *download) releaseClaim(stored bool) {
	if !d.claimed {
		return
	}
	if d.endClaim(); !stored {
		d.sendClaim(d.ctx, claimRequest{Over: true}) // after a failure, it expires soon
	}
}
