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

// When many machines want a new file at the same time, one of them gets it from the origin. The
// root of the file's GUID says which: the first that claims the file, as long as it repeats its
// claim.

const (
	claimLife  = 6 * time.Second
	claimAgain = 2 * time.Second
	claimTime  = time.Second // for the answer
	maxClaims  = 100_000
)

// Claims answers such claims as the root of a file. A node without a mirror needs it, too, if
// others have one:
//
//	node.Handle(mirror.App, new(mirror.Claims))
type Claims struct {
	mu sync.Mutex
	of map[tapestry.GUID]claim
}

type claim struct {
	by    peer.AddrInfo
	until time.Time
}

// claiming is the message to the root, as JSON.
type claiming struct {
	By     peer.AddrInfo `json:"by"`
	Over   bool          `json:"over,omitempty"` // By has the file now, or has failed
	Failed []tapestry.ID `json:"failed,omitempty"`
}

// Deliver answers a machine that wants to ask the origin of a file, as the root of its GUID. The
// answer is who does so: the machine itself, or another one.
func (c *Claims) Deliver(_ context.Context, in tapestry.Message) ([]byte, error) {
	var q claiming
	if err := json.Unmarshal(in.Payload, &q); err != nil || q.By.ID.Validate() != nil {
		return nil, errors.New("want a claim")
	}
	return json.Marshal(c.take(in.Key, q))
}

// take returns who asks the origin.
func (c *Claims) take(g tapestry.GUID, q claiming) peer.AddrInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	is, known := c.of[g]
	mine := is.by.ID == q.By.ID
	for _, id := range q.Failed {
		known = known && id != tapestry.NodeIDFromPeer(is.by.ID)
	}
	switch {
	case q.Over:
		if mine {
			delete(c.of, g)
		}
		return q.By
	case known && !mine && now.Before(is.until):
		return is.by
	}
	if c.of == nil || len(c.of) >= maxClaims {
		maps.DeleteFunc(c.of, func(_ tapestry.GUID, is claim) bool { return now.After(is.until) })
	}
	if c.of == nil {
		c.of = map[tapestry.GUID]claim{}
	}
	if len(c.of) < maxClaims {
		c.of[g] = claim{q.By, now.Add(claimLife)}
	}
	return q.By
}

// claim reports whether this machine may ask the origin. Otherwise the one that does so is added to
// those to ask. If the root does not answer, this machine asks the origin.
func (s *search) claim(ctx context.Context) bool {
	by, err := s.tell(ctx, claiming{By: *host.InfoFromHost(s.cfg.Host), Failed: s.failures()})
	if err == nil && by.ID != s.cfg.Host.ID() {
		s.add(by)
		return false
	}
	s.claimed = true
	ctx, s.end = context.WithCancel(ctx)
	s.group.Go(func() { s.keepClaim(ctx) })
	return true
}

// tell sends a claim to the root.
func (s *search) tell(ctx context.Context, q claiming) (by peer.AddrInfo, err error) {
	text, err := json.Marshal(q)
	if err != nil {
		return by, err
	}
	ctx, cancel := context.WithTimeout(ctx, claimTime)
	defer cancel()
	d, err := s.node.RouteToNode(ctx, guid(s.digest), s.cfg.App, text, tapestry.Surrogate)
	if err != nil {
		return by, err
	}
	return by, json.Unmarshal(d.Reply, &by)
}

// keepClaim repeats the claim until ctx ends.
func (s *search) keepClaim(ctx context.Context) {
	for job.Sleep(ctx, claimAgain) {
		s.tell(ctx, claiming{By: *host.InfoFromHost(s.cfg.Host)}) // the next one follows soon
	}
}

// release gives up the claim, when the file has arrived or cannot be had.
func (s *search) release() {
	if !s.claimed {
		return
	}
	s.end()
	s.tell(s.ctx, claiming{By: *host.InfoFromHost(s.cfg.Host), Over: true}) // it runs out soon anyway
}
