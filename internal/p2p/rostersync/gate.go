package rostersync

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// spreadTimeout is how long the stream of an unlisted peer waits for that peer's admission to
// arrive.
const spreadTimeout = 2 * time.Second

// passTimeout is how long it waits for the pass of a peer, which may be any stranger.
const passTimeout = 5 * time.Second

var errBarred = errors.New("it is not on this overlay's roster")

// Bars reports whether the node must not communicate with a peer. A node that is not admitted
// itself, or has yet to redeem its invitation, bars all others. Bars does not block.
func (k *Keeper) Bars(peer idspace.ID) bool {
	if k == nil || peer == k.cfg.Self {
		return false
	}
	r := k.Roster()
	return !k.admits(r, peer) || k.isOutside(r)
}

func (k *Keeper) isOutside(r *roster.Roster) bool { return !k.admits(r, k.cfg.Self) || k.mustRedeem(r) }

// mustRedeem reports whether the node has an invitation, and no locked roster that admits it.
func (k *Keeper) mustRedeem(r *roster.Roster) bool {
	return k.cfg.Invitation != "" && !(r.IsLocked() && k.admits(r, k.cfg.Self))
}

// AwaitsAdmission reports whether the node has yet to redeem its invitation.
func (k *Keeper) AwaitsAdmission() bool { return k.mustRedeem(k.Roster()) }

// IsRemoved reports whether a host has been removed. It does not block.
func (k *Keeper) IsRemoved(host idspace.ID) bool { return k != nil && k.Roster().IsRemoved(host) }

// IsShutOut reports whether a host has been removed, or only has an invitation that is canceled.
func (k *Keeper) IsShutOut(host idspace.ID) bool {
	return k.IsRemoved(host) || (k.IsUnlisted(host) && k.Roster().IsCanceled(k.InvitationOf(host)))
}

// IsUnlisted reports whether no statement admits a host, so that at most a pass does.
func (k *Keeper) IsUnlisted(host idspace.ID) bool { return k != nil && !k.Roster().Admits(host) }

// AwaitListed precedes the check of an inbound stream, which may have overtaken its peer's
// admission. If the peer may have a pass, it asks for that.
func (k *Keeper) AwaitListed(peer idspace.ID) {
	if !k.Bars(peer) {
		return
	}
	ctx, cancel := context.WithTimeout(k.jobs.Context(), spreadTimeout)
	defer cancel()
	if r := k.Roster(); r.AcceptsAny() && !r.IsRemoved(peer) {
		asking, cancel := context.WithTimeout(k.jobs.Context(), passTimeout)
		defer cancel()
		_ = k.exchange(asking, peer) // The caller checks the result.
	}
	for v := k.current.Load(); k.Bars(peer) && !v.roster.IsRemoved(peer); v = k.current.Load() {
		select {
		case <-v.replaced:
		case <-ctx.Done():
			return
		}
	}
}

// EnsureListed precedes an outbound stream. If the peer is barred, it asks the peer for the missing
// admission of either node. That is also how a node redeems its invitation.
func (k *Keeper) EnsureListed(ctx context.Context, peer idspace.ID) error {
	if !k.Bars(peer) || k.IsRemoved(peer) {
		return nil
	}
	// A large roster may need more time than the caller has.
	err := k.share(ctx, "exchange "+string(peer[:]), func(ctx context.Context) error { return k.exchange(ctx, peer) })
	if !k.Bars(peer) {
		return nil
	}
	return cmp.Or(err, errBarred)
}

// Sync reconciles the roster with a connected peer, in the background.
func (k *Keeper) Sync(peer idspace.ID) {
	if k == nil {
		return
	}
	if !k.active() {
		k.cfg.Service.Met(peer, nil) // A later lock must be able to name it.
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	_, running := k.syncing[peer]
	k.syncing[peer] = true
	if !running {
		k.jobs.Go(func() { k.syncLoop(peer) })
	}
}

// CatchUp starts to ask the neighbors what has happened while the node was off, unless it already
// has.
func (k *Keeper) CatchUp() {
	if k != nil && !k.catchUp.isOver() {
		k.catchUp.begun.Do(k.askContacts)
	}
}

// AwaitCaughtUp calls CatchUp, and waits until the node may serve and call its peers.
func (k *Keeper) AwaitCaughtUp(ctx context.Context) error {
	if k == nil || k.catchUp.isOver() {
		return nil
	}
	k.CatchUp()
	select {
	case <-k.catchUp.over.Done():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-k.jobs.Done():
		return context.Canceled
	}
}

// Check is AwaitCaughtUp, followed by an error if the peer is barred.
func (k *Keeper) Check(ctx context.Context, peer idspace.ID) error {
	if k == nil || peer == k.cfg.Self {
		return nil
	}
	if err := k.AwaitCaughtUp(ctx); err != nil || !k.Bars(peer) {
		return err
	}
	return errBarred
}

// CheckSender is Check for the origin of a message, which need not be a neighbor. It asks an
// unknown origin for its pass.
func (k *Keeper) CheckSender(ctx context.Context, origin idspace.ID) error {
	err := k.Check(ctx, origin)
	if err != errBarred || !k.mayHavePass(origin) {
		return err
	}
	_ = k.share(ctx, "pass "+string(origin[:]), func(ctx context.Context) error { // The check follows.
		k.learn(origin, k.cfg.Service.AskForPass(ctx, origin))
		return nil
	})
	return k.Check(ctx, origin)
}

// share waits for f, which runs once for all concurrent calls with the same key, and outlasts them.
func (k *Keeper) share(ctx context.Context, key string, f func(context.Context) error) error {
	ended := k.shared.DoChan(key, func() (any, error) {
		if !k.jobs.Enter() {
			return nil, context.Canceled
		}
		defer k.jobs.Leave()
		return nil, f(k.jobs.Context())
	})
	select {
	case result := <-ended:
		return result.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}
