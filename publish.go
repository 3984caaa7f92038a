package tapestry

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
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
	return n.publisher.Publish(ctx, key)
}

// publishShared publishes the objects of several concurrent PublishObject calls together.
func (n *Node) publishShared(ctx context.Context, keys []pointers.Key, each func(pointers.Key, error)) error {
	app := keys[0].App
	_, err := n.PublishObjects(ctx, AppID(app), slices.Values(publisher.GUIDs(keys)), OnEach(func(g GUID, err error) {
		each(pointers.Key{GUID: g, App: app}, err)
	}))
	return err
}

// awaitShared waits until an object was published together with others. If alone is set, it is to
// be published by itself after all.
func (n *Node) awaitShared(ctx context.Context, key pointers.Key, shared *publisher.Shared) (alone bool, err error) {
	s := n.begin(ctx, "publish", key.GUID)
	alone, err = shared.Wait(ctx)
	if op := (*OpError)(nil); err != nil && !errors.As(err, &op) {
		err = &OpError{Op: "publish", ID: key.GUID, Err: err}
	}
	s.end(nil, nil, err)
	return alone, err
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
	return n.publisher.Unpublish(ctx, key)
}

// Published lists the objects that this node serves, each once. After a restart that includes
// objects that are still to be published again (Status.Resume). Objects that are published or
// withdrawn while the caller ranges over the list may be in it or not.
func (n *Node) Published() iter.Seq2[GUID, AppID] {
	return func(yield func(GUID, AppID) bool) {
		unserved := n.publisher.Overflow() // first, because the core may serve them soon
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

// ownApps are the applications for which a node publishes on its own.
var ownApps = []AppID{peerApp, delegateApp, registerApp}

// served lists the objects that the core serves for the program.
func (n *Node) served() iter.Seq[pointers.Key] {
	return func(yield func(pointers.Key) bool) {
		for key := range n.publisher.Served() {
			if !slices.Contains(ownApps, AppID(key.App)) && !yield(key) {
				return
			}
		}
	}
}

func (n *Node) openPublisher(ctx context.Context) (*publisher.Publisher, error) {
	s := &n.settings
	return publisher.Open(ctx, publisherNode{n}, publisher.Config{
		Network: s.network, Self: n.id, Store: s.store, Roots: s.roots,
		MaxServed: s.limits.WithDefaults().Served,
		Timeout:   DefaultTimeout, Ready: n.ready, Errors: publishErrors{},
	})
}

// publisherNode implements publisher.Node.
type publisherNode struct{ *Node }

func (n publisherNode) Submit(ctx context.Context, r publisher.Request) (publisher.Call, error) {
	call, err := n.ask(ctx, r)
	if call == nil {
		return nil, err // Avoid a non-nil interface that holds a nil pointer.
	}
	return call, err
}

func (n publisherNode) Complete(op string, id ID, run func() (*env.Outcome, error)) (*env.Outcome, error) {
	return n.ended(op, id, run)
}

func (n publisherNode) Do(ctx context.Context, op string, id ID, r publisher.Request) error {
	_, err := n.do(ctx, op, id, r)
	return err
}

func (n publisherNode) Inspect(f func(*node.Node)) { n.world.Inspect(f) }

// publishErrors implements publisher.Errors.
type publishErrors struct{}

func (publishErrors) Refused(err error) bool { return errors.Is(err, ErrLimit) }

func (publishErrors) RetryAfter(err error) time.Duration {
	if busy := (*BusyError)(nil); errors.As(err, &busy) {
		return busy.RetryAfter
	}
	return 0
}

func (publishErrors) Of(key pointers.Key, err error) error {
	if op := (*OpError)(nil); errors.As(err, &op) {
		return &OpError{Op: op.Op, ID: key.GUID, Err: op.Err}
	}
	return err
}

func (publishErrors) Wrap(op string, id ID, err error) error {
	return &OpError{Op: op, ID: id, Err: err}
}

func (publishErrors) Outcome(o *env.Outcome) error { return outcomeError(o) }

func (publishErrors) Datastore(err error) error { return datastoreError(err) }
