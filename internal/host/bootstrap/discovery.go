package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// ErrNoResponse marks the error of a source that did not respond. Such a source may know seeds
// that no other source lists, so the node must not create a new overlay.
var ErrNoResponse = errors.New("no answer")

// A Source looks up seeds, which may lack a peer ID. It calls found, from any goroutine, as soon as
// seeds are known, and returns when there are no more. It may both report seeds and return an
// error.
type Source func(ctx context.Context, found func([]peer.AddrInfo)) error

const (
	// sourceMargin is how long before a join's deadline the source is canceled. The margin lets the
	// join's error report which lookups did not finish.
	sourceMargin = time.Second
	// fastSourceTimeout is how long a join waits for the source before it starts. The wait gives it
	// a choice of seeds, so that it does not always use the seed that is found first.
	fastSourceTimeout = 50 * time.Millisecond
)

// discovery is one round of seed discovery. Seeds arrive incrementally, and can be used before the
// source has finished.
type discovery struct {
	b         *Bootstrapper
	source    Source       // may be nil
	priority  env.Priority // of its handshakes
	stop      context.CancelFunc
	anySeed   chan struct{} // closed when a node other than this one has been found
	firstSeed sync.Once     // closes anySeed
	done      chan struct{} // closed when the source has returned

	mu      sync.Mutex
	found   []peer.AddrInfo // the nodes found so far, possibly including this one
	err     error           // the source's error; set when done is closed
	changed func()          // see onChange; may be nil
}

// SetSource replaces Config.Source for the discoveries that start from now on.
func (b *Bootstrapper) SetSource(s Source) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cfg.Source = s
}

func (b *Bootstrapper) source() Source {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.cfg.Source
}

// Refresh passes the source's current seeds to a member, and probes those that may be in another
// overlay. It does not block.
func (b *Bootstrapper) Refresh() {
	b.CheckIsolation()
	b.jobs.Go(func() {
		ctx, cancel := context.WithTimeout(b.jobs.Context(), discoveryTimeout)
		defer cancel()
		d := b.discover(ctx, env.Awaited)
		probed := map[idspace.ID]bool{}
		d.onChange(func() {
			for _, id := range d.others() {
				if !probed[id] {
					probed[id] = true
					b.jobs.Go(func() { b.probeSeed(id) })
				}
			}
		})
		<-d.done
		if ids := d.seeds(b.sampleSaved()).IDs; len(ids) > 0 {
			b.sendSeeds(ids)
		}
	})
}

func (b *Bootstrapper) probeSeed(id idspace.ID) {
	if _, ok := b.firstReachable(b.jobs.Context(), []idspace.ID{id}, discoveryTimeout); ok {
		b.node.Probe(id)
	}
}

// discover calls discoverWith for the seeds passed to the latest Join.
func (b *Bootstrapper) discover(ctx context.Context, p env.Priority) *discovery {
	b.mu.Lock()
	given := b.given
	b.mu.Unlock()
	return b.discoverWith(ctx, given, p)
}

// discoverWith starts to collect the given seeds and those of the source. Discovery ends
// shortly before the deadline of ctx. It ignores cancellation of ctx, because seeds found after a
// successful join are still useful.
func (b *Bootstrapper) discoverWith(ctx context.Context, given []peer.AddrInfo, p env.Priority) *discovery {
	d := &discovery{b: b, priority: p, source: b.source(), anySeed: make(chan struct{}), done: make(chan struct{})}
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline.Add(-min(sourceMargin, time.Until(deadline)/10)))
	unregister := context.AfterFunc(b.jobs.Context(), cancel)
	d.stop = func() { unregister(); cancel() }
	given = slices.Clone(given)
	d.add(given)
	complete := d.source == nil && !slices.ContainsFunc(given, needsID)
	if complete || !b.jobs.Go(func() { d.finish(d.collect(ctx, given, d.source)) }) {
		d.finish(nil)
	}
	return d
}

// awaitFastSource waits for the source to finish, for at most fastSourceTimeout.
func (d *discovery) awaitFastSource() {
	ctx, cancel := context.WithTimeout(context.Background(), fastSourceTimeout)
	defer cancel()
	_ = waitEither(ctx, d.done, nil) // After a timeout, seeds are used as they arrive.
}

