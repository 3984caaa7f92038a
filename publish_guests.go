package tapestry

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// notServed lists those objects that the node does not serve.
func (n *Node) notServed(app AppID, gs []GUID) []GUID {
	_, others := n.splitServed(keysOf(string(app), gs))
	return guidsOf(others)
}

// publish publishes objects and peers that are not published yet.
func (p *guestPublisher) publish(ctx context.Context, gs []GUID, peers []peer.ID) error {
	return errors.Join(p.show(ctx, peerApp, peers), p.node.publishUnwrittenObjects(ctx, p.node.notServed(ProvidersApp, gs)))
}

// show lets others find peers by their IDs.
func (p *guestPublisher) show(ctx context.Context, app AppID, peers []peer.ID) (errs error) {
	var ids []GUID
	for _, id := range peers {
		ids = append(ids, NodeIDFromPeer(id))
	}
	for _, id := range p.node.notServed(app, ids) {
		errs = errors.Join(errs, p.node.publishUnwritten(ctx, "publish for", pointers.Key{GUID: id, App: string(app)}))
	}
	return errs
}

// peerKey is the key under which a peer is published.
func peerKey(app AppID, p peer.ID) pointers.Key {
	return pointers.Key{GUID: NodeIDFromPeer(p), App: string(app)}
}

// withdraw withdraws peers, and objects unless this node or another guest still has them.
func (p *guestPublisher) withdraw(ctx context.Context, gone []GUID, peers []peer.ID) (errs error) {
	for _, id := range peers {
		errs = errors.Join(errs, p.node.unpublishUnwritten(ctx, "unpublish", peerKey(peerApp, id)))
	}
	err := newBulk("unpublish", nil).run(ctx, ProvidersApp, slices.Values(gone), foreach.Operation{One: p.withdrawOne, Batch: p.withdrawBatch})
	return errors.Join(errs, err)
}

func (p *guestPublisher) withdrawOne(ctx context.Context, key pointers.Key) error {
	_, err := p.node.ended("unpublish", key.GUID, func() (*env.Outcome, error) {
		asked, err := p.askToWithdraw(ctx, []pointers.Key{key}, func([]pointers.Key) (localRequest, error) {
			return unpublishRequest(key), nil
		})
		if asked == nil {
			return nil, err
		}
		return asked.Wait(ctx)
	})
	if err != nil && p.isUsed(ctx, key) { // somebody publishes it again
		return nil
	}
	return err
}

// withdrawBatch returns the objects that are left, as changeBatch does.
func (p *guestPublisher) withdrawBatch(ctx context.Context, keys []pointers.Key) (left map[pointers.Key]error) {
	out, err := p.node.doBatch(ctx, "unpublish", len(keys), func(ctx context.Context) (*p2p.Asked, error) {
		return p.askToWithdraw(ctx, keys, func(unused []pointers.Key) (localRequest, error) {
			part, err := batch.Build(idspace.Hex, guidsOf(unused), p.node.settings.roots)
			return unpublishBatchRequest(string(ProvidersApp), part), err
		})
	})
	if out == nil && err == nil { // all are still in use
		return nil
	}
	left = leftOf("unpublish", keys, out, err)
	maps.DeleteFunc(left, func(key pointers.Key, _ error) bool { return p.isUsed(ctx, key) })
	return left
}

// askToWithdraw asks the core to withdraw those objects that nobody has here any more. If there are
// none, it returns nil. The journal's entries are locked meanwhile, so that a publish that begins
// after the check reaches the core after the withdrawal.
func (p *guestPublisher) askToWithdraw(ctx context.Context, keys []pointers.Key, request func(unused []pointers.Key) (localRequest, error)) (*p2p.Asked, error) {
	entries := p.node.journal.journal.Lock(keys...)
	defer entries.Unlock()
	own, err := entries.InState(ctx, journal.Published)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDatastore, err)
	}
	used := make(map[pointers.Key]bool, len(own))
	for _, key := range own {
		used[key] = true
	}
	unused := slices.DeleteFunc(slices.Clone(keys), func(key pointers.Key) bool {
		return used[key] || p.isUsedUnwritten(key.GUID)
	})
	if len(unused) == 0 {
		return nil, nil
	}
	r, err := request(unused)
	if err != nil {
		return nil, err
	}
	return p.node.ask(ctx, r)
}

// awaitWithdrawals waits until no call of askToWithdraw is under way for these objects. It is for
// objects that are published without the journal: call it when isUsed has become true for them, and
// before they are published.
func (n *Node) awaitWithdrawals(gs []GUID) {
	if n.guests != nil {
		n.journal.journal.Lock(keysOf(string(ProvidersApp), gs)...).Unlock()
	}
}

// isUsed reports whether the node, a guest or a delegation has an object.
func (p *guestPublisher) isUsed(ctx context.Context, key pointers.Key) bool {
	return p.isUsedUnwritten(key.GUID) || p.node.journal.hasPublished(ctx, key)
}

// isUsedUnwritten is isUsed, except for what the journal says.
func (p *guestPublisher) isUsedUnwritten(g GUID) bool {
	return p.node.schedule.HasOnce(g) || p.Store.Has(g) || p.delegates(g)
}

// selfHas reports whether the node has an object itself. Only such objects are in the journal or in
// the schedule of ProvideOnce.
func (p *guestPublisher) selfHas(ctx context.Context, g GUID) bool {
	return p.node.schedule.HasOnce(g) || p.node.journal.hasPublished(ctx, pointers.Key{GUID: g, App: string(ProvidersApp)})
}
