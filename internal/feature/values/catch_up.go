package values

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A node becomes the root of a key before the previous root has noticed and sent it the value. To
// avoid reporting such a value as absent, the new root asks its successors for the key: they were
// its roots before. Successors that are new themselves do not count.

const (
	// catchUpTime is how long a node counts as new.
	catchUpTime = 45 * time.Second
	// catchUpQuiet is how long a node remains new after it has received a value from before its
	// start, and maxCatchUpTime bounds these extensions.
	catchUpQuiet   = 10 * time.Second
	maxCatchUpTime = 10 * time.Minute
	// consultTimeout bounds one round of queries to successors.
	consultTimeout = 2 * time.Second
	// consultFraction is the share of a read's time that all rounds may take. The rest is left for the
	// reply, which counts toward the reader's quorum even if it is unsure.
	consultFraction = 0.9
	// maxConsulted is the number of successors that a root asks for one key.
	maxConsulted = 32
	// maxSettledKeys limits the keys for which a new node remembers having consulted its successors.
	maxSettledKeys = 4096
)

// catchUp tracks whether values may still be on their way to this node.
type catchUp struct {
	mu       sync.Mutex
	started  time.Time       // when the node became a member; zero before
	newUntil time.Time       // see isNew
	lastJoin time.Time       // when a neighbor last appeared; it may end a partition
	settled  map[string]bool // keys for which the new node has consulted its successors
}

func (c *catchUp) start(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.started, c.newUntil, c.settled = now, now.Add(catchUpTime), nil
}

// isNew reports whether the node may not yet have received the values that it is responsible for.
func (c *catchUp) isNew(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isNewLocked(now)
}

func (c *catchUp) isNewLocked(now time.Time) bool {
	return c.started.IsZero() || now.Before(c.newUntil)
}

// received records the arrival of a value for a key that had none.
func (c *catchUp) received(put, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	until := now.Add(catchUpQuiet)
	if put.Before(c.started) && until.After(c.newUntil) && until.Sub(c.started) < maxCatchUpTime {
		c.newUntil = until
	}
}

func (c *catchUp) neighborJoined(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastJoin = now
}

// shouldConsult reports whether to ask the successors before answering a read. A new node asks even
// if it has a value, which may be from its previous run.
func (c *catchUp) shouldConsult(key string, stored bool, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isNewLocked(now) && !c.settled[key] {
		return true
	}
	if !c.isNewLocked(now) {
		c.settled = nil
	}
	return !stored && now.Sub(c.lastJoin) < catchUpTime
}

func (c *catchUp) settle(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.settled == nil || len(c.settled) == maxSettledKeys {
		c.settled = make(map[string]bool)
	}
	c.settled[key] = true
}

// consult fetches the value of key from this node's successors for the salted key at, in rounds of
// growing size. It reports whether all of them answered, up to the first that is not new.
func (s *Service) consult(ctx context.Context, key string, at idspace.ID) (complete bool) {
	ctx, cancel := s.node.WithTimeFraction(ctx, consultFraction)
	defer cancel()
	successors := closestFirst(s.neighborIDs(), at)
	asked := 0
	for round := numSuccessors; asked < len(successors); round *= 2 {
		if asked == maxConsulted {
			return false
		}
		some := successors[asked:min(asked+round, len(successors), maxConsulted)]
		asked += len(some)
		replies := s.fetch(ctx, key, at, some)
		last := slices.IndexFunc(replies, func(r *wire.ValueReply) bool { return r == nil || !r.Unsure })
		if last >= 0 && replies[last] == nil {
			return false
		}
		if last >= 0 {
			break
		}
	}
	s.catchUp.settle(key)
	return true
}

// fetch asks nodes for the value of key, and stores what they have. It returns each node's reply,
// or nil if the node did not answer or its value could not be stored.
func (s *Service) fetch(ctx context.Context, key string, at idspace.ID, nodes []idspace.ID) []*wire.ValueReply {
	ctx, cancel := context.WithTimeout(ctx, consultTimeout)
	defer cancel()
	replies := make([]*wire.ValueReply, len(nodes))
	var calls sync.WaitGroup
	for i, id := range nodes {
		calls.Go(func() {
			r, err := s.askNode(ctx, id, &wire.ValueRequest{Key: []byte(key), Here: true})
			if errors.Is(err, overlay.ErrNoRoute) { // It has handed its values to the nodes after it.
				r, err = &wire.ValueReply{Unsure: true}, nil
			}
			if err == nil && len(r.Value) > 0 {
				_, err = s.accept(ctx, key, Offer{Bytes: r.Value, Put: putTime(r.AgeS), Version: plausible(r.Version), By: id}, arrival{at: at})
			}
			if err == nil {
				replies[i] = r
			}
		})
	}
	calls.Wait()
	return replies
}

// closestFirst returns the nodes in the order in which they would be the root of key.
func closestFirst(nodes []idspace.ID, key idspace.ID) []idspace.ID {
	return slices.SortedFunc(slices.Values(nodes), func(a, b idspace.ID) int {
		switch {
		case a == b:
			return 0
		case idspace.Hex.Closer(a, b, key):
			return -1
		}
		return 1
	})
}
