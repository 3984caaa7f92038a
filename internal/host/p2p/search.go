package p2p

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// ErrSilent marks the error of a source that gave no answer. It may know seeds that no other
// source names. So this node must not start a new overlay.
var ErrSilent = errors.New("no answer")

// Source looks up nodes to join by. It calls found with each as soon as it is known, from any
// goroutine, and returns when there are no more. It may return an error as well as nodes.
type Source func(ctx context.Context, found func([]peer.AddrInfo)) error

// search is one lookup of seeds. The sources answer at different times. What one of them names
// can be used before the others have answered.
type search struct {
	node    *Node
	stop    context.CancelFunc
	anySeed chan struct{} // closed when another node is known
	done    chan struct{} // closed when all sources have answered or have been given up

	mu      sync.Mutex
	named   []peer.AddrInfo // all nodes named so far, perhaps with this one
	err     error           // of the sources, after the end
	changed func()          // called at each change and at the end; may be nil
}

// searchGrace is how long before a join's deadline its sources must answer. The rest of the time
// is for telling the caller which did not.
const searchGrace = time.Second

// search looks for seeds: those given to Join and those of the sources. It ends shortly before
// the deadline of ctx. It does not end when ctx is canceled, because seeds that are found after
// a join are still useful.
func (n *Node) search(ctx context.Context) *search {
	s := &search{node: n, anySeed: make(chan struct{}), done: make(chan struct{})}
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline.Add(-min(searchGrace, time.Until(deadline)/10)))
	closing := context.AfterFunc(n.lifetime.ctx, cancel)
	s.stop = func() { closing(); cancel() }
	n.seeds.mu.Lock()
	given := slices.Clone(n.seeds.given)
	n.seeds.mu.Unlock()
	s.found(given)
	if n.seeds.source == nil || !n.lifetime.start(func() { s.end(n.seeds.source(ctx, s.found)) }) {
		s.end(nil)
	}
	return s
}

// quickSourceTime is how long a join waits for quick sources. So it can choose among several
// seeds, instead of always asking the one that is found first.
const quickSourceTime = 50 * time.Millisecond

// awaitQuickSources waits for all sources, but not long.
func (s *search) awaitQuickSources() {
	ctx, cancel := context.WithTimeout(context.Background(), quickSourceTime)
	defer cancel()
	_ = wait(ctx, s.done, nil) // seeds of slow sources are used later
}

// found adds nodes that a source names, and notes where to dial them.
func (s *search) found(infos []peer.AddrInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	had := len(s.others())
	for _, info := range infos {
		i := slices.IndexFunc(s.named, func(o peer.AddrInfo) bool { return o.ID == info.ID })
		if i < 0 {
			i, s.named = len(s.named), append(s.named, peer.AddrInfo{ID: info.ID})
		}
		s.named[i].Addrs = append(slices.Clip(s.named[i].Addrs), info.Addrs...)
		if info.ID != s.node.host.ID() {
			s.node.book.addSeed(s.named[i])
			s.node.clearDialBackoff(info.ID)
		}
	}
	if len(s.others()) == had {
		return
	}
	if had == 0 {
		close(s.anySeed)
	}
	if s.changed != nil {
		s.changed()
	}
}

// end is called when all sources have answered.
func (s *search) end(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stop()
	s.err = err
	close(s.done)
	if s.changed != nil {
		s.changed()
	}
	if err != nil && !errors.Is(err, context.Canceled) {
		logger.Warnw("some sources of seeds have failed", "error", err)
	}
}

// onChange has changed called now and at each change. nil ends that.
func (s *search) onChange(tell func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed = tell; tell != nil {
		tell()
	}
}

// others returns the nodes named so far, without this one. The caller holds the lock.
func (s *search) others() (ids []idspace.ID) {
	for _, i := range s.named {
		if i.ID != s.node.host.ID() {
			ids = append(ids, idOf(i.ID))
		}
	}
	return ids
}

// seedsLocked returns the nodes named so far, then those of former that are not among them. More
// is set if others may still be named. The caller holds the lock.
func (s *search) seedsLocked(returns []idspace.ID) *env.Seeds {
	ids := s.others()
	for _, id := range returns {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return &env.Seeds{IDs: ids, More: !s.ended() || errors.Is(s.err, ErrSilent)}
}

// seedsNow is seedsLocked for callers without the lock.
func (s *search) seedsNow(returns []idspace.ID) *env.Seeds {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seedsLocked(returns)
}

func (s *search) ended() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

// onlySelf reports, after the end, whether no other node is named. It returns an error if that
// is not certain. Otherwise one overlay could become two because a file was empty or a name
// server was slow.
func (s *search) onlySelf() (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case len(s.others()) > 0:
		return false, nil
	case s.err != nil && (len(s.named) == 0 || errors.Is(s.err, ErrSilent)):
		return false, fmt.Errorf("%w: %w", ErrNoSeeds, s.err)
	case len(s.named) == 0 && s.node.seeds.source != nil:
		return false, fmt.Errorf("%w: the sources name no node", ErrNoSeeds)
	}
	return true, nil
}

// errUDP is a likely cause if no seed answers.
var errUDP = errors.New("all seeds are named by UDP addresses alone: where UDP is blocked, and through tunnels with a small MTU, " +
	"name a TCP address of a seed (/tcp/ instead of /udp/)")

// explain adds likely causes to the error of a join that ran out of time, such as sources that
// failed.
func (s *search) explain(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrNoSeeds) {
		return err
	}
	if s.node.seeds.areSilent() {
		for _, i := range s.named[:min(len(s.named), maxSeedErrors)] {
			err = fmt.Errorf("%w; no answer from %s", err, i)
		}
	}
	if s.err != nil {
		err = fmt.Errorf("%w; %w", err, s.err)
	}
	if s.onlyUDP() && !s.node.seeds.wereReached() {
		err = fmt.Errorf("%w; %w", err, errUDP)
	}
	return err
}

// onlyUDP reports whether all known addresses of seeds are UDP addresses. The caller holds the
// lock.
func (s *search) onlyUDP() bool {
	for _, i := range s.named {
		if len(i.Addrs) == 0 || slices.ContainsFunc(i.Addrs, func(a multiaddr.Multiaddr) bool {
			_, err := a.ValueForProtocol(multiaddr.P_UDP)
			return err != nil
		}) {
			return false
		}
	}
	return len(s.named) > 0
}

// staysOnlySelf waits for the end of the search, and then until the given time. It returns true
// if no other node is named. It returns false at once if there is one, or if ctx ends.
func (s *search) staysOnlySelf(ctx context.Context, at time.Time) bool {
	if wait(ctx, s.done, nil) != nil {
		return false
	}
	if alone, _ := s.onlySelf(); !alone {
		return false
	}
	return sleep(ctx, time.Until(at))
}
