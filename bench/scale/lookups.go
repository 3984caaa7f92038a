//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

type answer int

const (
	found answer = iota
	absent
	absentInRestore // absent while the server restores the objects that it withdrew on SIGTERM
	unknown         // any other error
	answers
)

// A tally counts lookups of published objects. Read it only when none is pending.
type tally struct {
	pending sync.WaitGroup

	mu        sync.Mutex
	counts    [answers]int
	last      [answers]string // describes the latest lookup with each answer
	latencies []time.Duration
}

func (t *tally) p99() time.Duration {
	if len(t.latencies) == 0 {
		return 0
	}
	slices.Sort(t.latencies)
	return t.latencies[(len(t.latencies)*99-1)/100]
}

// lookUp looks up a random published object at a daemon. The answer counts if that daemon and the
// server were up throughout, and the object is still published.
func (c *cluster) lookUp(ctx context.Context, at *daemon, t *tally) {
	c.mu.Lock()
	origin := c.daemons[server]
	c.mu.Unlock()
	if !at.up.Load() || !origin.up.Load() {
		return
	}
	restoring := c.restoring.Load()
	index := rand.N(c.published.Load())
	guid := c.guid(int(index))
	began := time.Now()
	code, body, err := at.locate(ctx, guid)
	if !at.up.Load() || !origin.up.Load() || index >= c.published.Load() {
		return
	}
	result := unknown
	switch {
	case err != nil:
		body = []byte(err.Error())
	case code == http.StatusOK:
		result = found
	case code == http.StatusNotFound && restoring:
		result = absentInRestore
	case code == http.StatusNotFound:
		result = absent
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts[result]++
	t.last[result] = fmt.Sprintf("%s at daemon %d, %s: %s", guid, at.index, began.Format(time.StampMilli), bytes.TrimSpace(body))
	t.latencies = append(t.latencies, time.Since(began))
}

// lookUpContinuously starts lookups at a constant rate, at each daemon in turn.
func (c *cluster) lookUpContinuously(ctx context.Context) {
	tick := time.Tick(time.Second / time.Duration(c.rate))
	for turn := 0; ctx.Err() == nil; turn++ {
		<-tick
		if c.published.Load() == 0 {
			continue
		}
		c.mu.Lock()
		at := c.daemons[turn%len(c.daemons)]
		t := c.lookups
		t.pending.Go(func() { c.lookUp(ctx, at, t) })
		c.mu.Unlock()
	}
}

// probe starts a burst of lookups at a daemon that has just started, and whose store is empty.
func (c *cluster) probe(ctx context.Context, at *daemon) {
	t := c.lookups
	for range 20 {
		t.pending.Go(func() { c.lookUp(ctx, at, t) })
	}
}

// checkLookups ends a phase. Every daemon must find a sample of the objects, and no background
// lookup may have reported one absent. It returns the background lookups of the phase.
func (c *cluster) checkLookups(ctx context.Context) *tally {
	c.mu.Lock()
	during := c.lookups
	c.lookups = new(tally)
	c.mu.Unlock()
	during.pending.Wait()
	c.add("lookups", float64(len(during.latencies)))
	c.add("false absent", float64(during.counts[absent]))
	c.add("unknown", float64(during.counts[unknown]))
	if c.phase == "term" {
		c.add("absent before the server has restored", float64(during.counts[absentInRestore]))
	}
	if n := during.counts[absent]; n > 0 {
		c.failf("%d false absents, such as %s", n, during.last[absent])
	}

	ctx, cancel := context.WithTimeout(ctx, c.limit)
	defer cancel()
	var after tally
	var group errgroup.Group
	group.SetLimit(8)
	total := c.sample * len(c.daemons)
	for i := range total {
		group.Go(func() error {
			c.lookUp(ctx, c.daemons[i%len(c.daemons)], &after)
			return nil
		})
	}
	group.Wait()
	missed := total - after.counts[found]
	c.add("not found afterwards, %", 100*float64(missed)/float64(total))
	if missed > 0 {
		c.failf("%d absent and %d unknown of %d lookups afterwards, such as %s",
			missed-after.counts[unknown], after.counts[unknown], total, after.last[absent:])
	}
	return during
}
