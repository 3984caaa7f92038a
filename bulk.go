package tapestry

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

const (
	// MaxFailures is how many failures a report lists.
	MaxFailures = 1000
)

// PublishReport is the result of PublishObjects.
type PublishReport struct {
	Placed int       `json:"placed"` // objects whose roots have acknowledged
	Failed []Failure `json:"failed"` // the others, at most MaxFailures, in no particular order
	More   int       `json:"more"`   // failures that are not listed
	Cost
}

// Cost is what the node has sent for its published objects during a call. That includes other calls
// and renewals at the same time, but not what other nodes pass on (docs/scale.md).
type Cost struct {
	Messages uint64 `json:"messages"`
	Bytes    uint64 `json:"bytes"`
}

// UnpublishReport is the result of UnpublishObjects and Drain.
type UnpublishReport struct {
	Withdrawn int       `json:"withdrawn"`
	Failed    []Failure `json:"failed"` // as in PublishReport
	More      int       `json:"more"`
	Cost
}

// Failure is an object that could not be published or withdrawn, and the reason.
type Failure struct {
	GUID   GUID   `json:"guid"`
	Reason string `json:"reason"` // Err as text
	Err    error  `json:"-"`
}

// Progress is how far a PublishObjects or UnpublishObjects is.
type Progress struct {
	Done    int           `json:"done"` // objects that were published or withdrawn
	Failed  int           `json:"failed"`
	Elapsed time.Duration `json:"elapsed"`
}

// BulkOption is an option of PublishObjects, UnpublishObjects and Drain.
type BulkOption func(*bulk)

// OnProgress calls f regularly while the call is under way, and once at its end. f must return
// soon.
func OnProgress(every time.Duration, f func(Progress)) BulkOption {
	return func(b *bulk) { b.every, b.progress = every, f }
}

// OnEach calls f with the result for each object as soon as it is known: nil, or why it has failed.
// Calls do not overlap, and the next objects wait for f.
func OnEach(f func(GUID, error)) BulkOption {
	return func(b *bulk) { b.each = f }
}

// PublishObjects publishes every object of gs. Objects that come soon after each other go in
// batches of up to 10 000 under one signature. Fewer than 32 go one by one, several at a time. The
// call takes the next object from gs when there is room for it.
//
// ctx bounds the whole call. A single object has DefaultTimeout. If objects of a batch are late,
// they are tried again with more time: until ctx ends, or three times if it has no deadline. If a
// node is busy and says when to try again, the call does.
//
// The call gives up the rest if a limit refuses one object after the other, or if nothing of a
// batch has arrived in all its time. The rest fails with the same error.
//
// The report is always valid. The error is not nil if any object failed, or if ctx ended before the
// last one.
func (n *Node) PublishObjects(ctx context.Context, app AppID, gs iter.Seq[GUID], opts ...BulkOption) (PublishReport, error) {
	ctx, span := n.beginMany(ctx, "publish objects")
	b, before := newBulk("publish", opts), n.sent()
	err := b.run(ctx, app, gs, foreach.Operation{
		One:     n.publishAlone,
		Batch:   n.publishBatch,
		GivesUp: true,
		Undo:    n.publisher.UndoPublish,
	})
	cost := n.sent().since(before)
	span.endMany(b.now, cost, err)
	return PublishReport{Placed: b.now.Done, Failed: b.failed, More: b.more(), Cost: cost}, err
}

// UnpublishObjects withdraws every object of gs, as UnpublishObject does. It works like
// PublishObjects, in batches too, however the objects were published. It does not give up the rest.
func (n *Node) UnpublishObjects(ctx context.Context, app AppID, gs iter.Seq[GUID], opts ...BulkOption) (UnpublishReport, error) {
	ctx, span := n.beginMany(ctx, "unpublish objects")
	b, before := newBulk("unpublish", opts), n.sent()
	err := b.run(ctx, app, gs, foreach.Operation{
		One:   func(ctx context.Context, key pointers.Key) error { return n.UnpublishObject(ctx, key.GUID, app) },
		Batch: n.unpublishBatch,
	})
	cost := n.sent().since(before)
	span.endMany(b.now, cost, err)
	return UnpublishReport{Withdrawn: b.now.Done, Failed: b.failed, More: b.more(), Cost: cost}, err
}

