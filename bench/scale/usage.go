//go:build linux

package main

import (
	"context"
	"slices"
	"time"
)

const pollInterval = 250 * time.Millisecond

// usage is the wall time, the CPU seconds and the traffic of all daemons.
type usage struct{ seconds, cpu, bytes float64 }

func (u usage) minus(v usage) usage {
	return usage{u.seconds - v.seconds, u.cpu - v.cpu, u.bytes - v.bytes}
}

func (u usage) times(k float64) usage { return usage{k * u.seconds, k * u.cpu, k * u.bytes} }

var epoch = time.Now()

func (c *cluster) usage() usage {
	u := usage{time.Since(epoch).Seconds(), c.exitedCPU, procField("/proc/net/dev", "lo:", 0)}
	for _, d := range c.daemons {
		u.cpu += d.cpu()
	}
	return u
}

func (c *cluster) beyondIdle(u usage) usage { return u.minus(c.idleRate.times(u.seconds)) }

func (c *cluster) measureIdle(ctx context.Context, d time.Duration) error {
	before := c.usage()
	err := sleep(ctx, d)
	u := c.usage().minus(before)
	c.idleRate = u.times(1 / u.seconds)
	return err
}

// isBusy reports whether the usage of a poll interval exceeds what idle daemons and the background
// lookups can explain. Both come in bursts, hence the margins.
func (c *cluster) isBusy(u usage) bool {
	const bytesPerLookup, cpuMargin = 10_000, 0.3
	return u.bytes/u.seconds > 3*c.idleRate.bytes+float64(c.rate*bytesPerLookup) ||
		u.cpu/u.seconds > 2*c.idleRate.cpu+cpuMargin
}

// settle waits until the overlay has done no work for c.quiet, and returns the usage at the start
// of that period. If complete is not nil, the statuses must also satisfy it. Statuses cost CPU
// time, so they are read only at both ends of the period.
func (c *cluster) settle(ctx context.Context, complete func([]status) bool) (usage, error) {
	var stored []status // at quietSince; nil while the overlay is busy
	quietSince := c.usage()
	for deadline := time.Now().Add(c.limit); time.Now().Before(deadline); {
		before := c.usage()
		if err := sleep(ctx, pollInterval); err != nil {
			return usage{}, err
		}
		now := c.usage()
		if c.isBusy(now.minus(before)) {
			stored = nil
			continue
		}
		if stored != nil && now.seconds-quietSince.seconds < c.quiet.Seconds() {
			continue
		}
		all, err := c.statuses(ctx)
		switch {
		case err != nil:
			return usage{}, err
		case all[server].Resume.Left > 0 || (complete != nil && !complete(all)):
			stored = nil
		case slices.EqualFunc(stored, all, hasNotGrown):
			return quietSince, nil
		default:
			stored = all
			quietSince = now
		}
	}
	c.failf("not settled after %v: the costs are lower bounds, and the rest falls into the next phase", c.limit)
	return c.usage(), nil
}

// hasNotGrown tolerates the few pointers that lookups can leave behind.
func hasNotGrown(before, after status) bool {
	return after.Pointers <= before.Pointers+before.Pointers/1000
}
