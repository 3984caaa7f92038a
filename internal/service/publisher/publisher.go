package publisher

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/ipfs/go-log/v2"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/catalogs"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
)

var logger = log.Logger("tapestry/pub")

// Config configures a Publisher.
type Config struct {
	Catalogs     *catalogs.Service
	MaxServed    int      // maximum number of objects that the core serves
	InternalApps []string // the applications under which the node publishes for its own purposes
	Separate     bool     // do not batch concurrent calls of PublishObject
	Guests       bool     // the node also publishes for guests
}

// A Publisher publishes and withdraws objects. It is safe for concurrent use.
type Publisher struct {
	cfg    Config
	node   *overlay.Node
	upkeep *job.Group

	// The remaining fields are zero without a datastore.
	journal     *journal.Journal
	republisher *republisher
	opened      time.Time
	restored    int  // objects in the segments of the previous run
	overLimit   bool // the journal held more than MaxServed objects when it was opened
}

// openPublisher returns a Publisher. With a datastore, it reads the journal of the previous run,
// and also returns its segments, with which the core's catalog must start. It does not call n.
func openPublisher(ctx context.Context, n *overlay.Node, cfg Config) (*Publisher, []catalog.Contents, error) {
	p := &Publisher{cfg: cfg, node: n, upkeep: job.NewGroup()}
	if n.Store == nil {
		return p, nil, nil
	}
	j, records, err := journal.Open(ctx, n.Store, n.Network, n.Self)
	if err != nil {
		return nil, nil, overlay.DatastoreError(err)
	}
	for _, c := range records.Segments {
		p.restored += c.Len()
	}
	cfg.Catalogs.SetRestoring(p.restored)
	p.journal, p.opened, p.overLimit = j, time.Now(), records.Len()+p.restored > cfg.MaxServed
	p.republisher = newRepublisher(journalReplayer{p}, records, n.Ready())
	return p, records.Segments, nil
}

// MayPublish reports whether the core may publish an object of app. Because the core's goroutine
// calls it, every object is either refused or already served when Drain lists them.
func (p *Publisher) MayPublish(app string) bool { return !p.node.Draining() || !p.isUserApp(app) }

func (p *Publisher) isUserApp(app string) bool { return !slices.Contains(p.cfg.InternalApps, app) }

// PublishRequest returns the request to publish key. With explain, the outcome includes the paths
// to the roots.
func PublishRequest(key pointers.Key, explain bool) overlay.Request {
	return func(c env.Call, deadline mono.Time) env.Local {
		return &env.PublishRequest{Call: c, GUID: key.GUID, App: key.App, Deadline: deadline, Explain: explain}
	}
}

func unpublishRequest(key pointers.Key) overlay.Request {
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
	_, err := p.node.Do(ctx, op, key.GUID, PublishRequest(key, false))
	return err
}

// UnpublishVolatile withdraws an object and leaves the journal unchanged. op names the operation in
// errors.
func (p *Publisher) UnpublishVolatile(ctx context.Context, op string, key pointers.Key) error {
	defer p.cfg.Catalogs.Flush(ctx)
	_, err := p.node.Do(ctx, op, key.GUID, unpublishRequest(key))
	return err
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
