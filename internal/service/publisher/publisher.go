package publisher

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-log/v2"
	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/service/catalogs"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

var logger = log.Logger("tapestry/pub")

// A Request builds a message for the core, given the call number and the deadline.
type Request func(env.Call, mono.Time) env.Local

// A Call is a request that the core has accepted.
type Call interface {
	// Wait blocks until the outcome is known or ctx is done.
	Wait(ctx context.Context) (*env.Outcome, error)
}

// Node is a Publisher's access to the core.
type Node interface {
	// Submit queues a request for the core. ctx must have a deadline. The Call is nil on error.
	Submit(ctx context.Context, r Request) (Call, error)
	// Complete calls run, unless the node is closed. It converts run's error or unsuccessful outcome
	// to the API's error for the operation op on id.
	Complete(op string, id idspace.ID, run func() (*env.Outcome, error)) (*env.Outcome, error)
	// Do submits a request and waits for it, with the default timeout and a tracing span.
	Do(ctx context.Context, op string, id idspace.ID, r Request) error
	// Inspect calls f on the goroutine that owns the core.
	Inspect(f func(*node.Node))
}

// Errors builds and classifies the errors of the public API, whose types this package cannot
// import.
type Errors interface {
	foreach.Errors
	// Wrap attributes err to the operation op on id.
	Wrap(op string, id idspace.ID, err error) error
	// Outcome returns the error for an outcome, or nil if the request succeeded.
	Outcome(*env.Outcome) error
	// Datastore marks err as a datastore failure.
	Datastore(err error) error
}

// Config configures a Publisher.
type Config struct {
	Network   string             // name of the overlay
	Self      idspace.ID         // this node's ID
	Store     datastore.Batching // holds the journal; nil disables journaling
	Roots     int                // number of roots per object
	MaxServed int                // maximum number of objects that the core serves
	Timeout   time.Duration      // timeout per object if the context has no deadline
	Ready     <-chan struct{}    // closed when the node becomes an active member
	Errors    Errors

	Catalogs   *catalogs.Service
	MayPublish func(app string) bool // called on the core's goroutine
}

// A Publisher publishes and withdraws objects. It is safe for concurrent use.
type Publisher struct {
	cfg    Config
	node   Node
	upkeep *job.Group

	// The remaining fields are zero without a datastore.
	journal     *journal.Journal
	republisher *republisher
	opened      time.Time
	restored    int  // objects in the segments of the previous run
	overLimit   bool // the journal held more than MaxServed objects when it was opened
}

// Open returns a Publisher. If cfg has a datastore, Open reads the journal of the previous run,
// and also returns its segments, with which the core's catalog must start. It does not call n.
func Open(ctx context.Context, n Node, cfg Config) (*Publisher, []catalog.Contents, error) {
	p := &Publisher{cfg: cfg, node: n, upkeep: job.NewGroup()}
	if cfg.Store == nil {
		return p, nil, nil
	}
	j, records, err := journal.Open(ctx, cfg.Store, cfg.Network, cfg.Self)
	if err != nil {
		return nil, nil, cfg.Errors.Datastore(err)
	}
	for _, c := range records.Segments {
		p.restored += c.Len()
	}
	cfg.Catalogs.SetRestoring(p.restored)
	p.journal, p.opened, p.overLimit = j, time.Now(), records.Len()+p.restored > cfg.MaxServed
	p.republisher = newRepublisher(journalReplayer{p}, records, cfg.Ready)
	return p, records.Segments, nil
}

// PublishRequest returns the request to publish key. With explain, the outcome includes the paths
// to the roots.
func PublishRequest(key pointers.Key, explain bool) Request {
	return func(c env.Call, deadline mono.Time) env.Local {
		return &env.PublishRequest{Call: c, GUID: key.GUID, App: key.App, Deadline: deadline, Explain: explain}
	}
}

func unpublishRequest(key pointers.Key) Request {
	return func(c env.Call, deadline mono.Time) env.Local {
		return &env.UnpublishRequest{Call: c, GUID: key.GUID, App: key.App, Deadline: deadline}
	}
}

