package bootstrap

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	logging "github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

var logger = logging.Logger("tapestry/net")

// ErrNoSeeds means that the node found no seed and must not create a new overlay.
var ErrNoSeeds = errors.New("no seed to join by")

// ErrNotAdmitted means that this node and its seeds have no secret in common.
var ErrNotAdmitted = errors.New("not admitted")

const (
	// MaxNeighborSeeds is the maximum number of former neighbors that one join uses as seeds.
	MaxNeighborSeeds = 8
	// releaseDelay is how long after a join the connections to its seeds are released.
	releaseDelay = 3 * time.Second
)

// Node is the overlay node that a Bootstrapper connects to an overlay.
type Node interface {
	// AddAddrs makes a seed dialable at the given addresses.
	AddAddrs(seed peer.AddrInfo)
	// AddrsOf returns the known addresses of a node. It never blocks.
	AddrsOf(id idspace.ID) []multiaddr.Multiaddr
	// IsMember reports whether the node has a record that admits p.
	IsMember(p peer.ID) bool
	// Identify waits for a turn to dial, and returns the peer ID of the host at the given addresses.
	Identify(ctx context.Context, addrs []multiaddr.Multiaddr, p env.Priority) (peer.ID, error)
	// PeerAt is Identify for Bootstrapper.Find, whose turn it is.
	PeerAt(ctx context.Context, addrs []multiaddr.Multiaddr) (peer.ID, error)
	// Ping reports whether a node responds on an existing connection.
	Ping(id idspace.ID) bool
	// Reconnect connects to a node that has just completed a handshake, and pings it.
	Reconnect(ctx context.Context, id idspace.ID) bool
	// Search has the dial scheduler call Bootstrapper.Find for a node until EndSearch. It returns
	// how many calls in a row have succeeded. Neither blocks.
	Search(id idspace.ID, r dial.Role) (reached int)
	EndSearch(id idspace.ID)
	// DialedByMember reports whether an admitted node has opened a direct connection to this one.
	DialedByMember() bool
	// Probe has the state machine check now whether a node is in the same overlay.
	Probe(id idspace.ID)
	// FirstReachable dials the seeds concurrently, and returns the first that connects. It returns
	// false if none does before ctx is done.
	FirstReachable(ctx context.Context, seeds []idspace.ID) (idspace.ID, bool)
	// StartJoin starts to join through seeds, and returns a function that waits for the outcome.
	StartJoin(ctx context.Context, seeds *env.Seeds) (wait func(context.Context) (*env.Outcome, error), err error)
	// UpdateSeeds passes the latest seeds to the node's state machine.
	UpdateSeeds(seeds *env.Seeds)
	// CreateOverlay makes the node the first member of a new overlay.
	CreateOverlay(ctx context.Context) (*env.Outcome, error)
	// ReleaseSeeds closes the connections to the seeds that have not become neighbors.
	ReleaseSeeds(ids []idspace.ID)
	// Neighbors returns the node's neighbors, and whether it has joined an overlay.
	Neighbors() (ids []idspace.ID, joined bool)
	// SaveNeighbors persists some neighbors, for Config.Saved of the next run.
	SaveNeighbors()
}

// Config configures a Bootstrapper.
type Config struct {
	Self   peer.ID      // this node, which is skipped if it is listed as a seed
	Source Source       // may be nil
	Saved  []idspace.ID // neighbors from the previous run, which the node must be able to dial
	// FormerAddrs are this node's addresses in the previous run.
	FormerAddrs []multiaddr.Multiaddr
	// Private means that a secret, certificates or a list decide which nodes are admitted.
	Private bool
	// HasSecret means that members prove a secret, so a seed need not have a particular peer ID.
	HasSecret bool
	// Resume means that the node has been a member, and continues alone if it reaches no seed.
	Resume bool
}

