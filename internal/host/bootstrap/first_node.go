package bootstrap

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/peer"
)

// firstNode is the state of a node that bootstraps without seeds. It may be the first node of an
// overlay, or get seeds later, so it founds an overlay only when another node turns to it.
type firstNode struct {
	onContact atomic.Pointer[func()] // non-nil while the node waits for another
	contacted atomic.Bool            // the wait has ended, so an empty source is no error
	founded   atomic.Bool            // the node has then created an overlay
}

// cancel records that the node has a seed, and so is not the first.
func (f *firstNode) cancel() {
	f.onContact.Store(nil)
	f.contacted.Store(false)
}

// FoundOnContact lets Join create an overlay although the source lists no node, from the next call
// of Contacted on. That call also runs join, which must not block. Any seed cancels both.
func (b *Bootstrapper) FoundOnContact(join func()) { b.first.onContact.Store(&join) }

// Contacted reports a message from an admitted node. It never blocks.
func (b *Bootstrapper) Contacted() {
	if join := b.first.onContact.Load(); join != nil && b.first.onContact.CompareAndSwap(join, nil) {
		b.first.contacted.Store(true)
		(*join)()
	}
}

// FoundedOnContact reports whether the node has created an overlay after FoundOnContact.
func (b *Bootstrapper) FoundedOnContact() bool { return b.first.founded.Load() }

// Merge starts to merge a member's overlay with that of the given seeds. It fails if none of them
// responds. ctx must have a deadline.
func (b *Bootstrapper) Merge(ctx context.Context, given []peer.AddrInfo) error {
	b.mu.Lock()
	b.given = slices.Clone(given)
	b.mu.Unlock()
	d := b.discover(ctx)
	defer d.stop()
	if err := waitEither(ctx, d.done, nil); err != nil {
		return err
	}
	if alone, err := d.onlySelf(); alone || err != nil {
		return err
	}
	ids := d.seeds(nil).IDs
	b.sendSeeds(ids)
	id, ok := b.node.FirstReachable(ctx, ids)
	if !ok {
		return b.explain(cmp.Or(ctx.Err(), ErrNoSeeds), d)
	}
	b.node.Probe(id)
	return nil
}
