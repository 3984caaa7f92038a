package publisher

import (
	"context"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-log/v2"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

var logger = log.Logger("tapestry/pub")

// Config configures a Publisher.
type Config struct {
	MaxServed    int      // maximum number of objects that the core serves
	InternalApps []string // the applications under which the node publishes for its own purposes
	Separate     bool     // do not batch concurrent calls of PublishObject
	Guests       bool     // the node also publishes for guests

	ProvideTTL time.Duration // lifetime of the objects of Provide and ProvideMany; 0 for no limit
}

// A Publisher publishes and withdraws objects. It is safe for concurrent use.
type Publisher struct {
	Queue *Queue

	cfg         Config
	node        *overlay.Node
	journal     *journal.Journal // nil without a datastore and a ProvideTTL
	journaling  job.Detacher     // runs everything that locks records of the journal
	replay      *replay
	inUse       func(idspace.ID) bool        // see KeepWhile
	held        func(pointers.Key) bool      // see KeepHeld
	announced   atomic.Bool                  // the node has published its own ID
	network     atomic.Pointer[pointers.Key] // see announceNetwork
	networkOnce sync.Once
	saveOnce    sync.Once
	saveErr     error // see Close

	opened    time.Time
	restored  int  // objects in the runs with which the core has started
	overLimit bool // the journal held more than MaxServed objects, so the core lacks some
}

// Open returns a Publisher. With a datastore, it reads the journal and also returns its runs, with
// which the core must start. It does not call n.
func Open(ctx context.Context, n *overlay.Node, cfg Config) (p *Publisher, runs []catalog.Contents, err error) {
	p = &Publisher{cfg: cfg, node: n, opened: time.Now()}
	p.Queue = newQueue(p.execute)
	records, err := p.openJournal(ctx)
	if err != nil {
		return nil, nil, overlay.DatastoreError(err)
	}
	for _, c := range records.Segments {
		p.restored += c.Len()
	}
	p.overLimit = records.Len()+p.restored > cfg.MaxServed
	p.Queue.Add(merge, "", idspace.ID{})
	p.inUse = p.Queue.HasOnce
	p.held = func(pointers.Key) bool { return false }
	if cfg.ProvideTTL > 0 {
		p.Queue.Add(sweep, "", idspace.ID{})
	}
	p.replay = newReplay(p.Queue, records, func(err error) {
		logger.Warnw("cannot republish journaled objects, will retry", "network", n.Network, "error", err)
	})
	return p, records.Segments, nil
}

// openJournal opens the journal, if the Publisher needs one, and returns its records.
func (p *Publisher) openJournal(ctx context.Context) (records *journal.Records, err error) {
	store := p.node.Store
	switch {
	case store == nil && p.cfg.ProvideTTL == 0:
		return new(journal.Records), nil
	case store == nil: // Expiry needs the journal's locks and deadlines, but not its persistence.
		store = datastore.NewNullDatastore()
	}
	p.journal, records, err = journal.Open(ctx, store, p.node.Network, p.node.Self)
	if err != nil {
		return nil, err
	}
	if p.cfg.ProvideTTL == 0 {
		err = p.journal.DiscardDeadlines(ctx)
	} else {
		err = p.journal.LoadDeadlines(ctx, records, time.Now())
	}
	if err != nil {
		return nil, err
	}
	if p.node.Store != nil {
		stored, err := p.journal.LoadOrders(ctx, records)
		if err != nil {
			return nil, err
		}
		p.Queue.restore(stored)
	}
	return records, p.journal.LoadRoots(ctx, records, p.node.Roots)
}

// Start starts the queue.
func (p *Publisher) Start() { p.Queue.start(p.node.Ready()) }

// Stop stops the queue, waits for the changes whose callers have left, and saves the orders.
func (p *Publisher) Stop() {
	p.Queue.Stop()
	_ = p.journaling.Wait(context.Background()) // overlay.Node.StopWaitingForStore bounds the wait.
	p.saveOnce.Do(func() { p.saveErr = p.saveOrders(overlay.FinalWrites()) })
}

// Close is like Stop, but returns an error if queued orders could not be saved.
func (p *Publisher) Close() error {
	p.Stop()
	return p.saveErr
}

// Status returns the progress of the journal replay, and the placement of the runs.
func (p *Publisher) Status() (progress Progress, runs pointers.RunStatus) {
	p.node.P2P.Inspect(func(core node.View) { runs = core.RunStatus() })
	progress = p.replay.snapshot()
	progress.Done += p.restored - runs.Restoring
	progress.Left += runs.Restoring
	return progress, runs
}

// AwaitingReplay iterates over the objects from before the restart that are not yet republished,
// except those of runs. The loop's body must not call the Publisher.
func (p *Publisher) AwaitingReplay() iter.Seq[pointers.Key] { return p.Queue.unfinished(replayPublish) }

// MayPublish reports whether the core may publish an object of app. Because the core's goroutine
// calls it, every object is either refused or already served when Drain lists them.
func (p *Publisher) MayPublish(app string) bool { return !p.node.Draining() || !p.isUserApp(app) }

func (p *Publisher) isUserApp(app string) bool { return !slices.Contains(p.cfg.InternalApps, app) }

// inspectChunk is the number of objects looked up per call into the core. The core handles messages
// between calls.
const inspectChunk = 4096

// Served iterates over the objects of the wanted applications that the core serves.
func (p *Publisher) Served(wanted func(app string) bool) iter.Seq[pointers.Key] {
	return func(yield func(pointers.Key) bool) {
		var from pointers.Key
		for {
			var keys []pointers.Key
			p.node.P2P.Inspect(func(core node.View) { keys = core.Published(from, inspectChunk, wanted) })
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
	return p.split(keys, node.View.Publishes)
}

// splitPlaced partitions keys by whether they are placed, and so need no publishing. An object in a
// run stays there. Placed pointers are published again for kindRefresh, or if they can join a run.
func (p *Publisher) splitPlaced(kind changeKind, keys []pointers.Key) (placed, rest []pointers.Key) {
	rest, placed = p.split(keys, func(core node.View, key pointers.Key) bool { return !core.InRun(key) })
	if kind == kindRefresh || len(rest) >= foreach.MinRun {
		return placed, rest
	}
	more, rest := p.split(rest, node.View.HasPlacedPointer)
	return append(placed, more...), rest
}

// Unplaced returns the keys that too few roots have acknowledged since the node started.
func (p *Publisher) Unplaced(keys []pointers.Key) []pointers.Key {
	_, pending := p.split(keys, node.View.IsPlaced)
	return pending
}

// split partitions keys by a query of the core.
func (p *Publisher) split(keys []pointers.Key, match func(node.View, pointers.Key) bool) (yes, no []pointers.Key) {
	yes = make([]pointers.Key, 0, len(keys))
	for chunk := range slices.Chunk(keys, inspectChunk) {
		p.node.P2P.Inspect(func(core node.View) {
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