// Publish journals an object and publishes it. If publishing fails, the new journal record is
// rolled back.
func (p *Publisher) Publish(ctx context.Context, key pointers.Key) error {
	if p.journal == nil {
		return p.PublishVolatile(ctx, "publish", key)
	}
	err := p.doJournaled(ctx, "publish", key, (*journal.Entries).MarkPublished, PublishRequest(key, false))
	if err == nil {
		p.journal.Confirm(key)
		return nil
	}
	if rollbackErr := p.rollBack(key); rollbackErr != nil {
		return errors.Join(err, p.rollbackError(key, rollbackErr))
	}
	return err
}

// Unpublish journals the withdrawal of an object and withdraws it. The journal record is removed
// once the roots have acknowledged.
func (p *Publisher) Unpublish(ctx context.Context, key pointers.Key) error {
	if p.journal == nil {
		return p.UnpublishVolatile(ctx, "unpublish", key)
	}
	err := p.doJournaled(ctx, "unpublish", key, (*journal.Entries).MarkWithdrawn, unpublishRequest(key))
	if err == nil {
		p.cfg.Catalogs.Flush(ctx)
		p.finishUnpublish([]pointers.Key{key}, nil)
	}
	return err
}

// PublishVolatile publishes an object without journaling it. op names the operation in errors.
func (p *Publisher) PublishVolatile(ctx context.Context, op string, key pointers.Key) error {
	return p.node.Do(ctx, op, key.GUID, PublishRequest(key, false))
}

// UnpublishVolatile withdraws an object and leaves the journal unchanged. op names the operation in
// errors.
func (p *Publisher) UnpublishVolatile(ctx context.Context, op string, key pointers.Key) error {
	defer p.cfg.Catalogs.Flush(ctx)
	return p.node.Do(ctx, op, key.GUID, unpublishRequest(key))
}

// inspectChunk is the number of objects looked up per call into the core. The core handles messages
// between calls.
const inspectChunk = 4096

// Served iterates over the objects of the wanted applications that the core serves.
func (p *Publisher) Served(wanted func(app string) bool) iter.Seq[pointers.Key] {
	return func(yield func(pointers.Key) bool) {
		var from pointers.Key
		for {
			var keys []pointers.Key
			p.node.Inspect(func(core *node.Node) { keys = core.Published(from, inspectChunk, wanted) })
			for _, key := range keys {
				if wanted(key.App) && !yield(key) {
					return
				}
			}
			if len(keys) < inspectChunk {
				return
			}
			from = keys[len(keys)-1]
			from.App += "\x00" // the smallest key after the last one
		}
	}
}

// Serves reports whether the core serves an object.
func (p *Publisher) Serves(key pointers.Key) bool {
	served, _ := p.SplitServed([]pointers.Key{key})
	return len(served) > 0
}

// SplitServed partitions keys by whether the core serves them.
func (p *Publisher) SplitServed(keys []pointers.Key) (served, unserved []pointers.Key) {
	return p.split(keys, (*node.Node).Publishes)
}

// unacknowledged returns the keys that are not in the catalog, and that too few roots have
// acknowledged since the node started.
func (p *Publisher) unacknowledged(keys []pointers.Key) []pointers.Key {
	_, pending := p.split(keys, (*node.Node).IsPlaced)
	return pending
}

// split partitions keys by a query of the core.
func (p *Publisher) split(keys []pointers.Key, match func(*node.Node, pointers.Key) bool) (yes, no []pointers.Key) {
	yes = make([]pointers.Key, 0, len(keys))
	for chunk := range slices.Chunk(keys, inspectChunk) {
		p.node.Inspect(func(core *node.Node) {
			for _, key := range chunk {
				if match(core, key) {
					yes = append(yes, key)
				} else {
					no = append(no, key)
				}
			}
		})
	}
	return yes, no
}

// withDefaultTimeout derives a context that times out after d, unless ctx has its own deadline.
func withDefaultTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, d)
}

// Keys returns the keys of the objects guids in the application app.
func Keys(app string, guids []idspace.ID) []pointers.Key {
	keys := make([]pointers.Key, len(guids))
	for i, g := range guids {
		keys[i] = pointers.Key{GUID: g, App: app}
	}
	return keys
}

// GUIDs returns the GUID of each key.
func GUIDs(keys []pointers.Key) []idspace.ID {
	guids := make([]idspace.ID, len(keys))
	for i, key := range keys {
		guids[i] = key.GUID
	}
	return guids
}
