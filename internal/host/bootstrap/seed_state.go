package bootstrap

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/health"
	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/lru"
)

// seedState is what a running node knows about its seeds. A seed that has been reinstalled or
// replaced may be running an overlay of its own, which is invisible otherwise.
type seedState struct {
	learned lru.Cache[peer.ID, struct{}] // the peer IDs that come from handshakes, not from the user

	mu       sync.Mutex
	current  map[idspace.ID]peer.AddrInfo // the result of the latest discovery
	problems map[idspace.ID]string        // why this node cannot communicate with a current seed
	replaced map[peer.ID]peer.ID          // for a seed with a new key, its new peer ID
	joining  *discovery                   // the discovery of the join in progress, or nil
	missing  string                       // why the seeds that have disappeared are still missing
}

func newSeedState() *seedState {
	learned, _ := lru.New[peer.ID, struct{}](maxSeeds) // fails only for a size below 1
	return &seedState{
		learned: learned, current: map[idspace.ID]peer.AddrInfo{}, problems: map[idspace.ID]string{}, replaced: map[peer.ID]peer.ID{},
	}
}

// note records a seed. It returns the seed with its current peer ID.
func (s *seedState) note(info peer.AddrInfo) peer.AddrInfo {
	s.mu.Lock()
	defer s.mu.Unlock()
	info.ID = cmp.Or(s.replaced[info.ID], info.ID)
	if _, known := s.current[records.IDOf(info.ID)]; !known {
		s.current[records.IDOf(info.ID)] = info
	}
	return info
}

// keepOnly sets the result of a discovery. If that failed and found nothing, as without a network,
// the former seeds stay.
func (s *seedState) keepOnly(found []peer.AddrInfo, err error) {
	if len(found) == 0 && err != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.current)
	for _, info := range found {
		s.current[records.IDOf(info.ID)] = info
	}
	for id := range s.problems {
		if _, ok := s.current[id]; !ok {
			delete(s.problems, id)
		}
	}
}

func (s *seedState) get(id idspace.ID) (info peer.AddrInfo, problem string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	info, ok = s.current[id]
	return info, s.problems[id], ok
}

// others returns the current seeds except self, in random order.
func (s *seedState) others(self peer.ID) (ids []idspace.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, info := range s.current {
		if info.ID != self {
			ids = append(ids, id)
		}
	}
	return ids
}

// setProblem records why this node cannot communicate with p, if p is a seed. An empty problem
// deletes the entry.
func (s *seedState) setProblem(p peer.ID, problem string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := records.IDOf(p)
	if info, ok := s.current[id]; ok && problem != "" {
		s.problems[id] = fmt.Sprintf("this node cannot join the seed at %s, which may run a separate overlay: %s", nameOf(info), problem)
	} else {
		delete(s.problems, id)
	}
}

func (s *seedState) setMissing(why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.missing = why
}

func (s *seedState) setJoining(d *discovery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.joining = d
}

func (s *seedState) joinDiscovery() *discovery {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.joining
}

// nameOf returns a seed's first address as the user would write it.
func nameOf(seed peer.AddrInfo) string {
	if len(seed.Addrs) == 0 {
		return seed.ID.String()
	}
	return cmp.Or(addrs.Short(seed.Addrs[0]), seed.Addrs[0].String())
}

// SeedProblems lists the problems with this node's seeds, for the user.
func (b *Bootstrapper) SeedProblems() (all []health.Condition) {
	s := b.seeds
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, problem := range s.problems {
		all = append(all, health.Condition{
			Kind: "seed_refused", Subject: id.String(), Severity: health.Error, Text: problem,
			Fix: "correct the seed, or its secret or network",
		})
	}
	slices.SortFunc(all, func(a, b health.Condition) int { return cmp.Compare(a.Text, b.Text) })
	if len(all) == 0 && s.missing != "" {
		return []health.Condition{{
			Kind: "seed_missing", Severity: health.Warning, Text: s.missing,
			Fix: "start that host, or give this node another seed",
		}}
	}
	return all[:min(len(all), maxSeedErrors)]
}

// Admitted reports that this node has accepted a hello from p.
func (b *Bootstrapper) Admitted(p peer.ID) { b.seeds.setProblem(p, "") }

// otherKey returns the peer ID that a failed dial has found at one of the given addresses, or "".
func otherKey(err error, given []multiaddr.Multiaddr) peer.ID {
	var dial *swarm.DialError
	if !errors.As(err, &dial) {
		return ""
	}
	for _, e := range dial.DialErrors {
		var mismatch sec.ErrPeerIDMismatch
		// The host also dials the addresses in the seed's record. Those of container bridges lead to
		// other nodes on every computer.
		listed := slices.ContainsFunc(given, func(a multiaddr.Multiaddr) bool {
			return a.Equal(e.Address) || addrs.IsName(a) && len(dial.DialErrors) <= 2*len(given)
		})
		if listed && errors.As(e.Cause, &mismatch) {
			return mismatch.Actual
		}
	}
	return ""
}

// keyChanged handles a seed at whose address the node now responds. If a secret authenticates the
// members, that node replaces the seed. Otherwise the peer ID is all that identifies the overlay,
// so the user has to decide.
func (b *Bootstrapper) keyChanged(seed peer.AddrInfo, now peer.ID) {
	s := b.seeds
	if s.learned.Contains(seed.ID) { // The next discovery learns the new one.
		b.lost.seedLost(records.IDOf(seed.ID))
		return
	}
	if !b.cfg.HasSecret {
		s.setProblem(seed.ID, fmt.Sprintf("it is %v, not %v; if it has a new key, update or omit the peer ID in the seed's address", now, seed.ID))
		return
	}
	s.mu.Lock()
	s.replaced[seed.ID] = now
	for configured, p := range s.replaced {
		if p == seed.ID {
			s.replaced[configured] = now
		}
	}
	delete(s.replaced, now)
	d := s.joining
	s.mu.Unlock()
	logger.Warnw("a seed has a new key", "address", nameOf(seed), "was", seed.ID, "is", now)
	if d != nil {
		d.replace(seed.ID, peer.AddrInfo{ID: now, Addrs: seed.Addrs})
	} else {
		b.lost.seedLost(records.IDOf(seed.ID))
	}
}