// add records the seeds that have a peer ID, and passes their addresses to the node.
func (d *discovery) add(infos []peer.AddrInfo) {
	d.mu.Lock()
	defer d.mu.Unlock()
	before := len(d.others())
	for _, info := range infos {
		if info.ID == "" {
			continue
		}
		info = d.b.seeds.note(info)
		i := slices.IndexFunc(d.found, func(o peer.AddrInfo) bool { return o.ID == info.ID })
		if i < 0 {
			i, d.found = len(d.found), append(d.found, peer.AddrInfo{ID: info.ID})
		}
		d.found[i].Addrs = append(slices.Clip(d.found[i].Addrs), info.Addrs...)
		if info.ID != d.b.cfg.Self {
			d.b.node.AddAddrs(d.found[i])
		}
	}
	if len(d.others()) == before {
		return
	}
	d.b.first.cancel()
	d.firstSeed.Do(func() { close(d.anySeed) })
	if d.changed != nil {
		d.changed()
	}
}

// replace substitutes the node that now runs at a seed's address for the former one.
func (d *discovery) replace(former peer.ID, now peer.AddrInfo) {
	d.add([]peer.AddrInfo{now})
	d.mu.Lock()
	defer d.mu.Unlock()
	d.found = slices.DeleteFunc(d.found, func(i peer.AddrInfo) bool { return i.ID == former })
}

// finish records the source's result.
func (d *discovery) finish(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stop()
	d.err = err
	d.b.seeds.keepOnly(d.found, err)
	close(d.done)
	if d.changed != nil {
		d.changed()
	}
	if err != nil && !errors.Is(err, context.Canceled) {
		logger.Warnw("some sources of seeds have failed", "error", err)
	}
}

// onChange calls f now, whenever a new seed is found, and when discovery finishes. f runs with d.mu
// held. A nil f removes the callback.
func (d *discovery) onChange(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.changed = f
	if f != nil {
		f()
	}
}

// others returns the nodes found so far, excluding this one. The caller must hold d.mu.
func (d *discovery) others() (ids []idspace.ID) {
	for _, info := range d.found {
		if info.ID != d.b.cfg.Self {
			ids = append(ids, records.IDOf(info.ID))
		}
	}
	return ids
}

// seeds returns the seeds found so far followed by the saved neighbors, without duplicates. More is
// set if the list may be incomplete.
func (d *discovery) seeds(saved []idspace.ID) *env.Seeds {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.seedsLocked(saved)
}

// seedsLocked is like seeds, but the caller must hold d.mu.
func (d *discovery) seedsLocked(saved []idspace.ID) *env.Seeds {
	ids := d.others()
	for _, id := range saved {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return &env.Seeds{IDs: ids, More: !d.finished() || errors.Is(d.err, ErrNoResponse)}
}

func (d *discovery) finished() bool {
	select {
	case <-d.done:
		return true
	default:
		return false
	}
}

// onlySelf reports whether the finished discovery found no other node. It returns an error if that
// result is unreliable, so that an empty file or a slow name server cannot split the overlay.
func (d *discovery) onlySelf() (bool, error) {
	// The seeds of a token may be gone permanently. If they return, the two overlays merge.
	resumes := d.b.cfg.Resume || d.b.cfg.HasSecret && len(d.b.cfg.Saved) > 0 && d.b.node.DialedByMember()
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case len(d.others()) > 0:
		return false, nil
	case resumes:
		return true, nil
	case d.err != nil && (len(d.found) == 0 || errors.Is(d.err, ErrNoResponse) || errors.Is(d.err, errSilentSeed)):
		return false, fmt.Errorf("%w: %w", ErrNoSeeds, d.err)
	case len(d.found) == 0 && d.source != nil && !d.b.first.mayFound.Load():
		return false, fmt.Errorf("%w: the sources list no node", ErrNoSeeds)
	}
	return true, nil
}

// resumesAlone reports whether the node is a former member whose seeds are all down. A join has
// been dialing them, so a short wait suffices.
func (d *discovery) resumesAlone(ctx context.Context) bool {
	if !d.b.cfg.Resume {
		return false
	}
	_, reached := d.b.firstReachable(ctx, d.seeds(nil).IDs, sourceMargin/4)
	return !reached
}

// aloneUntil waits for discovery to finish and for t, and reports whether the node may create an
// overlay. It returns false as soon as ctx is done.
func (d *discovery) aloneUntil(ctx context.Context, t time.Time) bool {
	if waitEither(ctx, d.done, nil) != nil {
		return false
	}
	alone, _ := d.onlySelf()
	return job.Sleep(ctx, time.Until(t)) && (alone || d.resumesAlone(ctx))
}

// waitEither waits until a or b is closed. It returns an error if ctx is done first.
func waitEither(ctx context.Context, a, b <-chan struct{}) error {
	select {
	case <-a:
	case <-b:
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}
