package tapestry

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/service/watch"
)

// WatchObject returns an iterator over the successive sets of servers of the object g of app. It
// yields the current set, which may be empty, and then a new one whenever a server is added, is
// removed or changes its addresses:
//
//	for replicas, err := range node.WatchObject(ctx, guid, "files") { … }
//
// The object's roots notify this node, so a publish or withdrawal appears within a second. A failed
// server disappears when the roots notice the failure, at the latest when its lease expires. If
// the roots run an older release, the node polls them about every five seconds. A slow caller
// misses intermediate sets, but never the latest one.
//
// Each set is the result of a lookup with [All] and [Fresh], to which opts are added. It is sorted
// by estimated distance, and holds only the nearest servers if there are more than 16.
//
// If a lookup fails, the iterator yields the error once and keeps trying. It ends silently when ctx
// is done. It ends with an error if an argument is invalid, if the node stops, or with [ErrBusy] if
// the node already runs 1024 watches.
func (n *Node) WatchObject(ctx context.Context, g GUID, app AppID, opts ...LocateOption) iter.Seq2[[]Replica, error] {
	key := pointers.Key{GUID: g, App: string(app)}
	opts = slices.Concat([]LocateOption{All(), Fresh()}, opts)
	return func(yield func([]Replica, error) bool) {
		if err := checkApp("watch", key); err != nil {
			yield(nil, err)
			return
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var last watchResult
		err := n.watches.Watch(ctx, key, func(ctx context.Context) bool {
			replicas, err := n.replicasOf(ctx, g, app, opts)
			if ctx.Err() != nil || n.State() >= StateLeft {
				return false
			}
			if last.update(replicas, err) && !yield(replicas, err) || errors.Is(err, ErrOption) {
				cancel()
			}
			return err == nil
		})
		switch {
		case errors.Is(err, watch.ErrTooMany):
			yield(nil, &OpError{Op: "watch", ID: g, Err: fmt.Errorf("%w: %w", ErrBusy, err)})
		case errors.Is(err, watch.ErrStopped):
			yield(nil, &OpError{Op: "watch", ID: g, Err: n.life.stopError()})
		}
	}
}

// replicasOf returns all results of a lookup. An object without servers is not an error.
func (n *Node) replicasOf(ctx context.Context, g GUID, app AppID, opts []LocateOption) (replicas []Replica, err error) {
	for r, err := range n.LocateObject(ctx, g, app, opts...) {
		if errors.Is(err, ErrNotFound) {
			break
		}
		if err != nil {
			return nil, err
		}
		replicas = append(replicas, r)
	}
	return replicas, nil
}

// A watchResult is what a watch has last yielded. The zero value means nothing.
type watchResult struct {
	failed   bool
	replicas map[string]bool // the identity, zone and addresses of each; nil after a failure
}

// update replaces the result, and reports whether it has changed.
func (w *watchResult) update(replicas []Replica, err error) (changed bool) {
	before := *w
	*w = watchResult{failed: err != nil}
	if err != nil {
		return !before.failed
	}
	w.replicas = map[string]bool{}
	for _, r := range replicas {
		addrs := slices.SortedFunc(slices.Values(r.Peer.Addrs), multiaddr.Multiaddr.Compare)
		w.replicas[fmt.Sprintf("%s %s %q %s", r.ID, r.Peer.ID, r.Zone, addrs)] = true
	}
	return before.replicas == nil || !maps.Equal(before.replicas, w.replicas)
}

// watchNode implements watch.Node.
type watchNode struct{ *Node }

func (n watchNode) Query(ctx context.Context, key ID, app string, payload []byte) (ID, []byte, error) {
	d, err := n.query(ctx, key, AppID(app), payload)
	return d.Replica.ID, d.Reply, err
}

func (n watchNode) Send(ctx context.Context, to ID, app string, payload []byte) ([]byte, error) {
	d, err := n.sendTo(ctx, to, AppID(app), payload)
	return d.Reply, err
}

func (n watchNode) Inspect(f func(*node.Node)) { n.overlay.Inspect(f) }

func (n *Node) handleSubscribe(_ context.Context, in p2p.Inbound) ([]byte, error) {
	return n.watches.HandleSubscribe(in.From, in.Key, in.Payload)
}

func (n *Node) handleNotify(_ context.Context, in p2p.Inbound) ([]byte, error) {
	return n.watches.HandleNotify(in.Payload)
}
