package bench

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multihash"
	"github.com/tapestry-dolr/tapestry"
)

// object is content with the hosts that serve it.
type object struct {
	cid     cid.Cid
	servers []int
}

// replicas is how many hosts serve an object. There are twice as many objects as hosts, so that
// each host serves eight.
const replicas = 4

func (w *world) objects() (all []object) {
	rng := rand.New(rand.NewPCG(w.seed, 4))
	for i := range 2 * len(w.hosts) {
		all = append(all, object{content(fmt.Sprint("object ", i)), rng.Perm(len(w.hosts))[:replicas]})
	}
	return all
}

func content(text string) cid.Cid {
	hash, err := multihash.Sum([]byte(text), multihash.SHA2_256, -1)
	if err != nil {
		panic(err) // the hash function is known
	}
	return cid.NewCidV1(cid.Raw, hash)
}

// question is asked by a living host that does not serve the object, of which a server lives.
type question struct {
	from int
	*object
	nearest time.Duration // the round trip to the nearest living server
}

// draw draws a question. The same seed draws the same ones for both systems.
func (w *world) draw(rng *rand.Rand, all []object) question {
	for {
		q := question{from: rng.IntN(len(w.hosts)), object: &all[rng.IntN(len(all))]}
		for _, s := range q.servers {
			if rtt := w.rtt(q.from, s); !w.dead[s].Load() && (q.nearest == 0 || rtt < q.nearest) {
				q.nearest = rtt
			}
		}
		if !w.dead[q.from].Load() && !slices.Contains(q.servers, q.from) && q.nearest > 0 {
			return q
		}
	}
}

// way is a way to reach a server of an object. It returns after how long that was done.
type way func(ctx context.Context, w *world, q question) (time.Duration, error)

// named waits until the first provider is named. A count of 0 asks for all there are.
func named(count int) way {
	return func(ctx context.Context, w *world, q question) (time.Duration, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		began := time.Now()
		for range w.routers[q.from].FindProvidersAsync(ctx, q.cid, count) {
			return max(time.Since(began), 1), nil
		}
		return 0, fmt.Errorf("nobody is named")
	}
}

// echoed finds providers, connects to each as soon as it is named, and waits for the first echo.
func echoed(count int) way {
	return func(ctx context.Context, w *world, q question) (took time.Duration, err error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		began := time.Now()
		err = fmt.Errorf("nobody is named")
		var mu sync.Mutex
		var talks sync.WaitGroup
		for p := range w.routers[q.from].FindProvidersAsync(ctx, q.cid, count) {
			talks.Go(func() {
				failed := w.talk(ctx, w.hosts[q.from], p)
				mu.Lock()
				defer mu.Unlock()
				if failed == nil && took == 0 {
					took = time.Since(began)
					cancel()
				}
				err = failed
			})
		}
		if talks.Wait(); took > 0 {
			err = nil
		}
		return took, err
	}
}

// talk connects to a peer and has it echo something. Afterwards it closes the connection if nobody
// else uses it, so that the next question finds the world as it was.
func (w *world) talk(ctx context.Context, h host.Host, p peer.AddrInfo) error {
	if h.Network().Connectedness(p.ID) != network.Connected {
		if err := h.Connect(ctx, p); err != nil {
			return err
		}
		defer w.closeUnused(h, p.ID)
	}
	s, err := h.NewStream(ctx, p.ID, echo)
	if err != nil {
		return err
	}
	return exchange(ctx, s)
}

// unusedAfter is how long the connection of a question stays open.
const unusedAfter = 2 * time.Second

// closeUnused soon closes the connections to a peer, if nobody uses them. It looks at both ends and
// closes both. Otherwise a question of that peer could begin on a connection that is closing.
func (w *world) closeUnused(h host.Host, p peer.ID) {
	other := w.hosts[slices.IndexFunc(w.hosts, func(o host.Host) bool { return o.ID() == p })]
	time.AfterFunc(unusedAfter, func() {
		ends := slices.Concat(h.Network().ConnsToPeer(p), other.Network().ConnsToPeer(h.ID()))
		if slices.ContainsFunc(ends, func(c network.Conn) bool { return len(c.GetStreams()) > 0 }) {
			return
		}
		for _, c := range ends {
			c.Close()
		}
	})
}

// One host asks another at about the time when that one closes the connection of its own question.
func TestQuestionsDoNotDisturbEachOther(t *testing.T) {
	for _, apart := range []time.Duration{-time.Millisecond, time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 2, 1)
			w.grow(func(host.Host, []peer.AddrInfo) {})
			a, b := w.hosts[0], w.hosts[1]
			if err := w.talk(t.Context(), a, *host.InfoFromHost(b)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(unusedAfter + apart) // bubble: that of the test
			if err := w.talk(t.Context(), b, *host.InfoFromHost(a)); err != nil {
				t.Errorf("%v after the other's time to close: %v", apart, err)
			}
		})
	}
}

// exchange has the other end of a stream echo something.
func exchange(ctx context.Context, s network.Stream) error {
	defer s.Reset()
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	if _, err := s.Write(make([]byte, 32)); err != nil {
		return err
	}
	_, err := io.ReadFull(s, make([]byte, 32))
	return err
}

// echoer serves objects over messages and streams.
type echoer struct{}

func (echoer) Deliver(_ context.Context, m tapestry.Message) ([]byte, error) { return m.Payload, nil }

func (echoer) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) { answer(s) }

// streamed opens a stream to a server and waits for the echo.
func streamed(ctx context.Context, w *world, q question) (time.Duration, error) {
	began := time.Now()
	s, at, err := w.nodes[q.from].OpenStream(ctx, tapestry.GUIDFromMultihash(q.cid.Hash()), tapestry.ProvidersApp)
	if err != nil {
		return 0, err
	}
	defer w.closeUnused(w.hosts[q.from], at.Peer.ID)
	err = exchange(ctx, s)
	return time.Since(began), err
}

// message sends a message to the object and waits for the reply.
func message(opts ...tapestry.SendOption) way {
	return func(ctx context.Context, w *world, q question) (time.Duration, error) {
		began := time.Now()
		_, err := w.nodes[q.from].RouteToObject(ctx, tapestry.GUIDFromMultihash(q.cid.Hash()), tapestry.ProvidersApp, make([]byte, 32), opts...)
		return time.Since(began), err
	}
}

// again sends one message before that for which it takes the time.
func again(ctx context.Context, w *world, q question) (time.Duration, error) {
	if _, err := message()(ctx, w, q); err != nil {
		return 0, err
	}
	return message()(ctx, w, q)
}
