package publisher

import (
	"context"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
)

// MinSegment is the minimum number of objects that are journaled as a segment, or published in the
// catalog.
const MinSegment = 1000

// A grouping says why objects are published together, and so how the journal takes part.
type grouping uint8

const (
	newJournaled grouping = iota // a call publishes them, and they are journaled
	newVolatile                  // a call publishes them, and the journal is not involved
	replayed                     // they are from the previous run; those still journaled are published
	regrouped                    // they are published already; those still served are published again
)

// builtIn reports whether app is one of the node's own applications. Their objects never form a
// segment, because Drain withdraws the catalog as a whole, but must keep them.
func builtIn(app string) bool { return strings.HasPrefix(app, "/tapestry/") }

func fitsSegment(keys []pointers.Key) bool { return len(keys) >= MinSegment && !builtIn(keys[0].App) }

// newList returns the list for a segment of distinct objects of one application. ok is false if
// they cannot form one.
func newList(keys []pointers.Key) (list catalog.List, ok bool) {
	if !fitsSegment(keys) {
		return list, false
	}
	objects, err := batch.BuildWhole(idspace.Hex, GUIDs(keys))
	return catalog.List{ID: catalog.ID(rand.Uint64()), App: keys[0].App, Objects: objects}, err == nil
}

// toCatalog publishes distinct objects of one application as a segment of the catalog, if the
// overlay allows that. It returns those that are not published. If the error is nil, the caller
// must publish them as pointers.
func (p *Publisher) toCatalog(ctx context.Context, keys []pointers.Key, why grouping) (rest []pointers.Key, err error) {
	if !p.fitsCatalog(keys) {
		return keys, nil
	}
	rest, id, added, err := p.addSegment(ctx, keys, why)
	if !added {
		return rest, err
	}
	// Leave the caller some time to fall back to pointers.
	within, cancel := context.WithCancel(ctx)
	if deadline, ok := ctx.Deadline(); ok {
		cancel()
		within, cancel = context.WithTimeout(ctx, time.Until(deadline)*2/3)
	}
	defer cancel()
	if p.cfg.Catalogs.Place(within, id) != nil {
		return rest, ctx.Err()
	}
	return nil, nil
}

// fitsCatalog reports whether objects of one application can go into the catalog now.
func (p *Publisher) fitsCatalog(keys []pointers.Key) bool {
	return fitsSegment(keys) && p.cfg.Catalogs.Usable()
}

// addSegment journals the objects that need publishing, and adds them to the catalog.
func (p *Publisher) addSegment(ctx context.Context, keys []pointers.Key, why grouping) (pending []pointers.Key, id catalog.ID, added bool, err error) {
	var entries *journal.Entries
	if p.journal != nil && why != newVolatile {
		entries = p.journal.Lock(keys...)
		defer entries.Unlock()
	}
	if pending, err = p.stillToPublish(ctx, entries, keys, why); err != nil {
		return keys, 0, false, err
	}
	list, ok := newList(pending)
	if !ok || ctx.Err() != nil {
		return pending, 0, false, nil
	}
	switch {
	case entries == nil:
	case why == newJournaled:
		err = entries.Only(pending).MarkPublishedAs(ctx, list)
	default:
		err = entries.Only(pending).Regroup(ctx, list)
	}
	if err != nil {
		return pending, 0, false, overlay.DatastoreError(err)
	}
	added = p.cfg.Catalogs.Add(catalog.Contents{List: list}, why == regrouped, func() bool { return p.MayPublish(list.App) })
	return pending, list.ID, added, nil
}

// stillToPublish returns the keys that a new segment must have. entries holds their journal
// records, or is nil.
func (p *Publisher) stillToPublish(ctx context.Context, entries *journal.Entries, keys []pointers.Key, why grouping) (pending []pointers.Key, err error) {
	switch why {
	case regrouped:
		return keys, nil
	case replayed:
		pending, err = entries.InState(ctx, journal.Published)
		return p.unacknowledged(pending), overlay.DatastoreError(err)
	}
	pending, cataloged := p.split(keys, func(core *node.Node, key pointers.Key) bool { return !core.InCatalog(key) })
	if entries != nil {
		var unrecorded []pointers.Key
		unrecorded, err = entries.Only(cataloged).NotPublished(ctx)
		pending = append(pending, unrecorded...)
	}
	return pending, overlay.DatastoreError(err)
}

// publishGroup publishes objects in the catalog if possible, and otherwise with asPointers. Its
// result is that of [foreach.Operation.Batch].
func (p *Publisher) publishGroup(ctx context.Context, op string, keys []pointers.Key, why grouping, asPointers func([]pointers.Key) map[pointers.Key]error) map[pointers.Key]error {
	switch rest, err := p.toCatalog(ctx, keys, why); {
	case err != nil:
		return p.FailAll(rest, &overlay.OpError{Op: op, Err: err})
	case len(rest) == 0:
		return nil
	default:
		return asPointers(rest)
	}
}

// markPublished is the journalWrite for a batch that is published as pointers.
func markPublished(entries *journal.Entries, ctx context.Context) error {
	if entries.InSegments() {
		return nil
	}
	if list, ok := newList(entries.Keys()); ok {
		return entries.MarkPublishedAs(ctx, list)
	}
	return entries.MarkPublished(ctx)
}

// regroup is the journalWrite for objects that are published again, as one batch of pointers.
func regroup(entries *journal.Entries, ctx context.Context) error {
	if list, ok := newList(entries.Keys()); ok {
		return entries.Regroup(ctx, list)
	}
	return nil
}
