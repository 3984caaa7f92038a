package tapestry

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

type (
	// localRequest makes a request to the core.
	localRequest func(env.Call, mono.Time) env.Local
	// journalWrite writes down what is about to be asked for.
	journalWrite func(*journal.Entries, context.Context) error
)

// batchChange publishes or withdraws objects of one application under one signature.
type batchChange struct {
	op      string
	record  journalWrite // nil: the journal stays as it is
	request func(app string, part *batch.Part) localRequest
}

// changeBatch makes the change for distinct objects. It returns those that are left: with an error
// if they have failed, with nil if each is to be tried by itself.
func (n *Node) changeBatch(ctx context.Context, c batchChange, keys []pointers.Key) (left map[pointers.Key]error) {
	part, err := batch.Build(idspace.Hex, guidsOf(keys), n.settings.roots)
	if err != nil {
		return allLeft(keys, nil) // two objects share a salted key: no batch can have both
	}
	out, err := n.doBatch(ctx, c.op, len(keys), func(ctx context.Context) (*p2p.Asked, error) {
		return n.journal.ask(ctx, n, keys, c.record, c.request(keys[0].App, part))
	})
	return leftOf(c.op, keys, out, err)
}

// publishBatch publishes distinct objects, as changeBatch does.
func (n *Node) publishBatch(ctx context.Context, keys []pointers.Key) (left map[pointers.Key]error) {
	if err := checkApp("publish", pointers.Key{App: keys[0].App}); err != nil {
		return allLeft(keys, err)
	}
	if err := n.mayPublish(GUID{}); err != nil {
		return allLeft(keys, err)
	}
	n.keepProviding(keys)
	left = n.changeBatch(ctx, batchChange{"publish", (*journal.Entries).MarkPublished, publishBatchRequest}, keys)
	n.journal.endPublish(keys, left)
	return left
}

// unpublishBatch withdraws distinct objects, as changeBatch does.
func (n *Node) unpublishBatch(ctx context.Context, keys []pointers.Key) (left map[pointers.Key]error) {
	if err := checkApp("unpublish", pointers.Key{App: keys[0].App}); err != nil {
		return allLeft(keys, err)
	}
	left = n.changeBatch(ctx, batchChange{"unpublish", (*journal.Entries).MarkWithdrawn, unpublishBatchRequest}, keys)
	n.journal.endWithdraw(keys, left)
	return left
}

func publishBatchRequest(app string, part *batch.Part) localRequest {
	return func(c env.Call, until mono.Time) env.Local {
		return &env.PublishBatchRequest{Call: c, App: app, Part: part, Deadline: until}
	}
}

func unpublishBatchRequest(app string, part *batch.Part) localRequest {
	return func(c env.Call, until mono.Time) env.Local {
		return &env.UnpublishBatchRequest{Call: c, App: app, Part: part, Deadline: until}
	}
}

// doBatch asks for a batch of so many objects and waits for the outcome. Without a deadline in ctx
// a batch has as much time as its size needs.
func (n *Node) doBatch(ctx context.Context, op string, objects int, ask func(context.Context) (*p2p.Asked, error)) (*env.Outcome, error) {
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, foreach.TimeFor(objects))
		defer cancel()
	}
	return n.ended(op, ID{}, func() (*env.Outcome, error) {
		asked, err := ask(ctx)
		if asked == nil {
			return nil, err
		}
		return asked.Wait(ctx)
	})
}

// leftOf returns the objects that the outcome of a batch leaves, as changeBatch does.
func leftOf(op string, keys []pointers.Key, out *env.Outcome, err error) (left map[pointers.Key]error) {
	switch {
	case out == nil: // the core was not asked, or has not answered in time: any may have failed
		return allLeft(keys, err)
	case out.Status == env.Limit: // there may be room for some
		return allLeft(keys, nil)
	case out.Status == env.OK || out.Status == env.TimedOut:
		left = allLeft(keysOf(keys[0].App, out.Missing), err)
		maps.Copy(left, allLeft(keysOf(keys[0].App, out.Overtaken), &OpError{Op: op, Err: ErrBusy}))
		return left
	}
	return allLeft(keys, err)
}

// allLeft gives each object the error of all, which may be nil.
func allLeft(keys []pointers.Key, why error) map[pointers.Key]error {
	left := make(map[pointers.Key]error, len(keys))
	for _, key := range keys {
		left[key] = errorOf(key, why)
	}
	return left
}

// errorOf returns an error of many objects as that of one.
func errorOf(key pointers.Key, why error) error {
	if op := (*OpError)(nil); errors.As(why, &op) {
		return &OpError{Op: op.Op, ID: key.GUID, Err: op.Err}
	}
	return why
}

// publishErrors explains the errors of publishing to package foreach.
type publishErrors struct{}

func (publishErrors) Refused(err error) bool { return errors.Is(err, ErrLimit) }

func (publishErrors) RetryAfter(err error) time.Duration {
	if busy := (*BusyError)(nil); errors.As(err, &busy) {
		return busy.RetryAfter
	}
	return 0
}

func (publishErrors) Of(key pointers.Key, err error) error { return errorOf(key, err) }

func keysOf(app string, gs []GUID) []pointers.Key {
	keys := make([]pointers.Key, len(gs))
	for i, g := range gs {
		keys[i] = pointers.Key{GUID: g, App: app}
	}
	return keys
}

func guidsOf(keys []pointers.Key) []GUID {
	gs := make([]GUID, len(keys))
	for i, key := range keys {
		gs[i] = key.GUID
	}
	return gs
}

// undoTimeout is how long takeBackAttempt waits for the roots. They are told later, too.
const undoTimeout = time.Second

// undoPublish withdraws objects that a batch has tried to publish, and that were given up then.
// What was published before stays published.
func (n *Node) undoPublish(ctx context.Context, keys []pointers.Key) {
	fresh := n.notPlaced(keys)
	if n.journal != nil {
		fresh = n.journal.unconfirmed(fresh)
	}
	if n.takeBackAttempt(ctx, fresh); n.journal == nil || len(fresh) == 0 {
		return
	}
	if err := n.journal.giveUp(fresh...); err != nil {
		logger.Warnw("objects that were not published stay written down", "objects", len(fresh), "error", err)
	}
}

// takeBackAttempt has the roots forget objects that a batch has tried to publish.
func (n *Node) takeBackAttempt(ctx context.Context, keys []pointers.Key) {
	if len(keys) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	n.changeBatch(ctx, batchChange{"drain", nil, unpublishBatchRequest}, keys)
}

// recordError is the error of an object that was not published, but stays in the journal because of
// err.
func recordError(key pointers.Key, err error) error {
	err = fmt.Errorf("%w: %w: the object will be published when the node is started again", ErrDatastore, err)
	return &OpError{Op: "publish", ID: key.GUID, Err: err}
}
