package p2p

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// ErrNoSeeds means that this node knows no seed, although it should.
var ErrNoSeeds = errors.New("no seed to join by")

const (
	// seekMin and seekMax bound the mean time between two attempts to find the overlay after all
	// neighbors were lost. It doubles with each attempt. The time itself is random, from 0.5 to
	// 1.5 times the mean. So the nodes of a data center that comes back do not all ask at once.
	seekMin = time.Second
	seekMax = time.Minute
	// refreshSeedsEvery is the mean time between lookups of seeds while the node has neighbors.
	// To find overlays that formed apart, the machines ask the latest seeds (docs/protocol.md
	// §5.10).
	refreshSeedsEvery = 10 * time.Minute
	// seedLookupTimeout bounds such a lookup.
	seedLookupTimeout = 30 * time.Second

	// saveFirst is how long after the start the neighbors are saved first, saveEvery is how
	// often after that.
	saveFirst = 30 * time.Second
	saveEvery = 5 * time.Minute
	// saveTimeout bounds saving them.
	saveTimeout = 2 * time.Second
	// maxFormerAsked is how many saved neighbors one join asks. More are saved, because many may
	// be gone.
	maxFormerAsked = 8
)

// seeds are the nodes by which this node can find an overlay.
type seeds struct {
	source     Source        // looks up seeds; may be nil
	maybeAlone chan struct{} // holds a token if this node may have lost all neighbors

	mu       sync.Mutex
	given    []peer.AddrInfo       // the seeds given to the last Join
	former   []idspace.ID          // saved neighbors of a former run
	problems map[idspace.ID]string // why a seed of the last Join cannot be reached, or ""
	reached  bool                  // a seed has refused this node, so packets come through
}

func newSeeds(source Source) *seeds {
	return &seeds{source: source, maybeAlone: make(chan struct{}, 1)}
}

// checkAlone has watchOverlay check whether this node has lost all its neighbors. It never
// blocks.
func (s *seeds) checkAlone() {
	wake(s.maybeAlone)
}

// formerNeighbors returns some neighbors of a former run, in random order.
func (s *seeds) formerNeighbors() []idspace.ID {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.Clone(s.former)
	rand.Shuffle(len(all), func(a, b int) { all[a], all[b] = all[b], all[a] })
	return all[:min(len(all), maxFormerAsked)]
}

// Join makes the node a member of the overlay to which the seeds belong. Seeds are the given
// nodes, those that Config.Seeds finds, and neighbors of a former run. Join asks each as soon as
// it is known. It waits for slow sources only if there is nobody to ask.
//
// If neither given nor Config.Seeds names another node, and no former neighbor answers, Join
// starts a new overlay. It returns an error instead if Config.Seeds finds nothing at all:
// otherwise one overlay could become two because a file was empty. The same holds if a source
// does not answer (ErrSilent), unless another seed has led to a member.
func (n *Node) Join(ctx context.Context, given []peer.AddrInfo) (*env.Outcome, error) {
	n.modeSwitch.joins.RLock()
	defer n.modeSwitch.joins.RUnlock()
	n.seeds.mu.Lock()
	n.seeds.given = slices.Clone(given)
	n.seeds.mu.Unlock()
	defer n.seeds.checkAlone()
	ctx, cancel := n.withTimeout(ctx)
	defer cancel()
	s := n.search(ctx)
	out, err := n.joinByAny(ctx, s)
	if err != nil || out.Status != env.OK {
		s.onChange(nil)
		s.stop()
	} else {
		seeds := s.seedsNow(nil).IDs
		n.lifetime.start(func() { n.releaseSeeds(seeds) })
	}
	return out, s.explain(n.seeds.addProblems(err))
}

// joinByAny joins by any seed that is known or becomes known meanwhile.
func (n *Node) joinByAny(ctx context.Context, s *search) (*env.Outcome, error) {
	s.awaitQuickSources()
	for returns := n.seeds.formerNeighbors(); ; {
		if len(returns) == 0 {
			if err := wait(ctx, s.anySeed, s.done); err != nil {
				return nil, err
			}
		}
		if len(s.seedsNow(returns).IDs) == 0 {
			return n.foundOverlay(ctx, s)
		}
		out, err := n.joinBy(ctx, s, returns)
		if err != nil || out.Status != env.NoRoute {
			return out, err
		}
		asked := len(s.seedsNow(returns).IDs)
		if err := wait(ctx, s.done, nil); err != nil {
			return nil, err
		}
		alone, err := s.onlySelf()
		switch {
		case err != nil:
			return nil, err
		case alone:
			returns = nil
		case len(s.seedsNow(returns).IDs) == asked:
			return out, nil
		}
	}
}

