package bootstrap

import (
	"context"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

const (
	// minRejoinDelay and maxRejoinDelay bound the backoff between an isolated node's attempts to
	// rejoin. Delays are jittered, so that the nodes of a recovering data center spread their load.
	minRejoinDelay = time.Second
	maxRejoinDelay = time.Minute
	// refreshInterval is the mean time between seed discoveries while the node has neighbors. The
	// state machine probes the latest seeds to detect separate overlays (docs/protocol/membership.md
	// §5.10).
	refreshInterval = 10 * time.Minute
	// discoveryTimeout bounds a seed discovery outside Join.
	discoveryTimeout = 30 * time.Second
	// firstSaveDelay is the time from startup until the neighbors are first saved.
	firstSaveDelay = 30 * time.Second
	// saveInterval is the mean time between later saves.
	saveInterval = 5 * time.Minute
)

// CheckIsolation makes Run check whether the node has lost all its neighbors. It never blocks.
func (b *Bootstrapper) CheckIsolation() { b.maybeIsolated.Notify() }

// onSignal calls f after each notification, until the job group is canceled.
func (b *Bootstrapper) onSignal(s job.Signal, f func()) {
	b.jobs.Go(func() {
		for {
			select {
			case <-s:
				f()
			case <-b.jobs.Done():
				return
			}
		}
	})
}

// Run rejoins the overlay when the node is isolated, and periodically refreshes the seeds and saves
// the neighbors. It returns when the job group is canceled.
func (b *Bootstrapper) Run() {
	b.onSignal(b.lost.seedSignal, b.watchSeeds)
	refresh := time.NewTimer(job.Jitter(refreshInterval))
	defer refresh.Stop()
	save := time.NewTimer(firstSaveDelay)
	defer save.Stop()
	for {
		select {
		case <-b.maybeIsolated:
			b.rejoin()
		case <-refresh.C:
			b.refreshSeeds()
			refresh.Reset(job.Jitter(refreshInterval))
		case <-save.C:
			b.node.SaveNeighbors()
			save.Reset(job.Jitter(saveInterval))
		case <-b.jobs.Done():
			return
		}
	}
}

// rejoin repeats seed discovery, with exponential backoff, until the node has a neighbor.
func (b *Bootstrapper) rejoin() {
	backoff := job.Backoff{Min: minRejoinDelay, Max: maxRejoinDelay}
	for job.Sleep(b.jobs.Context(), job.Jitter(backoff.Next())) && b.isolated() {
		b.searchSeeds()
		if !b.streamSeeds() {
			return
		}
	}
}

// searchSeeds has an isolated node search for some seeds, although they were not its neighbors.
func (b *Bootstrapper) searchSeeds() {
	seeds := b.seeds.others(b.cfg.Self)
	slices.SortFunc(seeds, idspace.Compare)
	for _, id := range seeds[:min(len(seeds), commonSeeds)] {
		b.node.Search(id, dial.Seed)
	}
}

func (b *Bootstrapper) isolated() bool {
	neighbors, joined := b.node.Neighbors()
	return joined && len(neighbors) == 0
}

// streamSeeds passes the saved neighbors to the node, and each seed as soon as it is found. It
// returns false if retrying is pointless, because there are neither seeds nor a source.
func (b *Bootstrapper) streamSeeds() bool {
	ctx, cancel := context.WithTimeout(b.jobs.Context(), discoveryTimeout)
	defer cancel()
	d, saved, sent := b.discover(ctx, env.Background), b.sampleSaved(), 0
	d.onChange(func() {
		if ids := d.seedsLocked(saved).IDs; len(ids) > sent {
			sent = len(ids)
			b.sendSeeds(ids)
		}
	})
	<-d.done
	return sent > 0 || d.source != nil
}

// refreshSeeds runs a seed discovery and passes the complete result to the node.
func (b *Bootstrapper) refreshSeeds() {
	if ids := b.lookUp().seeds(b.sampleSaved()).IDs; len(ids) > 0 {
		b.sendSeeds(ids)
	}
}

// lookUp runs a seed discovery to its end.
func (b *Bootstrapper) lookUp() *discovery {
	ctx, cancel := context.WithTimeout(b.jobs.Context(), discoveryTimeout)
	defer cancel()
	d := b.discover(ctx, env.Background)
	<-d.done
	return d
}

// sendSeeds passes seeds to the node. More is always set, because only a join's own discovery may
// tell that join that its list of seeds is complete.
func (b *Bootstrapper) sendSeeds(ids []idspace.ID) {
	b.node.UpdateSeeds(&env.Seeds{IDs: ids, More: true})
}
