package tapestry

import (
	"context"
	"iter"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
)

// PublishObject announces that this node serves the object g of app. It returns once enough roots
// have acknowledged; see [WithRoots]. The object stays published until [Node.UnpublishObject],
// [Node.Leave] or [Node.Close]. The node renews it by itself, so publishing it again sends nothing
// while it is placed.
//
// With [WithDatastore], the object is persisted first, and is republished after every restart until
// UnpublishObject is called.
//
// If other nodes refuse a new object because of their limits, the error is [ErrLimit] and the
// object is not published.
//
// When many goroutines publish concurrently, their objects are batched as in [Node.PublishObjects].
// [WithSeparatePublishes] disables this.
//
// Of concurrent calls that publish and withdraw one object, the one that began later wins. The
// earlier one succeeds too, as if it had finished first.
func (n *Node) PublishObject(ctx context.Context, g GUID, app AppID) error {
	return publicError(stack.Of(n).Publisher.PublishObject(ctx, keyOf(g, app)))
}

// UnpublishObject withdraws the object g of app. When it returns nil, the roots and the nodes on
// the current paths to them no longer list this node as a server. Withdrawing an object that is not
// published does nothing. A later call that publishes the object wins, even if this one still runs.
//
// A node on an earlier path may keep returning this node for two minutes, or for ten in a low-churn
// overlay with dozens of servers. Meanwhile this node rejects messages to the object. Lookups with
// [Fresh] are not affected.
//
// With [WithDatastore], the withdrawal is persisted first, so the object does not reappear after a
// crash.
func (n *Node) UnpublishObject(ctx context.Context, g GUID, app AppID) error {
	return publicError(stack.Of(n).Publisher.UnpublishObject(ctx, keyOf(g, app)))
}

// Published returns an iterator over the objects that this node serves, each once. After a restart
// it includes the objects that have not been republished yet; see [Resume]. Objects that are
// published or withdrawn during the iteration may or may not be included.
func (n *Node) Published() iter.Seq2[GUID, AppID] {
	return func(yield func(GUID, AppID) bool) {
		for g, app := range n.published(func(string) bool { return true }) {
			if !yield(g, AppID(app)) {
				return
			}
		}
	}
}

// PublishedIn is like [Node.Published], for the objects of one application. It is faster if other
// applications have many objects.
func (n *Node) PublishedIn(app AppID) iter.Seq[GUID] {
	return func(yield func(GUID) bool) {
		for g := range n.published(func(a string) bool { return a == string(app) }) {
			if !yield(g) {
				return
			}
		}
	}
}

// published is separate, because callers inline Published and must not reach the features; see
// stack.Slot.
//
//go:noinline
func (n *Node) published(wanted func(app string) bool) iter.Seq2[GUID, string] {
	return stack.Of(n).Publisher.Published(wanted)
}

// PublishObjects publishes every object in gs, as [Node.PublishObject] does. It groups objects that
// arrive in quick succession into batches of up to 10,000 that share one signature. Groups of fewer
// than 32 are published individually, several at a time. It reads up to about 200,000 objects
// ahead, and beyond that pulls from gs only as fast as it can publish. A call that withdraws an
// object after it has been read wins, and the object still counts as placed.
//
// ctx bounds the whole call, and an individual object times out after [DefaultTimeout]. Objects of
// a batch that time out are retried with a longer timeout: until ctx's deadline or, if ctx has
// none, for three attempts in total. Retry delays requested by busy nodes are honored.
//
// If a limit refuses a batch, the call publishes what still fits in smaller batches. It aborts if a
// limit refuses many objects in a row, or if no object of a batch is acknowledged on the last
// attempt. The remaining objects then fail with the same error.
//
// The report is valid even if the error is not nil. The error is not nil if any object failed, or
// if ctx was done before gs was exhausted.
func (n *Node) PublishObjects(ctx context.Context, app AppID, gs iter.Seq[GUID], opts ...BulkOption) (PublishReport, error) {
	r, err := stack.Of(n).Publisher.PublishObjects(ctx, string(app), gs, observerOf(opts))
	return PublishReport{r.Done, appendFailures([]Failure{}, r), r.Failed - len(r.Failures), Cost(r.Cost)}, publicError(err)
}

// UnpublishObjects withdraws every object in gs, as [Node.UnpublishObject] does. It batches and
// retries like [Node.PublishObjects], regardless of how the objects were published, but never
// aborts early.
func (n *Node) UnpublishObjects(ctx context.Context, app AppID, gs iter.Seq[GUID], opts ...BulkOption) (UnpublishReport, error) {
	r, err := stack.Of(n).Publisher.UnpublishObjects(ctx, string(app), gs, observerOf(opts))
	return UnpublishReport{r.Done, appendFailures([]Failure{}, r), r.Failed - len(r.Failures), Cost(r.Cost)}, publicError(err)
}

// MaxFailures, 1000, is the maximum number of failures listed in a report.
const MaxFailures = publisher.MaxFailures

// A PublishReport is the result of [Node.PublishObjects].
type PublishReport struct {
	Placed int       `json:"placed"` // objects published successfully
	Failed []Failure `json:"failed"` // up to MaxFailures failed objects, in no particular order
	More   int       `json:"more"`   // failed objects not listed in Failed
	Cost
}

// Cost is the publish traffic that the node sent during a call. It includes concurrent calls and
// renewals, but not traffic forwarded by other nodes. See docs/operations/sizing.md.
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

func appendFailures(to []Failure, r publisher.Report) []Failure {
	for _, f := range r.Failures {
		to = append(to, Failure{GUID: f.GUID, Reason: f.Err.Error(), Err: publicError(f.Err)})
	}
	return to
}

// Progress is the state of a running bulk call. See [OnProgress].
type Progress struct {
	Done    int           `json:"done"` // objects published or withdrawn so far
	Failed  int           `json:"failed"`
	Elapsed time.Duration `json:"elapsed"`
}

// A BulkOption configures [Node.PublishObjects], [Node.UnpublishObjects] or [Node.Drain].
type BulkOption func(*bulk)

// bulk holds the values set by BulkOptions.
type bulk struct {
	every    time.Duration
	progress func(Progress)
	each     func(GUID, error)
}

// OnProgress calls f at the given interval while the call runs, and once more when it ends. f must
// not block.
func OnProgress(every time.Duration, f func(Progress)) BulkOption {
	return func(b *bulk) {
		b.every = every
		b.progress = f
	}
}

// OnEach calls f with each object's result as soon as it is known; the error is nil on success.
// Calls of f do not overlap, and a slow f delays the remaining objects.
func OnEach(f func(GUID, error)) BulkOption {
	return func(b *bulk) { b.each = f }
}

func observerOf(opts []BulkOption) publisher.Observer {
	var b bulk
	for _, opt := range opts {
		opt(&b)
	}
	o := publisher.Observer{Interval: b.every}
	if b.each != nil {
		o.Each = func(g GUID, err error) { b.each(g, publicError(err)) }
	}
	if b.progress != nil {
		o.Progress = func(done, failed int, elapsed time.Duration) { b.progress(Progress{done, failed, elapsed}) }
	}
	return o
}
