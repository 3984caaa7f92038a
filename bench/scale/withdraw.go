//go:build linux

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"
)

// releaseDelay is a little longer than holders keep the objects of a run that has ended.
const releaseDelay = 35 * time.Second

// withdraw keeps the first objects published, for the background lookups.
func (c *cluster) withdraw(ctx context.Context) error {
	count := int(c.published.Load()) - firstObjects
	if count < 1 {
		return fmt.Errorf("the phase withdraw requires more than %d published objects", firstObjects)
	}
	c.published.Store(firstObjects)
	began := c.usage()
	if err := c.runOnList(ctx, "unpublish", firstObjects, firstObjects+count); err != nil {
		return err
	}
	c.add("acknowledged after, s", c.usage().minus(began).seconds)
	end, err := c.settle(ctx, nil)
	if err != nil {
		return err
	}
	c.addCost(end.minus(began), count)
	if err := sleep(ctx, releaseDelay); err != nil {
		return err
	}
	c.add("later CPU per object beyond idle, µs", 1e6*c.beyondIdle(c.usage().minus(end)).cpu/float64(count))
	if err := c.checkWithdrawn(ctx, count); err != nil {
		return err
	}
	s, err := c.daemons[server].status(ctx)
	if err != nil {
		return err
	}
	c.add("store of the server, MiB", s.Store.Memory/(1<<20))
	return c.addStores(ctx)
}

// checkWithdrawn checks that every daemon reports a sample of the withdrawn objects absent.
func (c *cluster) checkWithdrawn(ctx context.Context, count int) error {
	for _, d := range c.daemons {
		for range c.sample {
			guid := c.guid(firstObjects + rand.N(count))
			code, body, err := d.locate(ctx, guid)
			if err != nil {
				return err
			}
			if code != http.StatusNotFound {
				c.failf("daemon %d does not report %s absent: %s", d.index, guid, body)
				break
			}
		}
	}
	return nil
}
