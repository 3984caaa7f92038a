package watch

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

// Replicas iterates over the successive results of the lookup l, as tapestry.Node.WatchObject does.
func (s *Service) Replicas(ctx context.Context, key pointers.Key, l overlay.Lookup) iter.Seq2[[]overlay.Replica, error] {
	return func(yield func([]overlay.Replica, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var last watchResult
		hadOthers := false // the last list had a server other than this node
		err := s.Watch(ctx, key, func(ctx context.Context) error {
			l, hasStores := l, false
			l.OnStores = func() { hasStores = true }
			replicas, err := s.replicasOf(ctx, key, l, hadOthers)
			if ctx.Err() != nil || s.node.State() >= overlay.StateLeft {
				return context.Canceled
			}
			failure := err
			if errors.Is(err, overlay.ErrIncomplete) {
				failure = nil
			}
			if failure == nil {
				hadOthers = slices.ContainsFunc(replicas, func(r overlay.Replica) bool { return r.ID != s.node.Self })
			}
			changed := last.update(replicas, failure)
			if changed && !yield(replicas, failure) {
				cancel()
			}
			if hasStores {
				return errors.Join(err, errStores)
			}
			return err
		})
		if err != nil {
			yield(nil, &overlay.OpError{Op: "watch", ID: key.GUID, Err: err})
		}
	}
}

// replicasOf returns all results of a lookup. An object without servers is not an error.
// The results may come with overlay.ErrIncomplete.
func (s *Service) replicasOf(ctx context.Context, key pointers.Key, l overlay.Lookup, hadOthers bool) ([]overlay.Replica, error) {
	var replicas []overlay.Replica
	var incomplete error
	l.ReportIncomplete = true
	for r, err := range s.guests.Locate(ctx, key, l) {
		switch {
		case err == nil:
			replicas = append(replicas, r)
		case errors.Is(err, overlay.ErrIncomplete):
			incomplete = err
		case !errors.Is(err, overlay.ErrNotFound):
			return nil, err
		}
	}
	// A dialer needs the local replica of a service even if nothing is known about the others.
	useful := func(r overlay.Replica) bool { return r.ID != s.node.Self || isInternal(key) }
	empty := !slices.ContainsFunc(replicas, useful)
	lostContact := empty && hadOthers && s.neighborsAreSilent()
	// recentlyIsolated also records an isolation, so it runs even if there are replicas.
	isolated := lostContact || s.recentlyIsolated()
	if empty && isolated {
		return nil, &overlay.OpError{Op: "watch", ID: key.GUID, Err: errIsolated}
	}
	return replicas, incomplete
}

var errIsolated = fmt.Errorf("%w: this node has lost its neighbors", overlay.ErrUnknown)

// rejoinTime is how long a node that was isolated may still lack the pointers of its keys.
const rejoinTime = 3 * fastPollInterval

// recentlyIsolated reports whether this node is isolated, or was within rejoinTime. Such a node
// answers its own lookups, so their results say nothing about other servers.
func (s *Service) recentlyIsolated() bool {
	alone := false
	s.node.P2P.Inspect(func(core *node.Node) { alone = core.Tables().Map.Len() == 0 })
	isolated := alone && s.node.Status().Isolated // Status is too costly for every lookup.
	s.mu.Lock()
	defer s.mu.Unlock()
	if isolated {
		s.isolatedAt = time.Now()
	}
	return time.Since(s.isolatedAt) < rejoinTime
}

// neighborsAreSilent reports whether this node has neighbors, but reaches no peer. A node that is
// cut off loses them one by one, and may lose an object's servers first.
func (s *Service) neighborsAreSilent() bool {
	silent, _, _ := s.probe.Do("", func() (any, error) {
		alone := false
		s.node.P2P.Inspect(func(core *node.Node) { alone = core.Tables().Map.Len() == 0 })
		return !alone && !s.node.P2P.StreamDialer.Connected(""), nil
	})
	return silent.(bool)
}

// A watchResult is what a watch has last yielded. The zero value means nothing.
type watchResult struct {
	failed   bool
	replicas map[string]bool // the identity, zone, addresses and URL of each; nil after a failure
}

// update replaces the result, and reports whether it has changed.
func (w *watchResult) update(replicas []overlay.Replica, err error) (changed bool) {
	before := *w
	*w = watchResult{failed: err != nil}
	if err != nil {
		return !before.failed
	}
	w.replicas = map[string]bool{}
	for _, r := range replicas {
		addrs := slices.SortedFunc(slices.Values(r.Peer.Addrs), multiaddr.Multiaddr.Compare)
		w.replicas[fmt.Sprintf("%s %s %q %s %s", r.ID, r.Peer.ID, r.Zone, addrs, r.URL)] = true
	}
	return before.replicas == nil || !maps.Equal(before.replicas, w.replicas)
}
