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
	// MaxFailures is the maximum number of failures listed in a report.
	MaxFailures = 1000
)

// A PublishReport is the result of [Node.PublishObjects].
type PublishReport struct {
	Placed int       `json:"placed"` // objects published successfully
	Failed []Failure `json:"failed"` // up to MaxFailures failed objects, in no particular order
	More   int       `json:"more"`   // failed objects not listed in Failed
	Cost
}

// Cost is the publish traffic that the node sent during a call. It includes concurrent calls and
// renewals, but not traffic forwarded by other nodes. See docs/scale.md.
type Cost struct {
	Messages uint64 `json:"messages"`
	Bytes    uint64 `json:"bytes"`
}

// An UnpublishReport is the result of [Node.UnpublishObjects] or [Node.Drain].
type UnpublishReport struct {
	Withdrawn int       `json:"withdrawn"`
	Failed    []Failure `json:"failed"` // Failed and More are as in PublishReport
	More      int       `json:"more"`
	Cost
}

// A Failure describes an object that could not be published or withdrawn.
type Failure struct {
	GUID   GUID   `json:"guid"`
	Reason string `json:"reason"` // the text of Err
	Err    error  `json:"-"`
}

// Progress is the state of a running bulk call. See [OnProgress].
type Progress struct {
	Done    int           `json:"done"` // objects published or withdrawn so far
	Failed  int           `json:"failed"`
	Elapsed time.Duration `json:"elapsed"`
}

// A BulkOption configures [Node.PublishObjects], [Node.UnpublishObjects] or [Node.Drain].
type BulkOption func(*bulk)

// OnProgress calls f at the given interval while the call runs, and once more when it ends. f must
// not block.
func OnProgress(every time.Duration, f func(Progress)) BulkOption {
	return func(b *bulk) { b.every, b.progress = every, f }
}

// OnEach calls f with each object's result as soon as it is known; the error is nil on success.
// Calls of f do not overlap, and a slow f delays the remaining objects.
func OnEach(f func(GUID, error)) BulkOption {
	return func(b *bulk) { b.each = f }
}

// PublishObjects publishes every object in gs, as [Node.PublishObject] does. It groups objects that
// arrive in quick succession into batches of up to 10,000 that share one signature. Groups of fewer
// than 32 are published individually, several at a time. It pulls from gs only as fast as it can
// publish.
//
// ctx bounds the whole call, and an individual object times out after [DefaultTimeout]. Objects of
// a batch that time out are retried with a longer timeout: until ctx's deadline or, if ctx has
// none, for three attempts in total. Retry delays requested by busy nodes are honored.
//
// The call aborts if a limit refuses many objects in a row, or if no object of a batch is
// acknowledged on the last attempt. The remaining objects then fail with the same error.
//
// The report is valid even if the error is not nil. The error is not nil if any object failed, or
// if ctx was done before gs was exhausted.
func (n *Node) PublishObjects(ctx context.Context, app AppID, gs iter.Seq[GUID], opts ...BulkOption) (PublishReport, error) {
	ctx, span := n.startBulkSpan(ctx, "publish objects")
	b, before := newBulk("publish", opts), n.sent()
	err := b.run(ctx, app, gs, foreach.Operation{
		One:     n.publishAlone,
		Batch:   n.publishBatch,
		GivesUp: true,
		Undo:    n.publisher.UndoPublish,
	})
	cost := n.sent().since(before)
	span.endBulk(b.now, cost, err)
	return PublishReport{Placed: b.now.Done, Failed: b.failed, More: b.more(), Cost: cost}, err
}

// UnpublishObjects withdraws every object in gs, as [Node.UnpublishObject] does. It batches and
// retries like [Node.PublishObjects], regardless of how the objects were published, but never
// aborts early.
func (n *Node) UnpublishObjects(ctx context.Context, app AppID, gs iter.Seq[GUID], opts ...BulkOption) (UnpublishReport, error) {
	ctx, span := n.startBulkSpan(ctx, "unpublish objects")
	b, before := newBulk("unpublish", opts), n.sent()
	err := b.run(ctx, app, gs, foreach.Operation{
		One:   func(ctx context.Context, key pointers.Key) error { return n.UnpublishObject(ctx, key.GUID, app) },
		Batch: n.unpublishBatch,
	})
	cost := n.sent().since(before)
	span.endBulk(b.now, cost, err)
	return UnpublishReport{Withdrawn: b.now.Done, Failed: b.failed, More: b.more(), Cost: cost}, err
}

