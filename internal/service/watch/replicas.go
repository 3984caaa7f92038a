package watch

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

// Replicas iterates over the successive results of the lookup l, as tapestry.Node.WatchObject does.
func (s *Service) Replicas(ctx context.Context, key pointers.Key, l overlay.Lookup) iter.Seq2[[]overlay.Replica, error] {
	return func(yield func([]overlay.Replica, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var last watchResult
		err := s.Watch(ctx, key, func(ctx context.Context) error {
			l, hasStores := l, false
			l.OnStores = func() { hasStores = true }
			replicas, err := s.replicasOf(ctx, key, l)
			if ctx.Err() != nil || s.node.State() >= overlay.StateLeft {
				return context.Canceled
			}
			failure := err
			if errors.Is(err, overlay.ErrIncomplete) {
				failure = nil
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
func (s *Service) replicasOf(ctx context.Context, key pointers.Key, l overlay.Lookup) ([]overlay.Replica, error) {
	var replicas []overlay.Replica
	var incomplete error
	l.ReportIncomplete, l.Prompt = true, true
	for r, err := range s.providers.Locate(ctx, key, l) {
		switch {
		case err == nil:
			replicas = append(replicas, r)
		case errors.Is(err, overlay.ErrIncomplete):
			incomplete = err
		case !errors.Is(err, overlay.ErrNotFound):
			return nil, err
		}
	}
	// A list of only this node says that the other servers are absent. But a dialer needs the local
	// replica of a service even if nothing is known about the others.
	isOther := func(r overlay.Replica) bool { return r.ID != s.node.Self }
	if len(replicas) > 0 && !slices.ContainsFunc(replicas, isOther) && !isInternal(key) {
		if doubt := s.node.Doubt(); doubt != absence.None {
			return nil, &overlay.OpError{Op: "watch", ID: key.GUID, Err: overlay.DoubtError(overlay.ErrUnknown, doubt, absence.None)}
		}
	}
	return replicas, incomplete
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
