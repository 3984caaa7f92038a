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

// object is a CID with the indexes of the hosts that serve it.
type object struct {
	cid     cid.Cid
	servers []int
}

// replicas is the number of servers per object. There are twice as many objects as hosts, so each
// host serves eight on average.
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
		panic(err) // cannot happen: SHA-256 is always registered
	}
	return cid.NewCidV1(cid.Raw, hash)
}

// A query is a request from a live host for an object that it does not serve. At least one server
// of the object is alive.
type query struct {
	from int
	*object
	nearest time.Duration // RTT to the nearest live server
}

// randomQuery picks a random query. With the same seed, both systems get the same queries.
func (w *world) randomQuery(rng *rand.Rand, all []object) query {
	for {
		q := query{from: rng.IntN(len(w.hosts)), object: &all[rng.IntN(len(all))]}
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

// A strategy reaches a server of an object, and returns the time that this took.
type strategy func(ctx context.Context, w *world, q query) (time.Duration, error)

// firstProvider returns a strategy that waits for the first result of FindProvidersAsync. A count
// of 0 requests all providers.
func firstProvider(count int) strategy {
	return func(ctx context.Context, w *world, q query) (time.Duration, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		began := time.Now()
		for range w.routers[q.from].FindProvidersAsync(ctx, q.cid, count) {
			return max(time.Since(began), 1), nil
		}
		return 0, fmt.Errorf("no provider found")
	}
}

// firstEcho returns a strategy that connects to each provider as soon as it is found, and waits for
// the first echo.
func firstEcho(count int) strategy {
	return func(ctx context.Context, w *world, q query) (took time.Duration, err error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		began := time.Now()
		err = fmt.Errorf("no provider found")
		var mu sync.Mutex
		var echoes sync.WaitGroup
		for p := range w.routers[q.from].FindProvidersAsync(ctx, q.cid, count) {
			echoes.Go(func() {
				failed := w.echoFrom(ctx, w.hosts[q.from], p)
				mu.Lock()
				defer mu.Unlock()
				if failed == nil && took == 0 {
					took = time.Since(began)
					cancel()
				}
				err = failed
			})
		}
		echoes.Wait()
		if took > 0 {
			err = nil
		}
		return took, err
	}
}

// echoFrom connects to a peer and exchanges an echo. If it opened the connection, it closes the
// connection again once unused, so that later queries do not benefit from it.
func (w *world) echoFrom(ctx context.Context, h host.Host, p peer.AddrInfo) error {
	w.echoes.Add(1)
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

// closeDelay is how long a connection that was opened for a query stays open.
const closeDelay = 2 * time.Second

// closeUnused closes the connections between h and p after closeDelay, unless they have open
// streams. It checks and closes both ends together; otherwise a query from p could start on a
// connection that is being closed.
func (w *world) closeUnused(h host.Host, p peer.ID) {
	other := w.hosts[slices.IndexFunc(w.hosts, func(o host.Host) bool { return o.ID() == p })]
	time.AfterFunc(closeDelay, func() {
		ends := slices.Concat(h.Network().ConnsToPeer(p), other.Network().ConnsToPeer(h.ID()))
		if slices.ContainsFunc(ends, func(c network.Conn) bool { return len(c.GetStreams()) > 0 }) {
			return
		}
		for _, c := range ends {
			c.Close()
		}
	})
}

// A query must succeed even if it starts just as the peer closes the connection of its own query.
func TestQueryDuringConnectionClose(t *testing.T) {
	for _, offset := range []time.Duration{-time.Millisecond, time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 2, 1)
			w.startHosts(func(host.Host, []peer.AddrInfo) {})
			a, b := w.hosts[0], w.hosts[1]
			if err := w.echoFrom(t.Context(), a, *host.InfoFromHost(b)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(closeDelay + offset) // bubble: virtual time
			if err := w.echoFrom(t.Context(), b, *host.InfoFromHost(a)); err != nil {
				t.Errorf("offset %v from the peer's close: %v", offset, err)
			}
		})
	}
}

// exchange writes 32 bytes to s and reads their echo.
func exchange(ctx context.Context, s network.Stream) error {
	defer s.Reset()
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	if _, err := s.Write(make([]byte, 32)); err != nil {
		return err
	}
	_, err := io.ReadFull(s, make([]byte, 32))
	return err
}

// echoer is a tapestry handler that echoes messages and streams.
type echoer struct{}

func (echoer) Deliver(_ context.Context, m tapestry.Message) ([]byte, error) { return m.Payload, nil }

func (echoer) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) { serveEcho(s) }

// viaStream is the strategy that opens a stream to a server and waits for the echo.
func viaStream(ctx context.Context, w *world, q query) (time.Duration, error) {
	began := time.Now()
	s, at, err := w.nodes[q.from].OpenStream(ctx, tapestry.GUIDFromMultihash(q.cid.Hash()), tapestry.ProvidersApp)
	if err != nil {
		return 0, err
	}
	defer w.closeUnused(w.hosts[q.from], at.Peer.ID)
	err = exchange(ctx, s)
	return time.Since(began), err
}

// viaMessage returns a strategy that sends a message to the object and waits for the reply.
func viaMessage(opts ...tapestry.SendOption) strategy {
	return func(ctx context.Context, w *world, q query) (time.Duration, error) {
		began := time.Now()
		_, err := w.nodes[q.from].RouteToObject(ctx, tapestry.GUIDFromMultihash(q.cid.Hash()), tapestry.ProvidersApp, make([]byte, 32), opts...)
		return time.Since(began), err
	}
}

// secondMessage is the strategy that sends two messages to the object and times only the second.
func secondMessage(ctx context.Context, w *world, q query) (time.Duration, error) {
	if _, err := viaMessage()(ctx, w, q); err != nil {
		return 0, err
	}
	return viaMessage()(ctx, w, q)
}
