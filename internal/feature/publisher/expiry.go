package publisher

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// With Config.ProvideTTL, every publish under ProvidersApp journals either a deadline or that the
// object is permanent (docs/design/pointers.md#expiry).

// maxSweepInterval bounds the time between two searches for expired objects.
const maxSweepInterval = time.Minute

// A retention says for how long an object is published.
type retention uint8

const (
	permanent retention = iota
	expiring            // for Config.ProvideTTL, if that is set
)

// announcement is like publication, for objects that expire after Config.ProvideTTL.
func (p *Publisher) announcement() change {
	return p.journaled(kindPublish, expiring)
}

// recordLifetime journals for how long the locked objects are published.
func (p *Publisher) recordLifetime(ctx context.Context, keep retention, entries *journal.Entries) error {
	switch {
	case p.cfg.ProvideTTL == 0 || entries.Keys()[0].App != ProvidersApp:
		return nil
	case keep == permanent:
		return entries.Pin(ctx)
	}
	at := time.Now().Add(p.cfg.ProvideTTL)
	// The withdrawals that this call cancels would have unpinned their objects.
	if err := entries.Only(p.Queue.overriddenWithdrawals(entries.Keys())).ForceDeadline(ctx, at); err != nil {
		return err
	}
	return entries.SetDeadline(ctx, at)
}

// renew extends the existing deadlines of objects ahead of a pass that announces them. A limit or a
// timeout may abort the pass before it reaches them.
func (p *Publisher) renew(ctx context.Context, gs []idspace.ID) {
	for some := range slices.Chunk(gs, foreach.BatchSize) {
		if p.cfg.ProvideTTL == 0 || ctx.Err() != nil || p.node.IsClosed() || p.node.Draining() {
			return
		}
		within, cancel := context.WithTimeout(ctx, foreach.TimeFor(len(some)))
		err := p.postponeExpiry(within, Keys(ProvidersApp, some), p.cfg.ProvideTTL)
		cancel()
		if err != nil {
			return // The pass writes the deadlines too, and reports its errors.
		}
	}
}

// postponeExpiry keeps the objects that have a deadline for at least ttl.
func (p *Publisher) postponeExpiry(ctx context.Context, keys []pointers.Key, ttl time.Duration) error {
	if p.cfg.ProvideTTL == 0 {
		return nil
	}
	return p.withJournal(ctx, func(ctx context.Context) error {
		entries := p.journal.Lock(keys...)
		defer entries.Unlock()
		return entries.Postpone(ctx, time.Now().Add(ttl))
	})
}

// withJournal runs a task that cannot be interrupted, and waits for it within ctx.
func (p *Publisher) withJournal(ctx context.Context, task func(context.Context) error) error {
	result := make(chan error, 1)
	err := p.journaling.Do(ctx, overlay.StoreGrace, func() { result <- task(context.WithoutCancel(ctx)) })
	if err != nil {
		return err
	}
	return <-result
}

// KeepWhile keeps expired objects published, without a record in the journal, if inUse returns true
// for them. The caller withdraws them with ReleaseOp. It must be called before Start.
func (p *Publisher) KeepWhile(inUse func(idspace.ID) bool) { p.inUse = inUse }

// sweep periodically withdraws the expired objects, until ctx is done.
func (p *Publisher) sweep(ctx context.Context) {
	for job.Sleep(ctx, min(p.cfg.ProvideTTL/10, maxSweepInterval)) {
		if err := p.sweepOnce(ctx); err != nil && ctx.Err() == nil {
			logger.Warnw("cannot clean up expired announcements, will retry", "network", p.node.Network, "error", err)
		}
	}
}

func (p *Publisher) sweepOnce(ctx context.Context) (err error) {
	if expired := p.journal.Expired(time.Now()); len(expired) > 0 {
		_, err = Observer{}.Run(ctx, "expire", ProvidersApp, slices.Values(expired), operation(p.withdraw, p.expiry()))
	}
	return errors.Join(err, p.withJournal(ctx, p.journal.CompactDeadlines))
}

// expiry withdraws the objects that have not been announced again meanwhile. It deletes their
// records right away: no caller relies on the withdrawal, and after a crash the pointers expire by
// themselves.
func (p *Publisher) expiry() change {
	return change{
		op: "expire", kind: kindWithdraw,
		choose: func(ctx context.Context, entries *journal.Entries) ([]pointers.Key, error) {
			var kept, unused []pointers.Key
			for _, key := range entries.Expired(time.Now()) {
				if p.inUse(key.GUID) {
					kept = append(kept, key)
				} else {
					unused = append(unused, key)
				}
			}
			return unused, entries.Only(kept).Remove(ctx)
		},
		record: func(ctx context.Context, entries *journal.Entries, _ *catalog.List) error { return entries.Remove(ctx) },
	}
}
