package bootstrap

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// The state machine looks for lost neighbors too, but one at a time and at long intervals, because
// most are really dead. This file covers the two cases that cannot wait: the node has lost so many
// neighbors that a network outage is likely, or it has lost a seed.

const (
	// redialInterval is the mean pause between two rounds of dials, and redialTimeout bounds a round.
	redialInterval = 1500 * time.Millisecond
	redialTimeout  = 3 * time.Second
	// maxLost is the number of lost neighbors that are redialed.
	maxLost = 8
	// maxProbes is how often a lost neighbor that responds is passed to the state machine.
	maxProbes = 3
	// recoveryTime is how long the dials continue after most neighbors are back. The others may have
	// formed a group of their own.
	recoveryTime = 15 * time.Second
	// outageWindow is the time within which neighbors are lost to one outage.
	outageWindow = 2 * time.Minute
	// watchFor is how long a node that still has neighbors looks for lost neighbors and seeds.
	watchFor = time.Hour
	// maxSeedPoll is the longest interval between two checks for a lost seed.
	maxSeedPoll = 30 * time.Second
	// seedGrace is how long a seed may be missing before that is reported. It allows for a restart.
	seedGrace = time.Minute
)

// losses records the neighbors and seeds that have disappeared.
type losses struct {
	neighborSignal, seedSignal job.Signal

	mu        sync.Mutex
	neighbors []loss    // oldest first
	lastLeft  time.Time // when a neighbor last left gracefully
	seeds     map[idspace.ID]time.Time
}

type loss struct {
	id idspace.ID
	at time.Time
}

func newLosses() *losses {
	return &losses{neighborSignal: job.NewSignal(), seedSignal: job.NewSignal(), seeds: map[idspace.ID]time.Time{}}
}

// NeighborGone reports that a neighbor has failed, or has left gracefully. It never blocks.
func (b *Bootstrapper) NeighborGone(id idspace.ID, failed bool) {
	l := b.lost
	if _, _, isSeed := b.seeds.get(id); isSeed {
		l.seedLost(id)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.neighbors = slices.DeleteFunc(l.neighbors, func(n loss) bool { return n.id == id || time.Since(n.at) > outageWindow })
	if failed {
		l.neighbors = append(l.neighbors[max(0, len(l.neighbors)-maxLost+1):], loss{id, time.Now()})
	} else {
		l.lastLeft = time.Now()
	}
	l.neighborSignal.Notify()
}

func (l *losses) seedLost(id idspace.ID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.seeds[id]; !known && len(l.seeds) < maxLost {
		l.seeds[id] = time.Now()
	}
	l.seedSignal.Notify()
}

// forget removes the lost neighbors for which drop returns true, and returns the others.
func (l *losses) forget(drop func(loss) bool) (ids []idspace.ID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.neighbors = slices.DeleteFunc(l.neighbors, drop)
	for _, n := range l.neighbors {
		ids = append(ids, n.id)
	}
	return ids
}

// NeighborJoined reports a new neighbor. It never blocks.
func (b *Bootstrapper) NeighborJoined(id idspace.ID) {
	b.lost.forget(func(n loss) bool { return n.id == id })
}

// LostLastNeighbor reports whether the neighbor that disappeared last has failed. A node without
// neighbors is then isolated, and not just the last one to remain.
func (b *Bootstrapper) LostLastNeighbor() bool {
	l := b.lost
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.neighbors) > 0 && !l.neighbors[len(l.neighbors)-1].at.Before(l.lastLeft)
}

// redial dials lost neighbors for as long as they are at least as many as the remaining ones, and
// passes those that respond to the state machine.
func (b *Bootstrapper) redial() {
	ctx, began := b.jobs.Context(), time.Now()
	probes, due := map[idspace.ID]int{}, map[idspace.ID]time.Time{}
	for until := (time.Time{}); job.Sleep(ctx, job.Jitter(redialInterval)); {
		neighbors, joined := b.node.Neighbors()
		targets := b.lost.forget(func(n loss) bool {
			return slices.Contains(neighbors, n.id) || len(neighbors) > 0 && time.Since(n.at) > watchFor
		})
		if len(neighbors) == 0 {
			seeds := b.seeds.others(b.cfg.Self)
			targets = slices.Concat(targets, seeds[:min(len(seeds), commonSeeds)], b.sampleSaved())
			targets = slices.Compact(slices.SortedFunc(slices.Values(targets), idspace.Compare))
		}
		if len(targets) >= len(neighbors) {
			until = time.Now().Add(recoveryTime)
		}
		if !joined || len(targets) == 0 || time.Now().After(until) {
			return
		}
		reached := b.reachAll(ctx, slices.DeleteFunc(targets, func(id idspace.ID) bool { return time.Now().Before(due[id]) }))
		for _, id := range reached {
			if probes[id]++; probes[id] >= maxProbes { // It runs, but apparently refuses this node.
				due[id] = time.Now().Add(job.Jitter(maxSeedPoll))
			}
		}
		if time.Since(began) > watchFor {
			job.Sleep(ctx, maxSeedPoll)
		}
		if len(neighbors) > 0 { // The state machine need not make each of them a neighbor again.
			b.lost.forget(func(n loss) bool { return probes[n.id] >= maxProbes })
		}
		if len(reached) > 0 { // Give the state machine time to act.
			job.Sleep(ctx, redialInterval)
		}
	}
}