// Drain prepares the node for a shutdown: it withdraws everything that the node publishes, but the
// node goes on routing for others. So nobody is sent here any more, and the overlay keeps a member.
// From now on publishing fails with ErrDraining.
//
// Unlike UnpublishObject, Drain forgets nothing: with a datastore the node publishes everything
// again when it is started again. If something has failed, Drain may be called again.
func (n *Node) Drain(ctx context.Context, opts ...BulkOption) (UnpublishReport, error) {
	n.draining.Store(true)
	n.schedule.Stop()
	n.publisher.StopReplay()
	if n.guests != nil {
		n.guests.Stop()
	}
	var report UnpublishReport
	before := n.sent()
	var err error
	for done := -1; report.Withdrawn != done && err == nil; { // the next round has what was being published meanwhile
		done = report.Withdrawn
		for app, gs := range n.servedByApp() {
			b := newBulk("drain", opts)
			if e := b.run(ctx, app, slices.Values(gs), n.publisher.VolatileUnpublishOp("drain")); e != nil {
				err = e
			}
			report.Withdrawn += b.now.Done
			report.Failed, report.More = append(report.Failed, b.failed...), report.More+b.more()
		}
	}
	report.Cost = n.sent().since(before)
	return report, err
}

func (n *Node) servedByApp() map[AppID][]GUID {
	all := make(map[AppID][]GUID)
	for key := range n.served() {
		all[AppID(key.App)] = append(all[AppID(key.App)], key.GUID)
	}
	return all
}

// mayPublish returns an error if the node drains.
func (n *Node) mayPublish(g GUID) error {
	if n.draining.Load() {
		return &OpError{Op: "publish", ID: g, Err: ErrDraining}
	}
	return nil
}

// publishBatch validates and publishes one batch of PublishObjects.
func (n *Node) publishBatch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	if err := checkApp("publish", pointers.Key{App: keys[0].App}); err != nil {
		return n.publisher.FailAll(keys, err)
	}
	if err := n.mayPublish(GUID{}); err != nil {
		return n.publisher.FailAll(keys, err)
	}
	n.keepProviding(keys)
	return n.publisher.PublishBatch(ctx, keys)
}

// unpublishBatch validates and withdraws one batch of UnpublishObjects.
func (n *Node) unpublishBatch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	if err := checkApp("unpublish", pointers.Key{App: keys[0].App}); err != nil {
		return n.publisher.FailAll(keys, err)
	}
	return n.publisher.UnpublishBatch(ctx, keys)
}

// sent returns what n has sent for its published objects since it was made.
func (n *Node) sent() Cost {
	messages, bytes := n.world.Lays()
	return Cost{messages, bytes}
}

func (c Cost) since(before Cost) Cost {
	return Cost{c.Messages - before.Messages, c.Bytes - before.Bytes}
}

// bulk is a call about many objects. It counts and reports the results.
type bulk struct {
	op       string
	every    time.Duration
	progress func(Progress) // nil: nobody wants to know
	each     func(GUID, error)
	began    time.Time

	mu     sync.Mutex
	now    Progress
	failed []Failure
}

func newBulk(op string, opts []BulkOption) *bulk {
	b := &bulk{op: op, each: func(GUID, error) {}, began: time.Now(), failed: []Failure{}}
	for _, o := range opts {
		o(b)
	}
	return b
}

// run does op for every object of gs.
func (b *bulk) run(ctx context.Context, app AppID, gs iter.Seq[GUID], op foreach.Operation) error {
	op.Pace, op.Errors, op.Done = foreach.NewPace(), publishErrors{}, b.add
	stop := b.reportProgress()
	err := foreach.Run(ctx, func(yield func(pointers.Key) bool) {
		for g := range gs {
			if !yield(pointers.Key{GUID: g, App: string(app)}) {
				return
			}
		}
	}, op)
	stop()
	return b.err(err)
}

// reportProgress reports the progress until stop is called, and then once more.
func (b *bulk) reportProgress() (stop func()) {
	if b.progress == nil {
		return func() {}
	}
	end := make(chan struct{})
	var reporting sync.WaitGroup
	reporting.Go(func() {
		tick := time.NewTicker(max(b.every, time.Millisecond))
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				b.report()
			case <-end:
				return
			}
		}
	})
	return func() {
		close(end)
		reporting.Wait()
		b.report()
	}
}

func (b *bulk) report() {
	b.mu.Lock()
	now := b.now
	b.mu.Unlock()
	now.Elapsed = time.Since(b.began)
	b.progress(now)
}

// add notes the result for an object.
func (b *bulk) add(key pointers.Key, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil {
		b.now.Done++
	} else if b.now.Failed++; len(b.failed) < MaxFailures {
		b.failed = append(b.failed, Failure{GUID: key.GUID, Reason: err.Error(), Err: err})
	}
	b.each(key.GUID, err)
}

func (b *bulk) more() int { return b.now.Failed - len(b.failed) }

// err returns the error of the call. stopped is the reason if it has ended early.
func (b *bulk) err(stopped error) error {
	if stopped != nil {
		return &OpError{Op: b.op, Err: stopped}
	}
	if b.now.Failed == 0 {
		return nil
	}
	first := b.failed[0].Err
	var op *OpError
	if errors.As(first, &op) {
		first = op.Err
	}
	return &OpError{Op: b.op, Err: fmt.Errorf("%d of %d objects failed, the first with: %w", b.now.Failed, b.now.Done+b.now.Failed, first)}
}
