//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"syscall"
)

// The orders of a rolling upgrade.
const (
	serverFirst = "server-first"
	serverLast  = "server-last"
)

// maxCatalogMembers is the largest overlay in which release 0.3.0 uses catalogs.
const maxCatalogMembers = 16

// rollingUpgrade fills daemons of the baseline, and replaces them one by one.
func (c *cluster) rollingUpgrade(ctx context.Context) error {
	size, err := catalogSize(ctx, c.config)
	if err != nil {
		return err
	}
	budget := size * 100 / c.percent
	c.flags = append(c.flags, fmt.Sprintf("--max-pointer-memory=%.0f", budget))
	c.begin("before")
	c.add("budget, MiB", budget/(1<<20))
	if err := c.startOverlay(ctx, c.baseline); err != nil {
		return err
	}
	if err := c.publishFullBatches(ctx); err != nil {
		return err
	}
	if err := c.endStage(ctx); err != nil {
		return err
	}
	if c.upgrade == serverFirst {
		if err := c.replace(ctx, "server", server, server+1); err != nil {
			return err
		}
	}
	if err := c.replace(ctx, "holders", server+1, c.members); err != nil {
		return err
	}
	if c.upgrade == serverLast {
		return c.replace(ctx, "server", server, server+1)
	}
	return nil
}

// catalogSize returns the bytes of its budget that a holder of the baseline needs for the objects.
// Every member stores the whole catalog, so two daemons suffice to measure it.
func catalogSize(ctx context.Context, cfg config) (size float64, err error) {
	cfg.binary = cfg.baseline
	cfg.members = 2
	_, err = runCluster(ctx, cfg, func(c *cluster, ctx context.Context) error {
		if err := c.startOverlay(ctx, c.binary); err != nil {
			return err
		}
		if err := c.publishFullBatches(ctx); err != nil {
			return err
		}
		s, err := c.daemons[server+1].status(ctx)
		size = s.Store.Memory
		return err
	})
	return size, err
}

// publishFullBatches publishes all objects through the control socket. On a busy machine, tapestry
// publish sends some small batches, which would make the use of the budget vary between runs.
func (c *cluster) publishFullBatches(ctx context.Context) error {
	const batchSize = 10_000
	for first := 0; first < c.objects; first += batchSize {
		guids := make([]string, min(batchSize, c.objects-first))
		for i := range guids {
			guids[i] = c.guid(first + i)
		}
		request, err := json.Marshal(map[string]any{"app": app, "guids": guids})
		if err != nil {
			return err
		}
		_, body, err := c.daemons[server].call(ctx, "publish-objects", string(request))
		if err != nil {
			return err
		}
		var reply struct{ Done int }
		if json.Unmarshal(body, &reply) != nil || reply.Done != len(guids) {
			return fmt.Errorf("publish: %.500s", body)
		}
		c.published.Add(int64(reply.Done))
	}
	return nil
}

// replace upgrades the daemons from first up to end, as one stage.
func (c *cluster) replace(ctx context.Context, stage string, first, end int) error {
	c.begin(stage)
	for i := first; i < end; i++ {
		log.Printf("replacing daemon %d", i)
		if err := c.restart(ctx, i, syscall.SIGTERM); err != nil {
			return err
		}
		c.probe(ctx, c.daemons[i])
		if err := sleep(ctx, c.pause); err != nil {
			return err
		}
	}
	return c.endStage(ctx)
}

func (c *cluster) endStage(ctx context.Context) error {
	if _, err := c.settle(ctx, nil); err != nil {
		return err
	}
	all, err := c.statuses(ctx)
	if err != nil {
		return err
	}
	used := 0.0
	for _, s := range all {
		used = max(used, s.Store.Used)
	}
	c.add("fullest store, % of the budget", 100*used)
	c.checkLookups(ctx)
	return c.addStores(ctx)
}
