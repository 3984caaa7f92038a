package values

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// handoverTimeout bounds handing a value to one node.
	handoverTimeout = 2 * time.Second
	// maxHandoverRefusals is the number of nodes that may refuse a value before it is given up.
	maxHandoverRefusals = 16
)

var errCutOff = errors.New("this node has lost its neighbors")

// HandOver makes this node refuse further values, and has each stored value confirmed by a node
// that is not leaving. That node does the same if it leaves, so a value survives any number of
// concurrent leaves. HandOver retries unreachable nodes until ctx is done. It is no error if all
// neighbors are leaving too.
//
// Earlier confirmations do not count, because those nodes may have begun to leave since.
func (s *Service) HandOver(ctx context.Context) error {
	s.leaving.Store(true)
	keys := s.store.Keys()
	total, backoff := len(keys), job.Backoff{Min: 50 * time.Millisecond, Max: time.Second}
	for {
		failed := s.handOverOnce(ctx, keys)
		if len(failed) == 0 {
			return nil
		}
		keys = slices.Sorted(maps.Keys(failed))
		final := !slices.ContainsFunc(keys, func(key string) bool { return !isRefusal(failed[key]) })
		if final || !job.Sleep(ctx, backoff.Next()) {
			return fmt.Errorf("no other node has confirmed %d of %d stored values: %w", len(keys), total, failed[keys[0]])
		}
	}
}

// handOverOnce offers the values of keys to the current neighbors, and returns the failures by key.
func (s *Service) handOverOnce(ctx context.Context, keys []string) map[string]error {
	neighbors := s.neighborIDs()
	cutOff := len(neighbors) == 0 && (s.node.P2P.MayBeCutOff(resyncInterval) || s.node.P2P.IsSeeking())
	c := &copier{Service: s, timeout: handoverTimeout, handover: true}
	var mu sync.Mutex
	failed := make(map[string]error)
	overlay.CallEach(keys, maxConcurrentSends, func(key string) {
		err := errCutOff
		if !cutOff {
			err = c.handOver(ctx, key, neighbors)
		}
		if err != nil {
			mu.Lock()
			defer mu.Unlock()
			failed[key] = err
		}
	})
	return failed
}

// handOver passes one value to the next root of each salted key whose root is this node. If there
// is no such key, it uses the key to which this node is closest.
func (c *copier) handOver(ctx context.Context, key string, neighbors []idspace.ID) (err error) {
	v, ok := c.store.Value(key, time.Now())
	if !ok {
		return nil
	}
	salted := c.salted(key)
	ranks := make([]int, len(salted)) // number of neighbors that are closer to each salted key
	for i, at := range salted {
		for _, id := range neighbors {
			if idspace.Hex.Closer(id, c.node.Self, at) {
				ranks[i]++
			}
		}
	}
	var holders []idspace.ID
	for i, at := range salted {
		if ranks[i] == 0 || (len(holders) == 0 && ranks[i] == slices.Min(ranks)) {
			holders, err = c.handToFirst(ctx, key, v, closestFirst(neighbors, at), holders)
		}
	}
	if len(holders) > 0 {
		return nil
	}
	if _, ok := c.store.Value(key, time.Now()); !ok { // It has expired in transit.
		return nil
	}
	return err
}

// handToFirst passes v to the first of the candidates that accepts it, and adds that node to
// holders. If there is none, it returns the first error of a candidate that is not leaving.
func (c *copier) handToFirst(ctx context.Context, key string, v Value, candidates, holders []idspace.ID) ([]idspace.ID, error) {
	var errs []error
	for _, id := range candidates {
		var err error
		switch {
		case slices.Contains(holders, id):
			return holders, nil
		case ctx.Err() != nil:
			return holders, ctx.Err()
		case c.copy(ctx, key, v, target{node: id}, &err):
			return append(holders, id), nil
		case !isRemote(err, errLeaving):
			errs = append(errs, err)
		}
		if len(errs) == maxHandoverRefusals {
			break
		}
	}
	return holders, cmp.Or(errs...)
}
