package tapestry

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/services"
)

// PublishObject tells the overlay that this node serves the object g of app. It returns nil when
// enough roots have acknowledged (WithRoots). The node renews the object until UnpublishObject,
// Leave or Close. Publishing an object again refreshes it.
//
// With a datastore (WithDatastore) the object is written down first. The node publishes it again
// whenever it is started again, until UnpublishObject.
//
// If a limit of other nodes refuses a first publish, the error is ErrLimit, and the object is not
// published.
//
// When many goroutines publish at the same time, their objects share signatures and messages, as
// those of PublishObjects do (WithSeparatePublishes).
func (n *Node) PublishObject(ctx context.Context, g GUID, app AppID) error {
	key := pointers.Key{GUID: g, App: string(app)}
	if n.settings.separate {
		return n.publishAlone(ctx, key)
	}
	ctx, cancel := n.limit(ctx)
	defer cancel()
	deadline, _ := ctx.Deadline()
	if shared := n.batcher.Share(key, deadline); shared != nil {
		if alone, err := n.awaitShared(ctx, key, shared); !alone {
			return err
		}
	}
	defer n.batcher.DoneAlone()
	return n.publishAlone(ctx, key)
}

// keepProviding has objects stay published that ProvideOnce would take back after a while.
func (n *Node) keepProviding(keys []pointers.Key) {
	if keys[0].App == string(ProvidersApp) {
		n.schedule.Keep(keys)
	}
}

// publishAlone publishes an object under a signature of its own.
func (n *Node) publishAlone(ctx context.Context, key pointers.Key) error {
	if err := checkApp("publish", key); err != nil {
		return err
	}
	if err := n.mayPublish(key.GUID); err != nil {
		return err
	}
	n.keepProviding([]pointers.Key{key})
	if n.journal != nil {
		return n.journal.publish(ctx, key)
	}
	return n.publishUnwritten(ctx, "publish", key)
}

// awaitShared waits until an object was published together with others. If alone is set, it is to
// be published by itself after all.
func (n *Node) awaitShared(ctx context.Context, key pointers.Key, shared *services.Shared) (alone bool, err error) {
	s := n.begin(ctx, "publish", key.GUID)
	alone, err = shared.Wait(ctx)
	if op := (*OpError)(nil); err != nil && !errors.As(err, &op) {
		err = &OpError{Op: "publish", ID: key.GUID, Err: err}
	}
	s.end(nil, nil, err)
	return alone, err
}

// publishUnwritten publishes an object but does not write that down.
func (n *Node) publishUnwritten(ctx context.Context, op string, key pointers.Key) error {
	_, err := n.do(ctx, op, key.GUID, publishRequest(key, env.PublishRequest{}))
	return err
}

func publishRequest(key pointers.Key, how env.PublishRequest) localRequest {
	return func(c env.Call, until mono.Time) env.Local {
		how.Call, how.GUID, how.App, how.Deadline = c, key.GUID, key.App, until
		return &how
	}
}

// UnpublishObject withdraws the object g of app. When it returns nil, the roots and the nodes on
// the way to them no longer name this node as a server.
//
// A node that was on the way when the object was published, and is no longer, may still name this
// one for two minutes. Among dozens of servers with few failures it may take ten minutes. This node
// refuses messages to the object meanwhile.
//
// Withdrawing what is not published does nothing. With a datastore the withdrawal is written down
// first, so that the object is not published again after a crash.
func (n *Node) UnpublishObject(ctx context.Context, g GUID, app AppID) error {
	key := pointers.Key{GUID: g, App: string(app)}
	if err := checkApp("unpublish", key); err != nil {
		return err
	}
	if n.journal != nil {
		return n.journal.unpublish(ctx, key)
	}
	return n.unpublishUnwritten(ctx, "unpublish", key)
}

// unpublishUnwritten withdraws an object but does not write that down.
func (n *Node) unpublishUnwritten(ctx context.Context, op string, key pointers.Key) error {
	_, err := n.do(ctx, op, key.GUID, unpublishRequest(key))
	return err
}

func unpublishRequest(key pointers.Key) localRequest {
	return func(c env.Call, until mono.Time) env.Local {
		return &env.UnpublishRequest{Call: c, GUID: key.GUID, App: key.App, Deadline: until}
	}
}

// Published lists the objects that this node serves, each once. After a restart that includes
// objects that are still to be published again (Status.Resume). Objects that are published or
// withdrawn while the caller ranges over the list may be in it or not.
func (n *Node) Published() iter.Seq2[GUID, AppID] {
	return func(yield func(GUID, AppID) bool) {
		unserved := n.journal.leftUnserved() // first, because the core may serve them soon
		for key := range n.served() {
			delete(unserved, key)
			if !yield(key.GUID, AppID(key.App)) {
				return
			}
		}
		for key := range unserved { // unordered: the caller is promised no order
			if !yield(key.GUID, AppID(key.App)) {
				return
			}
		}
	}
}

// keysAtOnce is about how many objects the core is asked at a time. It handles messages in between.
const keysAtOnce = 4096

// ownApps are the applications for which a node publishes on its own.
var ownApps = []AppID{peerApp, delegateApp, registerApp}

// served lists the objects that the core serves for the program.
func (n *Node) served() iter.Seq[pointers.Key] {
	return func(yield func(pointers.Key) bool) {
		var from pointers.Key
		for {
			var keys []pointers.Key
			n.world.Inspect(func(core *node.Node) { keys = core.Published(from, keysAtOnce) })
			for _, key := range keys {
				if !slices.Contains(ownApps, AppID(key.App)) && !yield(key) {
					return
				}
			}
			if len(keys) < keysAtOnce {
				return
			}
			from = keys[len(keys)-1]
			from.App += "\x00" // no key is between
		}
	}
}