// wait waits until a or b is closed. It returns an error if ctx ends first.
func wait(ctx context.Context, a, b <-chan struct{}) error {
	select {
	case <-a:
	case <-b:
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// foundOverlay starts a new overlay if it is certain that no other node is named.
func (n *Node) foundOverlay(ctx context.Context, s *search) (*env.Outcome, error) {
	if _, err := s.onlySelf(); err != nil {
		return nil, err
	}
	if n.IsClient() {
		if n.cfg.Mode == Client {
			return nil, fmt.Errorf("%w: a client cannot found an overlay", ErrNoSeeds)
		}
		n.newGeneration(Server) // the first node of an overlay must be a member
	}
	return n.Do(ctx, func(call env.Call, _ mono.Time) env.Local { return &env.JoinRequest{Call: call} })
}

// errNoFormerNeighbor ends a join by former neighbors, of which none may be left.
var errNoFormerNeighbor = errors.New("no neighbor of a former run is left")

// joinBy joins by the seeds and by former neighbors. If there are no seeds, it gives up after
// half of the time and returns env.NoRoute.
func (n *Node) joinBy(ctx context.Context, s *search, returns []idspace.ID) (*env.Outcome, error) {
	deadline, _ := ctx.Deadline()
	half := time.Now().Add(time.Until(deadline) / 2)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	n.lifetime.start(func() {
		if s.staysOnlySelf(ctx, half) {
			cancel(errNoFormerNeighbor)
		}
	})
	var told *env.Seeds
	asked, err := n.Ask(ctx, func(call env.Call, _ mono.Time) env.Local {
		told = s.seedsNow(returns)
		n.seeds.watch(told.IDs)
		return &env.JoinRequest{Call: call, Seeds: told.IDs, More: told.More, Client: n.IsClient()}
	})
	var out *env.Outcome
	if err == nil {
		s.onChange(func() {
			if next := s.seedsLocked(returns); len(next.IDs) > len(told.IDs) || next.More != told.More {
				told = next
				n.seeds.watch(next.IDs)
				n.mailbox.post(next)
			}
		})
		out, err = asked.Wait(ctx)
	}
	if errors.Is(context.Cause(ctx), errNoFormerNeighbor) && err != nil {
		return &env.Outcome{Status: env.NoRoute}, nil
	}
	return out, err
}

// watchOverlay finds the overlay again when all neighbors are lost. It also saves neighbors from
// time to time.
func (n *Node) watchOverlay() {
	calm := time.NewTimer(jitter(refreshSeedsEvery))
	defer calm.Stop()
	remember := time.NewTimer(saveFirst)
	defer remember.Stop()
	for {
		select {
		case <-n.seeds.maybeAlone:
			n.findOverlay()
		case <-calm.C:
			n.refreshSeeds()
			calm.Reset(jitter(refreshSeedsEvery))
		case <-remember.C:
			n.Remember()
			remember.Reset(jitter(saveEvery))
		case <-n.lifetime.done():
			return
		}
	}
}

// findOverlay asks the seeds again and again, less and less often, until the node has a
// neighbor.
func (n *Node) findOverlay() {
	for wait := seekMin; ; wait = min(2*wait, seekMax) {
		if !sleep(n.lifetime.ctx, jitter(wait)) || !n.isAlone() || !n.askSeeds() {
			return
		}
	}
}

// isAlone reports whether this node is a member without any link in use.
func (n *Node) isAlone() (yes bool) {
	n.loop.inspect(func(l *loop) { yes = len(l.uses) == 0 && (n.core == nil || n.core.Active()) })
	return yes
}

// askSeeds looks for seeds and tells the machines of each as soon as it is known, and of former
// neighbors. It returns false if there cannot be any.
func (n *Node) askSeeds() bool {
	ctx, cancel := context.WithTimeout(n.lifetime.ctx, seedLookupTimeout)
	defer cancel()
	s, returns, told := n.search(ctx), n.seeds.formerNeighbors(), 0
	s.onChange(func() {
		if now := s.seedsLocked(returns); len(now.IDs) > told {
			told = len(now.IDs)
			n.tellSeeds(now)
		}
	})
	<-s.done
	return told > 0 || n.seeds.source != nil
}

// refreshSeeds looks the seeds up again and tells the machines of them.
func (n *Node) refreshSeeds() {
	ctx, cancel := context.WithTimeout(n.lifetime.ctx, seedLookupTimeout)
	defer cancel()
	s := n.search(ctx)
	<-s.done
	if now := s.seedsNow(n.seeds.formerNeighbors()); len(now.IDs) > 0 {
		n.tellSeeds(now)
	}
}

// tellSeeds tells the machines of seeds. It always says that there may be more, because a join
// under way knows that from its own search.
func (n *Node) tellSeeds(s *env.Seeds) { n.mailbox.post(&env.Seeds{IDs: s.IDs, More: true}) }

// loadNeighbors adds the saved neighbors of a former run to the address book, if their records
// are still valid.
func (n *Node) loadNeighbors(ctx context.Context) error {
	records, err := n.saved.neighbors(ctx)
	if err != nil {
		return err
	}
	for _, r := range records {
		if err := n.verifier.record(ctx, r, nil); err != nil {
			logger.Warnw("a saved neighbor is left out: its record is not valid", "error", err)
			continue
		}
		if rec, err := r.Node(); err == nil && rec.ID() != n.self {
			n.seeds.former = append(n.seeds.former, rec.ID())
			n.keepDialable(rec)
		}
	}
	return nil
}

// keepDialable lets this node dial a saved neighbor whose certificate has run out. The neighbor may
// have a new one by now, and has to show it.
func (n *Node) keepDialable(rec *wire.NodeRecord) {
	if !n.book.knows(rec.ID()) {
		n.book.addSeed(peer.AddrInfo{ID: peer.ID(rec.Peer), Addrs: recordAddrs(rec)})
	}
}

// Remember saves the neighbors by which this node can join again after a restart. Close does so
// too. A node that leaves the overlay must call it before, because it has no neighbors after
// that.
func (n *Node) Remember() {
	if n.core == nil || n.saved.store == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), saveTimeout)
	defer cancel()
	var records []*wire.SignedRecord
	n.loop.inspect(func(*loop) { records = n.core.Neighborhood(maxSavedNeighbors) })
	if err := n.saved.saveNeighbors(ctx, records); err != nil {
		logger.Warnw("the neighbors cannot be saved", "error", err)
	}
}

// jitter returns a random time from 0.5 to 1.5 times mean.
func jitter(mean time.Duration) time.Duration { return mean/2 + rand.N(mean+1) }
