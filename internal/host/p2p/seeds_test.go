package p2p_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// seedSource is a source of seeds that notes when it was asked.
type seedSource struct {
	mu    sync.Mutex
	infos []peer.AddrInfo
	err   error
	times []time.Time
}

func (s *seedSource) look(_ context.Context, found func([]peer.AddrInfo)) error {
	s.mu.Lock()
	s.times = append(s.times, time.Now())
	infos, err := s.infos, s.err
	s.mu.Unlock()
	found(infos)
	return err
}

// answer sets what the source says from now on.
func (s *seedSource) answer(infos []peer.AddrInfo, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.infos, s.err = infos, err
}

// asked lists when the source was asked so far.
func (s *seedSource) asked() []time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.times)
}

// willing lets every join succeed. It returns a function that returns the last join's seeds.
func willing(d *double) (seeds func() []idspace.ID) {
	var last atomic.Pointer[env.JoinRequest]
	d.onLocal.set(func(w env.World, l env.Local) {
		if j, ok := l.(*env.JoinRequest); ok {
			last.Store(j)
			w.Deliver(&env.Outcome{Call: j.Call})
		}
	})
	return func() []idspace.ID { return last.Load().Seeds }
}

func TestJoinAsksTheSourceAndWhoeverIsGiven(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		h := net.Hosts(4)
		at := func(i int) peer.AddrInfo { return *host.InfoFromHost(h[i]) }
		found := &seedSource{infos: []peer.AddrInfo{at(2), at(1), at(0), at(2)}, err: errors.New("one of them is nonsense")}
		n := start(t, h[0], p2p.Config{Seeds: found.look})
		seeds := willing(n.double)
		if _, err := n.Join(t.Context(), []peer.AddrInfo{at(1), at(3)}); err != nil {
			t.Fatal(err)
		}
		if want := []idspace.ID{p2p.IDOf(h[1]), p2p.IDOf(h[3]), p2p.IDOf(h[2])}; !slices.Equal(seeds(), want) {
			t.Errorf("joined by %v, want %v: the node itself and doubles left out", seeds(), want)
		}
	})
}

func TestSourcesThatNameNobodyDoNotFoundAnOverlay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		found := new(seedSource)
		n := start(t, net.Host(), p2p.Config{Seeds: found.look})
		seeds := willing(n.double)
		if _, err := n.Join(t.Context(), nil); !errors.Is(err, p2p.ErrNoSeeds) {
			t.Errorf("from an empty source: %v", err)
		}
		down := errors.New("no such host")
		found.answer(nil, down)
		if _, err := n.Join(t.Context(), nil); !errors.Is(err, p2p.ErrNoSeeds) || !errors.Is(err, down) {
			t.Errorf("from a source that is down: %v", err)
		}
		found.answer([]peer.AddrInfo{*host.InfoFromHost(n.host)}, down)
		if _, err := n.Join(t.Context(), nil); err != nil || len(seeds()) != 0 {
			t.Errorf("from one that names this node alone: %v, by %v", err, seeds())
		}
	})
}

// slow is a source that answers only when the test tells it to, or ends with the search.
type slow struct{ answer chan []peer.AddrInfo }

func (s slow) look(ctx context.Context, found func([]peer.AddrInfo)) error {
	select {
	case infos := <-s.answer:
		found(infos)
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", p2p.ErrSilent, ctx.Err())
	}
}

