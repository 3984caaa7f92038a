package bootstrap

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// firstNode is the state of a node that bootstraps without seeds. It may be the first node of an
// overlay, or get seeds later, so it founds an overlay only when another node asks to join.
type firstNode struct {
	onContact atomic.Pointer[func()] // non-nil while the node waits for another
	contacted atomic.Bool            // a request to join has ended the wait; never reset
	mayFound  atomic.Bool            // an empty source is no error
}

// cancel records that the node has a seed, and so is not the first.
func (f *firstNode) cancel() {
	f.onContact.Store(nil)
	f.mayFound.Store(false)
}

// FoundOnContact lets Join create an overlay although the source lists no node, once another node
// asks to join. That request also runs join, which must not block. Any seed cancels both.
func (b *Bootstrapper) FoundOnContact(join func()) { b.first.onContact.Store(&join) }

// Received reports a message from an admitted node. It never blocks.
func (b *Bootstrapper) Received(m wire.Message) {
	if join := b.first.onContact.Load(); join != nil && asksToJoin(m) && b.first.onContact.CompareAndSwap(join, nil) {
		b.first.contacted.Store(true)
		b.first.mayFound.Store(true)
		(*join)()
	}
}

// asksToJoin reports whether the sender of m wants to join through this node. A forwarded request
// does not count: it comes from a member that takes this node for its neighbor.
func asksToJoin(m wire.Message) bool {
	switch m := m.(type) {
	case *wire.Routed:
		return m.BodyKind == wire.BodyKind_BODY_JOIN && !m.Reply && len(wire.IDs(m.Path)) <= 1
	case *wire.Beacon:
		return m.Client
	}
	return false
}

// Contacted reports whether another node's request has run the function given to FoundOnContact.
func (b *Bootstrapper) Contacted() bool { return b.first.contacted.Load() }

// Founded reports whether a Join has found no seed, and has decided to create an overlay.
func (b *Bootstrapper) Founded() bool { return b.founded.Load() }

// Merge merges a member's overlay with that of the given seeds or the source. It probes the seeds
// in turn, until merged reports true for one or ctx is done. ctx must have a deadline.
func (b *Bootstrapper) Merge(ctx context.Context, given []peer.AddrInfo, merged func(context.Context, idspace.ID) bool) error {
	b.setGiven(given)
	d := b.discoverWith(ctx, given, env.Awaited)
	defer d.stop()
	if err := waitEither(ctx, d.anySeed, d.done); err != nil {
		return err
	}
	if alone, err := d.onlySelf(); alone || err != nil {
		return err
	}
	var untried []idspace.ID
	backoff := job.Backoff{Min: 250 * time.Millisecond, Max: 2 * time.Second}
	for ctx.Err() == nil {
		if len(untried) == 0 {
			untried = d.seeds(nil).IDs
			b.sendSeeds(slices.Clone(untried))
		}
		wait := backoff.Next()
		seed, ok := b.firstReachable(ctx, untried, 4*wait)
		if ok {
			b.node.Probe(seed)
			untried = slices.DeleteFunc(untried, func(id idspace.ID) bool { return id == seed })
		} else {
			untried = nil
		}
		if job.Sleep(ctx, wait) && ok && merged(ctx, seed) {
			return nil
		}
	}
	return b.explain(ctx.Err(), d)
}