// Drain prepares the node for shutdown by withdrawing everything that it publishes. Lookups stop
// returning the node, but it remains a member and keeps routing for others. Later attempts to
// publish fail with [ErrDraining].
//
// Unlike [Node.UnpublishObject], Drain leaves the datastore unchanged, so the node republishes its
// objects after a restart. Drain may be called again after a failure.
func (n *Node) Drain(ctx context.Context, opts ...BulkOption) (UnpublishReport, error) {
	var report UnpublishReport
	if n.State() >= StateLeft {
		return report, &OpError{Op: "drain", Err: n.life.stopError()}
	}
	n.stopPublishing()
	before := n.sent()
	cataloged := newBulk("drain", opts)
	n.drainCatalog(ctx, cataloged)
	report.Withdrawn = cataloged.now.Done
	var err error
	for app, gs := range n.servedByApp() {
		b := newBulk("drain", opts)
		if e := b.run(ctx, app, slices.Values(gs), n.publisher.VolatileUnpublishOp("drain")); e != nil {
			err = e
		}
		report.Withdrawn += b.now.Done
		report.Failed, report.More = append(report.Failed, b.failed...), report.More+b.more()
	}
	report.Cost = n.sent().since(before)
	return report, err
}

func (n *Node) servedByApp() map[AppID][]GUID {
	all := make(map[AppID][]GUID)
	for key := range n.publisher.Served(isUserApp) {
		all[AppID(key.App)] = append(all[AppID(key.App)], key.GUID)
	}
	return all
}

// checkNotDraining returns an error if the node publishes nothing more. It saves the journal write
// of an object that mayPublish would refuse.
func (n *Node) checkNotDraining(g GUID) error {
	if n.State() >= StateLeft {
		return &OpError{Op: "publish", ID: g, Err: n.life.stopError()}
	}
	if n.life.draining.Load() {
		return &OpError{Op: "publish", ID: g, Err: ErrDraining}
	}
	return nil
}

// publishBatch validates and publishes one batch of PublishObjects.
func (n *Node) publishBatch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	if err := checkApp("publish", pointers.Key{App: keys[0].App}); err != nil {
		return n.publisher.FailAll(keys, err)
	}
	if err := n.checkNotDraining(GUID{}); err != nil {
		return n.publisher.FailAll(keys, err)
	}
	if err := n.overrideSchedule(ctx, "publish", keys, n.schedule.BeforePublish); err != nil {
		return n.publisher.FailAll(keys, err)
	}
	unfinished := n.publisher.PublishBatch(ctx, keys)
	published := slices.DeleteFunc(slices.Clone(keys), func(key pointers.Key) bool {
		_, failed := unfinished[key]
		return failed
	})
	if err := n.overrideSchedule(ctx, "publish", published, n.schedule.AfterPublish); err != nil {
		return n.publisher.FailAll(keys, err)
	}
	return unfinished
}

// unpublishBatch validates and withdraws one batch of UnpublishObjects.
func (n *Node) unpublishBatch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	if err := checkApp("unpublish", pointers.Key{App: keys[0].App}); err != nil {
		return n.publisher.FailAll(keys, err)
	}
	if err := n.overrideSchedule(ctx, "unpublish", keys, n.schedule.BeforeWithdraw); err != nil {
		return n.publisher.FailAll(keys, err)
	}
	return n.publisher.UnpublishBatch(ctx, keys)
}

// sent returns the total publish traffic that n has sent.
func (n *Node) sent() Cost {
	messages, bytes := n.overlay.PointerTraffic()
	return Cost{messages, bytes}
}

func (c Cost) since(before Cost) Cost {
	return Cost{c.Messages - before.Messages, c.Bytes - before.Bytes}
}

// bulk collects and reports the results of one bulk call.
type bulk struct {
	op       string
	every    time.Duration
	progress func(Progress) // nil without OnProgress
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

// run applies op to every object in gs, and returns an error that summarizes the failures.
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

// reportProgress starts periodic progress reports. stop ends them and sends a final one.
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

// add records the result of one object.
func (b *bulk) add(key pointers.Key, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil {
		b.now.Done++
	} else {
		b.now.Failed++
		if len(b.failed) < MaxFailures {
			b.failed = append(b.failed, Failure{GUID: key.GUID, Reason: err.Error(), Err: err})
		}
	}
	b.each(key.GUID, err)
}

func (b *bulk) more() int { return b.now.Failed - len(b.failed) }

// err returns the error of the whole call. stopped is the reason for an early end, or nil.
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
	return &OpError{Op: b.op, Err: fmt.Errorf("%d of %d objects failed, first error: %w", b.now.Failed, b.now.Done+b.now.Failed, first)}
}
