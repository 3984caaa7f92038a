package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// testPeer returns a fixed peer for each i.
func testPeer(i int) peer.AddrInfo {
	key, _, err := crypto.GenerateEd25519Key(bytes.NewReader(bytes.Repeat([]byte{byte(i)}, 32)))
	if err != nil {
		panic(err)
	}
	p, err := peer.IDFromPrivateKey(key)
	if err != nil {
		panic(err)
	}
	return peer.AddrInfo{ID: p}
}

func testPeers(indexes ...int) (infos []peer.AddrInfo) {
	for _, i := range indexes {
		infos = append(infos, testPeer(i))
	}
	return infos
}

func testIDs(indexes ...int) (ids []idspace.ID) {
	for _, i := range indexes {
		ids = append(ids, records.IDOf(testPeer(i).ID))
	}
	return ids
}

// fakeNode is a Node whose joins always succeed.
type fakeNode struct {
	*Bootstrapper
	joinedVia []idspace.ID
	created   bool
	isolated  atomic.Bool
	updates   chan []idspace.ID
}

// startNode returns a running node that is testPeer(0).
func startNode(t *testing.T, source Source) *fakeNode {
	n, jobs := &fakeNode{updates: make(chan []idspace.ID, 100)}, job.NewGroup()
	n.Bootstrapper = New(n, jobs, Config{Self: testPeer(0).ID, Source: source})
	jobs.Go(n.Run)
	t.Cleanup(jobs.Stop)
	return n
}

func (n *fakeNode) AddAddrs(peer.AddrInfo)                     {}
func (n *fakeNode) ReleaseSeeds([]idspace.ID)                  {}
func (n *fakeNode) SaveNeighbors()                             {}
func (n *fakeNode) DialedByMember() bool                       { return false }
func (n *fakeNode) Probe(idspace.ID)                           {}
func (n *fakeNode) Reconnect(context.Context, idspace.ID) bool { return false }
func (n *fakeNode) UpdateSeeds(seeds *env.Seeds)               { n.updates <- seeds.IDs }

func (n *fakeNode) IsMember(peer.ID) bool                    { return false }
func (n *fakeNode) AddrsOf(idspace.ID) []multiaddr.Multiaddr { return nil }
func (n *fakeNode) Ping(idspace.ID) bool                     { return false }
func (n *fakeNode) Search(idspace.ID, dial.Role) int         { return 0 }
func (n *fakeNode) EndSearch(idspace.ID)                     {}

func (n *fakeNode) Neighbors() (ids []idspace.ID, joined bool) {
	if n.isolated.Load() {
		return nil, true
	}
	return testIDs(9), true
}

func (n *fakeNode) Identify(ctx context.Context, at []multiaddr.Multiaddr, _ env.Priority) (peer.ID, error) {
	return n.PeerAt(ctx, at)
}

func (n *fakeNode) PeerAt(context.Context, []multiaddr.Multiaddr) (peer.ID, error) {
	return "", errors.New("no network")
}

func (n *fakeNode) FirstReachable(context.Context, []idspace.ID) (idspace.ID, bool) {
	return idspace.ID{}, false
}

func (n *fakeNode) StartJoin(_ context.Context, seeds *env.Seeds) (func(context.Context) (*env.Outcome, error), error) {
	n.joinedVia = seeds.IDs
	return func(context.Context) (*env.Outcome, error) { return &env.Outcome{Status: env.OK}, nil }, nil
}

func (n *fakeNode) CreateOverlay(context.Context) (*env.Outcome, error) {
	n.created = true
	return &env.Outcome{Status: env.OK}, nil
}

// join calls Join with the test peers of the given indexes as seeds.
func (n *fakeNode) join(indexes ...int) error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	_, err := n.Join(ctx, testPeers(indexes...))
	return err
}

// fakeSource is a Source that returns a fixed result and records when it is called.
type fakeSource struct {
	mu    sync.Mutex
	infos []peer.AddrInfo
	err   error
	times []time.Time
}

func (s *fakeSource) lookup(_ context.Context, found func([]peer.AddrInfo)) error {
	s.mu.Lock()
	s.times = append(s.times, time.Now())
	infos, err := s.infos, s.err
	s.mu.Unlock()
	found(infos)
	return err
}

// set changes the result of future calls.
func (s *fakeSource) set(infos []peer.AddrInfo, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.infos, s.err = infos, err
}

