package bootstrap

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

const (
	// maxLostSeeds is the number of lost seeds that are watched.
	maxLostSeeds = 8
	// maxSeedPoll is the longest interval between two discoveries while a seed is lost.
	maxSeedPoll = 30 * time.Second
	// seedGrace is how long a seed may be missing before that is reported. It allows for a restart.
	seedGrace = time.Minute
)

// losses records what the user is told about the neighbors and seeds that have disappeared. The
// dial scheduler decides when to look for them.
type losses struct {
	seedSignal job.Signal  // a seed has been lost
	seedFound  job.Signal  // a host has responded at the address of a lost seed
	lastFailed atomic.Bool // see LostLastNeighbor

	mu    sync.Mutex
	seeds map[idspace.ID]time.Time
}

func newLosses() *losses {
	return &losses{seedSignal: job.NewSignal(), seedFound: job.NewSignal(), seeds: map[idspace.ID]time.Time{}}
}

// NeighborGone reports that a neighbor has failed, or has stopped on purpose. It never blocks.
func (b *Bootstrapper) NeighborGone(id idspace.ID, failed bool) {
	b.lost.lastFailed.Store(failed)
	b.WatchAddrs(id, b.node.AddrsOf(id))
	if _, _, isSeed := b.seeds.get(id); isSeed {
		b.lost.seedLost(id)
		b.node.Search(id, dial.Seed)
	} else if failed {
		b.node.Search(id, dial.Neighbor)
	} else if b.dropSaved(id) {
		b.jobs.Go(func() { b.sendSeeds(append(b.seeds.others(b.cfg.Self), b.sampleSaved()...)) })
	}
}

// NeighborJoined reports a new neighbor. It never blocks.
func (b *Bootstrapper) NeighborJoined(id idspace.ID) {
	b.lost.lastFailed.Store(false)
	b.node.EndSearch(id)
}

// LostLastNeighbor reports whether the neighbor that disappeared last has failed. A node without
// neighbors is then isolated, and not just the last one to remain.
func (b *Bootstrapper) LostLastNeighbor() bool { return b.lost.lastFailed.Load() }

func (l *losses) seedLost(id idspace.ID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.seeds[id]; !known && len(l.seeds) < maxLostSeeds {
		l.seeds[id] = time.Now()
	}
	l.seedSignal.Notify()
}

// watchSeeds repeats seed discovery until the lost seeds are back, or other nodes have taken their
// place. A reinstalled seed knows nobody, so only its former neighbors can bring it back into the
// overlay.
func (b *Bootstrapper) watchSeeds() {
	defer b.seeds.setMissing("")
	backoff := job.Backoff{Min: 2 * time.Second, Max: maxSeedPoll}
	before := b.seeds.others(b.cfg.Self)
	for b.awaitSeed(job.Jitter(backoff.Next())) {
		neighbors, joined := b.node.Neighbors()
		lost, since := b.lost.lostSeeds(neighbors)
		if !joined || len(lost) == 0 {
			return
		}
		d := b.lookUp()
		wanted := slices.DeleteFunc(d.seeds(nil).IDs, func(id idspace.ID) bool { return slices.Contains(before, id) && !slices.Contains(lost, id) })
		wanted = wanted[:min(len(wanted), maxLostSeeds)]
		missing := b.searchUnusable(wanted, neighbors)
		if len(wanted)-len(missing) >= len(lost) || len(wanted) == 0 && d.err == nil && time.Since(since) > dial.SeedTTL/4 {
			b.lost.lostSeeds(lost)
			for _, id := range lost {
				b.node.EndSearch(id)
			}
			b.sendSeeds(d.seeds(b.sampleSaved()).IDs)
			return
		}
		if time.Since(since) > seedGrace {
			b.seeds.setMissing(b.explainMissing(missing, d.err))
		}
	}
}

// awaitSeed waits for news of a lost seed, or for the timeout. It returns false if the node closes.
func (b *Bootstrapper) awaitSeed(timeout time.Duration) bool {
	select {
	case <-b.lost.seedFound:
	case <-time.After(timeout):
	case <-b.jobs.Done():
	}
	return job.Sleep(b.jobs.Context(), time.Second) // The state machine needs time to act.
}

// searchUnusable searches for the seeds that are no neighbors, and returns those that are not known
// to be usable. A seed counts from its second response on, when a refusal would have arrived.
func (b *Bootstrapper) searchUnusable(seeds, neighbors []idspace.ID) (unusable []idspace.ID) {
	for _, id := range seeds {
		if slices.Contains(neighbors, id) {
			continue
		}
		reached := b.node.Search(id, dial.Seed)
		if _, problem, _ := b.seeds.get(id); problem != "" || reached < 2 {
			unusable = append(unusable, id)
		}
	}
	return unusable
}

// lostSeeds forgets the lost seeds that are back or have been missing for too long. It returns the
// others, and when the first was lost.
func (l *losses) lostSeeds(back []idspace.ID) (ids []idspace.ID, since time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.seeds, func(id idspace.ID, at time.Time) bool {
		return slices.Contains(back, id) || time.Since(at) > dial.SeedTTL
	})
	for id, at := range l.seeds {
		if ids = append(ids, id); since.IsZero() || at.Before(since) {
			since = at
		}
	}
	return ids, since
}

// explainMissing returns a warning about seeds that do not respond and about err, the error of the
// discovery.
func (b *Bootstrapper) explainMissing(ids []idspace.ID, err error) string {
	var reasons []string
	if err != nil {
		reasons = strings.Split(err.Error(), "\n")
	}
	for _, id := range ids {
		if seed, problem, ok := b.seeds.get(id); ok && problem == "" {
			reasons = append(reasons, fmt.Sprintf("seed %s: no answer", nameOf(seed)))
		}
	}
	if len(reasons) == 0 {
		return ""
	}
	return "a seed has disappeared; if it has moved, update the seeds, or it may run a separate overlay: " + strings.Join(reasons[:min(len(reasons), maxSeedErrors)], "; ")
}