// A Bootstrapper joins a node to an overlay and reconnects it when it becomes isolated. It is safe
// for concurrent use.
type Bootstrapper struct {
	cfg           Config
	node          Node
	jobs          *job.Group
	maybeIsolated job.Signal
	errs          seedErrors
	seeds         *seedState
	lost          *losses
	moves         moves
	firstJoin     sync.Once
	first         firstNode
	founded       atomic.Bool // see Founded

	mu    sync.Mutex
	given []peer.AddrInfo // the seeds passed to the latest Join
	saved []idspace.ID    // Config.Saved, without the nodes that have stopped on purpose since
}

// New returns a Bootstrapper for node. Its goroutines run in jobs and end with that group.
func New(node Node, jobs *job.Group, cfg Config) *Bootstrapper {
	return &Bootstrapper{
		cfg: cfg, node: node, jobs: jobs, maybeIsolated: job.NewSignal(), seeds: newSeedState(), lost: newLosses(),
		saved: slices.Clone(cfg.Saved),
	}
}

// setGiven keeps the seeds of a join for later discoveries.
func (b *Bootstrapper) setGiven(given []peer.AddrInfo) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.given = slices.Clone(given)
}

// dropSaved stops using a node as a seed, and reports whether it was a saved neighbor.
func (b *Bootstrapper) dropSaved(id idspace.ID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(b.saved, id)
	if i >= 0 {
		b.saved = slices.Delete(b.saved, i, i+1)
	}
	return i >= 0
}

// sampleSaved returns up to MaxNeighborSeeds nodes: those given to AddNeighborSeed, and random
// neighbors from the previous run. Found nodes that are not admitted yet follow in addition.
func (b *Bootstrapper) sampleSaved() []idspace.ID {
	found, candidates := b.foundNodes()
	b.mu.Lock()
	defer b.mu.Unlock()
	all := slices.DeleteFunc(slices.Clone(b.saved), func(id idspace.ID) bool { return slices.Contains(found, id) || slices.Contains(candidates, id) })
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return slices.Concat(found, all[:min(len(all), MaxNeighborSeeds-len(found))], candidates)
}

// Contacts returns a few seeds and saved neighbors. The choice is not random.
func (b *Bootstrapper) Contacts() []idspace.ID {
	seeds := b.seeds.others(b.cfg.Self)
	slices.SortFunc(seeds, idspace.Compare)
	found, _ := b.foundNodes()
	return slices.Concat(seeds[:min(len(seeds), commonSeeds)], b.cfg.Saved[:min(len(b.cfg.Saved), commonSeeds)], found)
}

// Join joins the overlay through the given seeds, the seeds of Config.Source and the saved
// neighbors. Each seed is used as soon as it is known, and Join waits for a slow source only if it
// has no other seed. ctx must have a deadline.
//
// If neither given nor the source lists another node, and no saved neighbor responds, Join creates
// a new overlay. To avoid splitting an existing overlay, it returns ErrNoSeeds instead if the
// source found nothing at all (an empty file, for example) or failed with ErrNoResponse. A former
// member of a private overlay does not wait for silent seeds if other members have dialed it.
func (b *Bootstrapper) Join(ctx context.Context, given []peer.AddrInfo) (*env.Outcome, error) {
	b.setGiven(given)
	if len(given) > 0 {
		b.first.cancel()
	}
	b.firstJoin.Do(b.watchSaved)
	defer b.CheckIsolation()
	d := b.discoverWith(ctx, given, env.Awaited)
	b.seeds.setJoining(d)
	defer b.seeds.setJoining(nil)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	b.errs.beginJoin(func() { cancel(ErrNotAdmitted) })
	defer b.errs.beginJoin(nil)
	out, err := b.joinOrCreate(ctx, d)
	if err != nil && context.Cause(ctx) == ErrNotAdmitted {
		err = ErrNotAdmitted
	}
	if err != nil || out.Status != env.OK {
		d.onChange(nil)
		d.stop()
		return out, b.explain(err, d)
	}
	// Thousands of nodes may join through one seed within a minute, and its host accepts a limited
	// number of connections.
	seeds := d.seeds(nil).IDs
	b.jobs.Go(func() {
		if job.Sleep(b.jobs.Context(), releaseDelay) {
			b.node.ReleaseSeeds(seeds)
		}
	})
	return out, nil
}

