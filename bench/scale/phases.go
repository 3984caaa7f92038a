//go:build linux

package main

import (
	"context"
	"slices"
	"strings"
	"syscall"
)

// firstObjects are published by a call of their own, and looked up while the rest is published.
const firstObjects = 1000

// fullCopyMembers is the size up to which a holder is near a root of almost every object.
const fullCopyMembers = 5

var phases = map[string]func(*cluster, context.Context) error{
	"join":     (*cluster).join,
	"withdraw": (*cluster).withdraw,
	"holder":   (*cluster).restartHolder,
	"kill":     func(c *cluster, ctx context.Context) error { return c.restartServer(ctx, syscall.SIGKILL) },
	"term":     func(c *cluster, ctx context.Context) error { return c.restartServer(ctx, syscall.SIGTERM) },
}

func (c *cluster) benchmark(ctx context.Context) error {
	if err := c.startOverlay(ctx); err != nil {
		return err
	}
	c.begin("publish")
	if err := c.publish(ctx); err != nil {
		return err
	}
	c.checkPublish(ctx)
	c.begin("idle")
	if err := c.measureIdle(ctx, c.idle); err != nil {
		return err
	}
	c.add("CPU with lookups, % of a core", 100*c.idleRate.cpu)
	c.add("traffic with lookups, kB/s", c.idleRate.bytes/1e3)
	for _, name := range c.phases {
		c.begin(name)
		if err := phases[name](c, ctx); err != nil {
			return err
		}
		c.checkLookups(ctx)
	}
	return nil
}

// startOverlay starts the members, and estimates their idle rates for the first call of settle.
func (c *cluster) startOverlay(ctx context.Context) error {
	if err := c.grow(ctx, c.members); err != nil {
		return err
	}
	if err := sleep(ctx, c.quiet); err != nil {
		return err
	}
	return c.measureIdle(ctx, c.quiet)
}

func (c *cluster) publish(ctx context.Context) error {
	var empty []float64
	for _, d := range c.daemons {
		empty = append(empty, d.memory())
	}
	began := c.usage()
	for _, end := range []int{min(firstObjects, c.objects), c.objects} {
		if err := c.publishUpTo(ctx, end); err != nil {
			return err
		}
	}
	c.add("acknowledged after, s", c.usage().minus(began).seconds)
	end, err := c.settle(ctx, nil)
	if err != nil {
		return err
	}
	c.addCost(end.minus(began), c.objects)

	var grown []float64
	for i, d := range c.daemons {
		grown = append(grown, d.memory()-empty[i])
	}
	c.add("memory of the server, MiB", grown[server])
	c.add("memory of all holders, MiB", sum(grown[server+1:]))
	c.add("memory of the largest holder, MiB", slices.Max(grown[server+1:]))
	return c.addStores(ctx)
}

func (c *cluster) addCost(u usage, objects int) {
	c.add("settled after, s", u.seconds)
	c.add("CPU, s", u.cpu)
	c.add("CPU per object, µs", 1e6*u.cpu/float64(objects))
	c.add("bytes per object", u.bytes/float64(objects))
}

// addStores reports what the holders store, by their own accounting.
func (c *cluster) addStores(ctx context.Context) error {
	all, err := c.statuses(ctx)
	if err != nil {
		return err
	}
	var sizes []float64
	copies := 0
	for _, s := range all[server+1:] {
		sizes = append(sizes, s.Store.Memory/(1<<20))
		copies += s.Pointers
	}
	c.add("stores of all holders, MiB", sum(sizes))
	c.add("largest store, MiB", slices.Max(sizes))
	c.add("copies per object", float64(copies)/float64(c.objects))
	return nil
}

// checkPublish checks that the publish has disturbed neither lookups nor failure detection.
func (c *cluster) checkPublish(ctx context.Context) {
	t := c.checkLookups(ctx)
	c.add("p99 of lookups, ms", 1e3*t.p99().Seconds())
	if t.p99() >= c.slowP99 {
		c.failf("lookups were slow: p99 of %v", t.p99())
	}
	if n := t.counts[unknown]; n > 0 {
		c.failf("%d lookups failed, such as %s", n, t.last[unknown])
	}
	if c.neighborChanges("joined") == 0 {
		c.failf("the logs lack the changes of neighbors")
	}
	if n := c.neighborChanges("dead"); n > 0 {
		c.failf("a running daemon was declared dead %d times", n)
	}
}