// reachAll dials nodes concurrently. It has the state machine probe those that respond, and returns
// them.
func (b *Bootstrapper) reachAll(ctx context.Context, ids []idspace.ID) []idspace.ID {
	ctx, cancel := context.WithTimeout(ctx, redialTimeout)
	defer cancel()
	reached := make([]idspace.ID, len(ids))
	var dials sync.WaitGroup
	for i, id := range ids {
		dials.Go(func() {
			if b.node.Responds(ctx, id) {
				reached[i] = id
				b.node.Probe(id)
			}
		})
	}
	dials.Wait()
	return slices.DeleteFunc(reached, idspace.ID.IsZero)
}

// watchSeeds repeats seed discovery until the lost seeds are back, or other nodes have taken their
// place. A reinstalled seed knows nobody, so only its former neighbors can bring it back into the
// overlay.
func (b *Bootstrapper) watchSeeds() {
	defer b.seeds.setMissing("")
	ctx, backoff := b.jobs.Context(), job.Backoff{Min: 2 * time.Second, Max: maxSeedPoll}
	before := b.seeds.others(b.cfg.Self)
	var reached []idspace.ID
	for job.Sleep(ctx, job.Jitter(backoff.Next())) {
		neighbors, joined := b.node.Neighbors()
		lost, since := b.lost.lostSeeds(neighbors)
		if !joined || len(lost) == 0 {
			return
		}
		d := b.lookUp()
		wanted := slices.DeleteFunc(d.seeds(nil).IDs, func(id idspace.ID) bool { return slices.Contains(before, id) && !slices.Contains(lost, id) })
		wanted, earlier := wanted[:min(len(wanted), maxLost)], reached
		reached = b.reachAll(ctx, wanted)
		// A seed counts from its second round on, when a refusal would have arrived.
		usable := slices.DeleteFunc(slices.Clone(reached), func(id idspace.ID) bool {
			_, problem, _ := b.seeds.get(id)
			return problem != "" || !slices.Contains(earlier, id)
		})
		if len(usable) >= len(lost) || len(wanted) == 0 && d.err == nil && time.Since(since) > watchFor/4 {
			b.lost.lostSeeds(lost)
			b.sendSeeds(d.seeds(b.sampleSaved()).IDs)
			return
		}
		why := b.checkSilentSeeds(ctx, slices.DeleteFunc(wanted, func(id idspace.ID) bool { return slices.Contains(reached, id) }), d.err)
		if time.Since(since) > seedGrace {
			b.seeds.setMissing(why)
		}
	}
}

// lostSeeds forgets the lost seeds that are back or have been missing for too long. It returns the
// others, and when the first was lost.
func (l *losses) lostSeeds(back []idspace.ID) (ids []idspace.ID, since time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.seeds, func(id idspace.ID, at time.Time) bool { return slices.Contains(back, id) || time.Since(at) > watchFor })
	for id, at := range l.seeds {
		if ids = append(ids, id); since.IsZero() || at.Before(since) {
			since = at
		}
	}
	return ids, since
}

// checkSilentSeeds checks whether other nodes run at the addresses of seeds that do not respond. It
// returns a warning for the user about the remaining ones and about err, the error of the
// discovery.
func (b *Bootstrapper) checkSilentSeeds(ctx context.Context, ids []idspace.ID, err error) string {
	var reasons []string
	if err != nil {
		reasons = strings.Split(err.Error(), "\n")
	}
	for _, id := range ids {
		seed, _, ok := b.seeds.get(id)
		if !ok {
			continue
		}
		if now := b.peerAt(ctx, seed); now != "" && now != seed.ID {
			b.keyChanged(seed, now)
		} else {
			reasons = append(reasons, fmt.Sprintf("seed %s: no answer", nameOf(seed)))
		}
	}
	if len(reasons) == 0 {
		return ""
	}
	return "a seed has disappeared; if it has moved, update the seeds, or it may run a separate overlay: " + strings.Join(reasons[:min(len(reasons), maxSeedErrors)], "; ")
}

// peerAt returns the peer ID of the host at a seed's addresses, or "" if none responds.
func (b *Bootstrapper) peerAt(ctx context.Context, seed peer.AddrInfo) peer.ID {
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	p, _ := b.node.Identify(ctx, seed.Addrs)
	return p
}
