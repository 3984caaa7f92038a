package tapestry

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
)

// PublishObject announces that this node serves the object g of app. It returns once enough roots
// have acknowledged; see [WithRoots]. The object stays published until [Node.UnpublishObject],
// [Node.Leave] or [Node.Close]. Publishing an object again refreshes it.
//
// With [WithDatastore], the object is persisted first, and is republished after every restart until
// UnpublishObject is called.
//
// If other nodes refuse a new object because of their limits, the error is [ErrLimit] and the
// object is not published.
//
// When many goroutines publish concurrently, their objects are batched as in [Node.PublishObjects].
// [WithSeparatePublishes] disables this.
func (n *Node) PublishObject(ctx context.Context, g GUID, app AppID) error {
	key := pointers.Key{GUID: g, App: string(app)}
	if n.settings.separate {
		return n.publishAlone(ctx, key)
	}
	ctx, cancel := withDefaultTimeout(ctx)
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

// mayPublish reports whether the core may publish an object of app. Because the core's goroutine
// calls it, every object is either refused or already served when Drain lists them.
func (n *Node) mayPublish(app string) bool {
	return !n.life.draining.Load() || !isUserApp(app)
}

// overrideSchedule calls one of the Schedule's methods that keep its queued orders from undoing a
// direct call.
func (n *Node) overrideSchedule(ctx context.Context, op string, keys []pointers.Key, override func(context.Context, []pointers.Key) error) error {
	if len(keys) == 0 || keys[0].App != string(ProvidersApp) {
		return nil
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if err := override(ctx, keys); err != nil {
		return &OpError{Op: op, ID: keys[0].GUID, Err: err}
	}
	return nil
}

// publishAlone publishes an object individually, with its own signature.
func (n *Node) publishAlone(ctx context.Context, key pointers.Key) error {
	if err := checkApp("publish", key); err != nil {
		return err
	}
	if err := n.checkNotDraining(key.GUID); err != nil {
		return err
	}
	keys := []pointers.Key{key}
	if err := n.overrideSchedule(ctx, "publish", keys, n.schedule.BeforePublish); err != nil {
		return err
	}
	if err := n.publisher.Publish(ctx, key); err != nil {
		return err
	}
	return n.overrideSchedule(ctx, "publish", keys, n.schedule.AfterPublish)
}

// publishShared publishes the objects of several concurrent PublishObject calls together.
func (n *Node) publishShared(ctx context.Context, keys []pointers.Key, each func(pointers.Key, error)) error {
	app := keys[0].App
	_, err := n.PublishObjects(ctx, AppID(app), slices.Values(publisher.GUIDs(keys)), OnEach(func(g GUID, err error) {
		each(pointers.Key{GUID: g, App: app}, err)
	}))
	return err
}

// awaitShared waits for the result of an object in a shared batch. If alone is true, the caller
// must publish the object individually instead.
func (n *Node) awaitShared(ctx context.Context, key pointers.Key, shared *publisher.Shared) (alone bool, err error) {
	s := n.startSpan(ctx, "publish", key.GUID)
	alone, err = shared.Wait(ctx)
	if op := (*OpError)(nil); err != nil && !errors.As(err, &op) {
		err = &OpError{Op: "publish", ID: key.GUID, Err: err}
	}
	s.end(nil, nil, err)
	return alone, err
}

// UnpublishObject withdraws the object g of app. When it returns nil, the roots and the nodes on
// the current paths to them no longer list this node as a server. Withdrawing an object that is not
// published does nothing.
//
// A node on an earlier path may keep returning this node for two minutes, or for ten in a low-churn
// overlay with dozens of servers. Meanwhile this node rejects messages to the object. Lookups with
// [Fresh] are not affected.
//
// With [WithDatastore], the withdrawal is persisted first, so the object does not reappear after a
// crash.
func (n *Node) UnpublishObject(ctx context.Context, g GUID, app AppID) error {
	key := pointers.Key{GUID: g, App: string(app)}
	if err := checkApp("unpublish", key); err != nil {
		return err
	}
	if err := n.overrideSchedule(ctx, "unpublish", []pointers.Key{key}, n.schedule.BeforeWithdraw); err != nil {
		return err
	}
	return n.publisher.Unpublish(ctx, key)
}

// Published returns an iterator over the objects that this node serves, each once. After a restart
// it includes the objects that have not been republished yet; see [Resume]. Objects that are
// published or withdrawn during the iteration may or may not be included.
func (n *Node) Published() iter.Seq2[GUID, AppID] { return n.published(isUserApp) }

// PublishedIn is like [Node.Published], for the objects of one application. It is faster if other
// applications have many objects.
func (n *Node) PublishedIn(app AppID) iter.Seq[GUID] {
	return func(yield func(GUID) bool) {
		for g := range n.published(func(a string) bool { return a == string(app) && isUserApp(a) }) {
			if !yield(g) {
				return
			}
		}
	}
}

func (n *Node) published(wanted func(app string) bool) iter.Seq2[GUID, AppID] {
	return func(yield func(GUID, AppID) bool) {
		// Take this snapshot first, because the core may start serving these objects.
		unserved := n.publisher.Overflow()
		for key := range n.publisher.Served(wanted) {
			delete(unserved, key)
			if !yield(key.GUID, AppID(key.App)) {
				return
			}
		}
		for key := range unserved { // unordered: Published guarantees no order
			if wanted(key.App) && !yield(key.GUID, AppID(key.App)) {
				return
			}
		}
	}
}

// internalApps are the applications under which a node publishes for its own purposes.
var internalApps = []AppID{peerApp, delegateApp, registerApp}

func isUserApp(app string) bool { return !slices.Contains(internalApps, AppID(app)) }

func (n *Node) openPublisher(ctx context.Context) (*publisher.Publisher, []catalog.Contents, error) {
	s := &n.settings
	return publisher.Open(ctx, publisherNode{n}, publisher.Config{
		Network: s.network, Self: n.id, Store: s.store, Roots: s.roots,
		MaxServed: s.limits.WithDefaults().Served,
		Timeout:   DefaultTimeout, Ready: n.life.ready, Errors: publishErrors{},
		Catalogs: n.catalogs, MayPublish: n.mayPublish,
	})
}

// publisherNode implements publisher.Node.
type publisherNode struct{ *Node }

func (n publisherNode) Submit(ctx context.Context, r publisher.Request) (publisher.Call, error) {
	call, err := n.submit(ctx, r)
	if call == nil {
		return nil, err // Avoid a non-nil interface that holds a nil pointer.
	}
	return call, err
}

func (n publisherNode) Complete(op string, id ID, run func() (*env.Outcome, error)) (*env.Outcome, error) {
	return n.complete(op, id, run)
}

func (n publisherNode) Do(ctx context.Context, op string, id ID, r publisher.Request) error {
	_, err := n.do(ctx, op, id, r)
	return err
}

func (n publisherNode) Inspect(f func(*node.Node)) { n.overlay.Inspect(f) }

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
