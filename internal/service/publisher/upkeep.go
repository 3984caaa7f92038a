package publisher

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// Two background tasks regroup objects that are already published. Neither changes which objects
// are served or journaled.

const (
	// mergeInterval is how often small and sparse batches are merged.
	mergeInterval = 5 * time.Minute
	// mergePause is the pause between two merges, which leaves the node time for other work.
	mergePause = 500 * time.Millisecond
	// stableRounds is the number of merge intervals for which the overlay must have been small before
	// large batches of pointers move into the catalog. The delay keeps an overlay whose size is near
	// the limit from moving all objects back and forth.
	stableRounds = 6
	// scatterWorkers is the number of segments that are converted to pointers at a time.
	scatterWorkers = 2
)

// scatter publishes the objects of the catalog as pointers whenever the overlay is not small. An
// object leaves the catalog when its roots have acknowledged it.
func (p *Publisher) scatter(ctx context.Context) {
	backoff := foreach.NewBackoff()
	for {
		segments, err := p.cfg.Catalogs.AwaitTooLarge(ctx, scatterWorkers)
		if err != nil {
			return
		}
		var failures atomic.Int64
		var workers sync.WaitGroup
		for _, c := range segments {
			workers.Go(func() {
				var keys []pointers.Key
				for _, guid := range c.All() {
					keys = append(keys, pointers.Key{GUID: guid, App: c.App})
				}
				failures.Add(int64(len(p.changeBatch(ctx, batchChange{"publish", nil, republishBatchRequest}, keys))))
			})
		}
		workers.Wait()
		if failures.Load() == 0 {
			backoff.Reset()
			continue
		}
		delay := backoff.Next()
		if ctx.Err() == nil {
			logger.Warnw("cannot publish some objects at their roots, will retry", "network", p.node.Network, "objects", failures.Load(), "again", delay)
		}
		if !job.Sleep(ctx, delay) {
			return
		}
	}
}

// merge periodically publishes fragments again as large batches (pointers.Served.Fragments).
func (p *Publisher) merge(ctx context.Context) {
	for small := 0; job.Sleep(ctx, mergeInterval); {
		if small++; !p.cfg.Catalogs.Usable() {
			small = 0
		}
		for p.mergeOnce(ctx, small >= stableRounds) && job.Sleep(ctx, mergePause) {
		}
	}
}

// mergeOnce merges one batch, and reports whether it did. If stable is set, large batches of
// pointers may move into the catalog.
func (p *Publisher) mergeOnce(ctx context.Context, stable bool) bool {
	stable = stable && p.cfg.Catalogs.Usable()
	policy := pointers.MergePolicy{Min: MinSegment, Max: foreach.BatchSize, ToCatalog: func(app string) bool { return stable && !builtIn(app) }}
	var keys []pointers.Key
	p.node.Inspect(func(core *node.Node) { keys = core.Fragments(policy) })
	if len(keys) == 0 {
		return false
	}
	if p.fitsCatalog(keys) {
		rest, err := p.toCatalog(ctx, keys, regrouped)
		return len(rest) == 0 && err == nil
	}
	return len(p.changeBatch(ctx, batchChange{"publish", regroup, republishBatchRequest}, keys)) == 0
}