// calls returns the times of all calls so far.
func (s *fakeSource) calls() []time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.times)
}

// slowSource is a Source that blocks until the test sends it seeds or its context is done.
type slowSource struct{ seeds chan []peer.AddrInfo }

func (s slowSource) lookup(ctx context.Context, found func([]peer.AddrInfo)) error {
	select {
	case infos := <-s.seeds:
		found(infos)
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrNoResponse, ctx.Err())
	}
}

func TestJoinMergesGivenSeedsAndSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := &fakeSource{infos: testPeers(2, 1, 0, 2), err: errors.New("one seed is malformed")}
		n := startNode(t, source.lookup)
		if err := n.join(1, 3); err != nil {
			t.Fatal(err)
		}
		if want := testIDs(1, 3, 2); !slices.Equal(n.joinedVia, want) {
			t.Errorf("joined via %v, want %v (without duplicates and the node itself)", n.joinedVia, want)
		}
	})
}

func TestJoinWithEmptySourceCreatesNoOverlay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := new(fakeSource)
		n := startNode(t, source.lookup)
		if err := n.join(); !errors.Is(err, ErrNoSeeds) {
			t.Errorf("empty source: error = %v, want ErrNoSeeds", err)
		}
		down := errors.New("no such host")
		source.set(nil, down)
		if err := n.join(); !errors.Is(err, ErrNoSeeds) || !errors.Is(err, down) || n.created {
			t.Errorf("failing source: error = %v, created = %v", err, n.created)
		}
		source.set(testPeers(0), down)
		if err := n.join(); err != nil || !n.created {
			t.Errorf("source that lists only this node: error = %v, created = %v", err, n.created)
		}
	})
}

func TestJoinDoesNotWaitForSlowSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := slowSource{make(chan []peer.AddrInfo)}
		n, begin := startNode(t, source.lookup), time.Now()
		if err := n.join(1); err != nil || time.Since(begin) > time.Second {
			t.Fatalf("Join returned %v after %v", err, time.Since(begin))
		}
		if !slices.Equal(n.joinedVia, testIDs(1)) {
			t.Errorf("joined via %v, want the given seed", n.joinedVia)
		}
		source.seeds <- testPeers(2)
		synctest.Wait()
		if len(n.updates) == 0 || !slices.Equal(<-n.updates, testIDs(1, 2)) {
			t.Error("a seed found after the join was not passed to the node")
		}
	})
}

func TestJoinWithUnresponsiveSourceCreatesNoOverlay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, slowSource{}.lookup)
		if err := n.join(0); !errors.Is(err, ErrNoSeeds) || n.created {
			t.Errorf("error = %v, created = %v; want ErrNoSeeds", err, n.created)
		}
	})
}

func TestStoppedNeighborIsNoLongerASeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, jobs := &fakeNode{updates: make(chan []idspace.ID, 1)}, job.NewGroup()
		defer jobs.Stop()
		saved := testIDs(1, 2)
		b := New(n, jobs, Config{Self: testPeer(0).ID, Saved: saved})
		b.NeighborGone(saved[0], true)
		b.NeighborGone(saved[1], false)
		if seeds := <-n.updates; !slices.Equal(seeds, saved[:1]) {
			t.Errorf("the seeds are %v, want only the failed neighbor", seeds)
		}
	})
}

func TestSearchCoversAllDirectTransports(t *testing.T) {
	var all []multiaddr.Multiaddr
	for _, transport := range []string{"tcp/1", "udp/1/quic-v1", "tcp/2/ws", "tcp/3/p2p-circuit"} {
		all = append(all, multiaddr.StringCast("/ip4/192.0.2.1/"+transport))
	}
	if got := endpoints(all); len(got) != 2 || len(got[0]) != 2 || !got[1][0].Equal(all[2]) {
		t.Errorf("the endpoints are %v, want TCP with QUIC, and WebSocket", got)
	}
}

func TestRefreshPassesSeedsUnlessThereAreNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := new(fakeSource)
		n := startNode(t, source.lookup)
		n.Refresh()
		synctest.Wait()
		source.set(testPeers(1, 2), nil)
		n.Refresh()
		synctest.Wait()
		if len(n.updates) != 1 {
			t.Fatalf("%d updates, want 1", len(n.updates))
		}
		if got, want := <-n.updates, testIDs(1, 2); !slices.Equal(got, want) {
			t.Errorf("seeds = %v, want %v", got, want)
		}
	})
}