func TestNobodyWaitsForASlowSourceWhileThereIsASeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		h := net.Hosts(3)
		at := func(i int) peer.AddrInfo { return *host.InfoFromHost(h[i]) }
		late := slow{make(chan []peer.AddrInfo)}
		n := start(t, h[0], p2p.Config{Seeds: late.look})
		seeds, begun := willing(n.double), time.Now()
		if _, err := n.Join(t.Context(), []peer.AddrInfo{at(1)}); err != nil || time.Since(begun) > time.Second {
			t.Fatalf("after %v: %v", time.Since(begun), err)
		}
		if want := []idspace.ID{p2p.IDOf(h[1])}; !slices.Equal(seeds(), want) {
			t.Errorf("joined by %v", seeds())
		}
		// The machines also learn of seeds that it names after the join.
		late.answer <- []peer.AddrInfo{at(2)}
		synctest.Wait()
		both := []idspace.ID{p2p.IDOf(h[1]), p2p.IDOf(h[2])}
		if count(n.double, func(s *env.Seeds) bool { return slices.Equal(s.IDs, both) }) == 0 {
			t.Error("a seed that was found late is forgotten")
		}
	})
}

func TestASilentSourceFoundsNoOverlay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		silent := slow{}
		n := start(t, net.Host(), p2p.Config{Seeds: silent.look})
		seeds := willing(n.double)
		me := []peer.AddrInfo{*host.InfoFromHost(n.host)}
		if _, err := n.Join(t.Context(), me); !errors.Is(err, p2p.ErrNoSeeds) {
			t.Errorf("beside a seed that is this node: %v, by %v", err, seeds())
		}
	})
}

func TestWhoHasLostEverybodyAsksTheSourceEverMoreRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		peers := []*site{start(t, net.Host(), p2p.Config{}), start(t, net.Host(), p2p.Config{})}
		found := &seedSource{infos: []peer.AddrInfo{*host.InfoFromHost(peers[0].host)}}
		n := start(t, net.Host(), p2p.Config{Seeds: found.look})
		introduce(append(peers, n)...)
		useLink(n, peers[0], wire.Use_USE_LEAF)
		useLink(n, peers[1], wire.Use_USE_LEAF)
		useLink(n, peers[1], wire.Use_USE_NONE)
		time.Sleep(5 * time.Second) // all in all under 5 minutes: then seeds are looked up anyway
		if len(found.asked()) != 0 {
			t.Fatalf("asked %d times with a neighbor left", len(found.asked()))
		}
		useLink(n, peers[0], wire.Use_USE_NONE)
		lost := time.Now()
		time.Sleep(3 * time.Minute)
		asked := found.asked()
		// The mean waits are 1, 2, 4, 8, 16, 32, 60, 60 … s. Each wait is 0.5 to 1.5 times its mean.
		if len(asked) < 6 || len(asked) > 12 || asked[0].Sub(lost) > 1500*time.Millisecond || asked[0].Sub(lost) < 500*time.Millisecond {
			t.Errorf("asked %d times, first after %v", len(asked), asked[0].Sub(lost))
		}
		if last := asked[len(asked)-1].Sub(asked[len(asked)-2]); last < 15*time.Second || last > 90*time.Second {
			t.Errorf("the last two were %v apart", last)
		}
		told := count(n.double, func(s *env.Seeds) bool { return slices.Equal(s.IDs, []idspace.ID{peers[0].ID()}) })
		if told != len(asked) {
			t.Errorf("the machines were told %d times of %d", told, len(asked))
		}
		useLink(n, peers[0], wire.Use_USE_LEAF)
		time.Sleep(100 * time.Second)
		if more := len(found.asked()) - len(asked); more != 0 {
			t.Errorf("asked %d times more though somebody is there", more)
		}
	})
}

func TestSeedsAreLookedUpNowAndThenWhileAllIsWell(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		peerSite := start(t, net.Host(), p2p.Config{})
		found := &seedSource{infos: []peer.AddrInfo{*host.InfoFromHost(peerSite.host)}}
		n := start(t, net.Host(), p2p.Config{Seeds: found.look})
		introduce(peerSite, n)
		useLink(n, peerSite, wire.Use_USE_LEAF)
		time.Sleep(time.Hour)
		if len(found.asked()) < 4 || len(found.asked()) > 12 {
			t.Errorf("asked %d times in an hour", len(found.asked()))
		}
	})
}