// joinOrCreate tries to join until an attempt has used all seeds that d finds. If there are none,
// it creates an overlay.
func (b *Bootstrapper) joinOrCreate(ctx context.Context, d *discovery) (*env.Outcome, error) {
	d.awaitFastSource()
	for saved := b.sampleSaved(); ; {
		if len(saved) == 0 {
			if err := waitEither(ctx, d.anySeed, d.done); err != nil {
				return nil, err
			}
		}
		if len(d.seeds(saved).IDs) == 0 {
			if _, err := d.onlySelf(); err != nil {
				return nil, err
			}
			b.founded.Store(true)
			return b.node.CreateOverlay(ctx)
		}
		out, err := b.tryJoin(ctx, d, saved)
		if err != nil || out.Status != env.NoRoute {
			return out, err
		}
		tried := d.seeds(saved).IDs
		if err := waitEither(ctx, d.done, nil); err != nil {
			return nil, err
		}
		alone, err := d.onlySelf()
		switch {
		case err != nil:
			return nil, err
		case alone:
			saved = nil
		case d.resumesAlone(ctx):
			return b.node.CreateOverlay(ctx)
		case slices.Equal(d.seeds(saved).IDs, tried):
			return out, nil
		}
	}
}

// firstReachable is like Node.FirstReachable, with a timeout.
func (b *Bootstrapper) firstReachable(ctx context.Context, seeds []idspace.ID, timeout time.Duration) (idspace.ID, bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return b.node.FirstReachable(ctx, seeds)
}

// raceTimeout is how long a rejoining node looks for a reachable seed to try first.
const raceTimeout = 500 * time.Millisecond

// startJoin starts to join through seeds. The state machine tries them one by one, and loses
// seconds on each dead one. Saved neighbors are often dead, so a rejoining node begins with a seed
// that it has connected to.
func (b *Bootstrapper) startJoin(ctx context.Context, seeds *env.Seeds, rejoining bool) (wait func(context.Context) (*env.Outcome, error), err error) {
	if !rejoining || len(seeds.IDs) < 2 {
		return b.node.StartJoin(ctx, seeds)
	}
	first, ok := b.firstReachable(ctx, seeds.IDs[:min(len(seeds.IDs), 2*MaxNeighborSeeds)], raceTimeout)
	if !ok {
		return b.node.StartJoin(ctx, seeds)
	}
	if wait, err = b.node.StartJoin(ctx, &env.Seeds{IDs: []idspace.ID{first}, More: true}); err == nil {
		b.node.UpdateSeeds(seeds)
	}
	return wait, err
}

// errSavedGone cancels a join that has only the peers of an earlier run as seeds.
var errSavedGone = errors.New("no saved neighbor responded")

// tryJoin makes one attempt to join through the seeds of d and the saved neighbors. If d finds no
// seeds, or a former member reaches none, tryJoin returns env.NoRoute after half of the remaining
// time, which leaves the other half for creating an overlay.
func (b *Bootstrapper) tryJoin(ctx context.Context, d *discovery, saved []idspace.ID) (*env.Outcome, error) {
	deadline, _ := ctx.Deadline()
	half := time.Now().Add(time.Until(deadline) / 2)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	b.jobs.Go(func() {
		if d.aloneUntil(ctx, half) {
			cancel(errSavedGone)
		}
	})
	sent := d.seeds(saved)
	b.errs.track(sent, false)
	var out *env.Outcome
	wait, err := b.startJoin(ctx, sent, len(saved) > 0)
	if err == nil {
		d.onChange(func() {
			next := d.seedsLocked(saved)
			// An address that was silent may yet admit this node. With saved neighbors alone, it can create
			// an overlay instead.
			b.errs.track(next, !next.More && !errors.Is(d.err, errSilentSeed) && len(d.others()) > 0)
			if !slices.Equal(next.IDs, sent.IDs) || next.More != sent.More {
				sent = next
				b.node.UpdateSeeds(next)
			}
		})
		out, err = wait(ctx)
	}
	if errors.Is(context.Cause(ctx), errSavedGone) && err != nil {
		return &env.Outcome{Status: env.NoRoute}, nil
	}
	return out, err
}
