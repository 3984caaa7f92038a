package watch

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// Replicas iterates over the successive results of the lookup l, as tapestry.Node.WatchObject does.
func (s *Service) Replicas(ctx context.Context, key pointers.Key, l overlay.Lookup) iter.Seq2[[]overlay.Replica, error] {
	return func(yield func([]overlay.Replica, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var last watchResult
		expected, _ := s.expected.Get(key)
		err := s.Watch(ctx, key, func(ctx context.Context) error {
			l, hasStores := l, false
			l.OnStores = func() { hasStores = true }
			replicas, err := s.replicasOf(ctx, key, l, &expected)
			if ctx.Err() != nil || s.node.State() >= overlay.StateLeft {
				return context.Canceled
			}
			if last.isZero() && isFailure(err) {
				expected = max(expected, expectAny)
			}
			s.expected.Add(key, expected)
			reported := err
			if !isFailure(err) && !l.WatchIncomplete {
				reported = nil
			}
			changed := last.update(replicas, reported)
			if changed && !yield(replicas, reported) {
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

// An expectation says which servers may be out of reach if this node is cut off. Lookups take a
// node without neighbors for a last survivor after a while, but a watch that expects servers does
// not.
type expectation uint8

const (
	expectNone   expectation = iota
	expectAny                // the watch has begun with an error
	expectOthers             // its last result had a server on another node
)

// maxExpectations is the number of objects whose expectation outlives their watches. A caller that
// renews its watch, as clients of the HTTP API must, then gets the same results.
const maxExpectations = 4 * MaxWatches

// replicasOf returns all results of a lookup, and updates expected. An object without servers is
// not an error. The results may come with overlay.ErrIncomplete.
func (s *Service) replicasOf(ctx context.Context, key pointers.Key, l overlay.Lookup, expected *expectation) ([]overlay.Replica, error) {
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
	doubt := s.node.P2P.Doubt(absence.Query{Requester: true, Indefinite: true})
	hasOthers := slices.ContainsFunc(replicas, func(r overlay.Replica) bool { return r.ID != s.node.Self })
	doubtError := func(err error) error {
		return &overlay.OpError{Op: "watch", ID: key.GUID, Err: overlay.DoubtError(err, doubt, absence.None)}
	}
	switch hasSelf := len(replicas) > 0; {
	case hasOthers:
		*expected = expectOthers
	case doubt == absence.None:
		*expected = expectNone
	case hasSelf && isInternal(key): // A dialer needs the local replica, whatever became of the others.
	case *expected == expectOthers, *expected == expectAny && !hasSelf, s.node.Doubt() != absence.None:
		return nil, doubtError(overlay.ErrUnknown)
	}
	if doubt != absence.None {
		incomplete = doubtError(overlay.ErrIncomplete)
	}
	return replicas, incomplete
}

// isFailure reports whether a lookup has no result.
func isFailure(err error) bool { return err != nil && !errors.Is(err, overlay.ErrIncomplete) }

// A watchResult is what a watch has last yielded. The zero value means nothing.
type watchResult struct {
	failed     bool
	incomplete bool
	replicas   map[string]bool // the identity, zone, weight, addresses and URL; nil after a failure
}

func (w *watchResult) isZero() bool { return !w.failed && w.replicas == nil }

// update replaces the result, and reports whether it has changed.
func (w *watchResult) update(replicas []overlay.Replica, err error) (changed bool) {
	before := *w
	if isFailure(err) {
		*w = watchResult{failed: true}
		return !before.failed
	}
	*w = watchResult{incomplete: err != nil, replicas: map[string]bool{}}
	for _, r := range replicas {
		addrs := slices.SortedFunc(slices.Values(r.Peer.Addrs), multiaddr.Multiaddr.Compare)
		w.replicas[fmt.Sprintf("%s %s %q %d %s %s", r.ID, r.Peer.ID, r.Zone, r.Weight, addrs, r.URL)] = true
	}
	return before.replicas == nil || before.incomplete != w.incomplete || !maps.Equal(before.replicas, w.replicas)
}
