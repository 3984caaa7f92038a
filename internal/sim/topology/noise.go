package topology

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Noise lists kinds of disturbance by name. It is the value of a flag.
type Noise []string

// A disturbance adds up to rtt to the round trips of a node or of one path. That happens once in
// each period, at a random time, and lasts up to length. Both vary down to a quarter.
type disturbance struct {
	period, length, rtt time.Duration
	isOfPath            bool
	isRoute             bool // it changes the true distance
}

var disturbances = map[string]disturbance{
	"start":  {length: 2 * time.Minute, rtt: 100 * time.Millisecond}, // once, from the beginning
	"spikes": {period: 80 * time.Second, length: 3 * time.Second, rtt: 300 * time.Millisecond},
	"queues": {period: 5 * time.Minute, length: 40 * time.Second, rtt: 300 * time.Millisecond},
	"bursts": {period: time.Second, length: 400 * time.Millisecond, rtt: 100 * time.Millisecond, isOfPath: true},
	"routes": {period: 2 * time.Hour, length: 20 * time.Minute, rtt: 100 * time.Millisecond, isOfPath: true, isRoute: true},
}

// Set reads "all", or names separated by commas.
func (n *Noise) Set(text string) error {
	all := slices.Sorted(maps.Keys(disturbances))
	for name := range strings.SplitSeq(text, ",") {
		switch {
		case name == "all":
			*n = append(*n, all...)
		case slices.Contains(all, name):
			*n = append(*n, name)
		default:
			return fmt.Errorf("unknown kind %q: want all, or some of %s", name, strings.Join(all, ","))
		}
	}
	return nil
}

// String returns the text that Set reads.
func (n *Noise) String() string { return strings.Join(*n, ",") }

// Type names the flag's argument.
func (*Noise) Type() string { return "KINDS" }

// at returns what d adds at the time now to the node or path with the given seed. It keeps no
// state, so that a delay does not depend on which packets were sent before.
func (d disturbance) at(now time.Duration, seed uint64) time.Duration {
	var source rand.PCG
	draw := func(limit time.Duration) time.Duration { return time.Duration(source.Uint64() % uint64(limit)) }
	vary := func(limit time.Duration) time.Duration { return limit - draw(limit*3/4) }
	source.Seed(seed, uint64(d.period))
	if d.period > 0 {
		now += draw(d.period)
		source.Seed(seed+uint64(d.period), uint64(now/d.period))
		now = now%d.period - draw(d.period-d.length)
	}
	if now < 0 || now >= vary(d.length) {
		return 0
	}
	return vary(d.rtt)
}

// Disturb adds noise to the delays. now returns the time since the start of the network.
func (p *Placement) Disturb(noise Noise, now func() time.Duration) {
	p.now = now
	for _, name := range slices.Compact(slices.Sorted(slices.Values(noise))) {
		p.noise = append(p.noise, disturbances[name])
	}
}

// disturbed returns what noise adds to the round trip between nodes i and j, and the part of it
// that is due to a changed route.
func (p *Placement) disturbed(i, j int) (all, route time.Duration) {
	seed := func(a, b int) uint64 { return p.seed<<44 ^ uint64(a)<<22 ^ uint64(b) }
	for _, d := range p.noise {
		if !d.isOfPath {
			all += d.at(p.now(), seed(i, i)) + d.at(p.now(), seed(j, j))
			continue
		}
		extra := d.at(p.now(), seed(min(i, j), max(i, j)))
		all += extra
		if d.isRoute {
			route += extra
		}
	}
	return all, route
}