// neighborChanges returns how often the daemons have logged that a neighbor entered a state.
func (c *cluster) neighborChanges(state string) (count int) {
	for _, d := range c.daemons {
		count += strings.Count(d.log(), `"state": "`+state+`"`)
	}
	return count
}

func (c *cluster) restartServer(ctx context.Context, sig syscall.Signal) error {
	left := c.neighborChanges("left")
	began := c.usage()
	if err := c.restart(ctx, server, sig); err != nil {
		return err
	}
	// The idle rates include lookups, which pause while the server is down. So that the cost is not
	// understated, nothing is deducted for that time.
	outage := c.idleRate.times(c.usage().minus(began).seconds)
	began = began.minus(usage{cpu: outage.cpu, bytes: outage.bytes})
	bytes, err := c.measureRepair(ctx, began, nil)
	if err != nil {
		return err
	}
	c.add("bytes per object beyond idle", bytes/float64(c.objects))
	if sig == syscall.SIGTERM {
		c.add("neighbors that recorded the leave", float64(c.neighborChanges("left")-left))
	}
	return nil
}

func (c *cluster) join(ctx context.Context) error {
	index := len(c.daemons)
	began := c.usage()
	if err := c.grow(ctx, index+1); err != nil {
		return err
	}
	return c.measureShare(ctx, began, index, 1)
}

func (c *cluster) restartHolder(ctx context.Context) error {
	all, err := c.statuses(ctx)
	if err != nil {
		return err
	}
	fullest := server + 1
	for i := fullest; i < len(all); i++ {
		if all[i].Pointers > all[fullest].Pointers {
			fullest = i
		}
	}
	c.add("objects held before", float64(all[fullest].Pointers))
	began := c.usage()
	if err := c.restart(ctx, fullest, syscall.SIGKILL); err != nil {
		return err
	}
	// In a larger overlay, the holder may not be chosen again for the paths that it was on.
	want := 1
	if c.members <= fullCopyMembers {
		want = all[fullest].Pointers * 99 / 100
	}
	return c.measureShare(ctx, began, fullest, want)
}

// measureShare waits until a daemon that has just started holds at least want objects, and compares
// the traffic with its share: the size of the GUIDs that it then holds.
func (c *cluster) measureShare(ctx context.Context, began usage, index, want int) error {
	c.probe(ctx, c.daemons[index])
	bytes, err := c.measureRepair(ctx, began, func(all []status) bool { return all[index].Pointers >= want })
	if err != nil {
		return err
	}
	s, err := c.daemons[index].status(ctx)
	if err != nil {
		return err
	}
	c.add("objects held", float64(s.Pointers))
	c.add("bytes beyond idle, in shares", bytes/float64(guidSize*min(s.Pointers, c.objects)))
	return nil
}

// measureRepair reports the cost of a start or restart, and returns its bytes beyond idle traffic.
func (c *cluster) measureRepair(ctx context.Context, began usage, complete func([]status) bool) (float64, error) {
	c.add("member after, s", c.usage().minus(began).seconds)
	end, err := c.settle(ctx, complete)
	if err != nil {
		return 0, err
	}
	extra := c.beyondIdle(end.minus(began))
	// Work that was too slow to count as busy shows in the quiet period.
	extra.bytes = max(extra.bytes, c.beyondIdle(c.usage().minus(began)).bytes)
	c.add("settled after, s", end.minus(began).seconds)
	c.add("CPU beyond idle, s", extra.cpu)
	c.add("traffic beyond idle, MB", extra.bytes/1e6)
	return extra.bytes, c.addStores(ctx)
}

func sum(values []float64) (total float64) {
	for _, v := range values {
		total += v
	}
	return total
}
