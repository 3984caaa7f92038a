package tapestry_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/sim/hostile"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// If the root of a key stops while it handles a query, the query is retried and the new root
// replies.
func TestQueryRetriesAtNewRoot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 6)
		nodetest.Echoes(nodes)
		queried := make(chan struct{})
		nodes[3].Handle(app, tapestry.HandlerFunc(func(ctx context.Context, _ tapestry.Message) ([]byte, error) {
			close(queried)
			<-ctx.Done()
			return nil, ctx.Err()
		}))
		go func() {
			<-queried
			nodes[3].Close()
		}()
		d, err := nodes[0].Query(t.Context(), nodes[3].ID(), app, []byte("who"))
		if err != nil || d.Replica.ID == nodes[3].ID() {
			t.Errorf("%+v, %v", d, err)
		}
	})
}

// stopForwarder is a handler that stops every message that its node would forward.
type stopForwarder struct{ nodetest.Echo }

func (*stopForwarder) Forward(context.Context, tapestry.Message) tapestry.Verdict {
	return tapestry.Stop
}

func TestForwarderStopsMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 28)
		nodetest.Echoes(nodes)
		target, middle := findRelayedRoute(t, nodes)
		send := func() (tapestry.Delivery, error) {
			return nodes[0].RouteToNode(t.Context(), target, app, []byte("hello"), tapestry.Exactly)
		}
		middle.Handle(app, &stopForwarder{})
		if d, err := send(); !errors.Is(err, tapestry.ErrNoRoute) {
			t.Errorf("with a stopping forwarder: %+v, %v", d, err)
		}
		middle.Handle(app, nil)
		if _, err := send(); err != nil {
			t.Errorf("with the handler gone: %v", err)
		}
	})
}

// findRelayedRoute returns a node that nodes[0] reaches in more than one hop, and the first
// intermediate node on that route.
func findRelayedRoute(t *testing.T, nodes []*tapestry.Node) (target tapestry.ID, middle *tapestry.Node) {
	t.Helper()
	for _, to := range nodes {
		d, err := nodes[0].RouteToNode(t.Context(), to.ID(), app, nil, tapestry.Exactly)
		if err != nil {
			t.Fatal(err)
		}
		if d.Hops > 1 {
			i := slices.IndexFunc(nodes, func(n *tapestry.Node) bool { return n.ID() == d.Path[1] })
			return to.ID(), nodes[i]
		}
	}
	t.Fatal("every node is one hop away")
	return target, nil
}

// A caller that gives up cannot know whether its message has arrived, unless it was never sent.
func TestCanceledMessageMayBeDelivered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 2)
		ctx, cancel := context.WithCancel(t.Context())
		nodes[1].Handle(app, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
			cancel()
			return nil, nil
		}))
		for _, sent := range []bool{true, false} {
			_, err := nodes[0].RouteToNode(ctx, nodes[1].ID(), app, nil, tapestry.Exactly)
			if !errors.Is(err, context.Canceled) || errors.Is(err, tapestry.ErrMaybeDelivered) != sent {
				t.Errorf("sent: %v; error: %v", sent, err)
			}
		}
	})
}

// recordCache holds the signed records that the malicious nodes have seen in Hello messages.
type recordCache struct {
	mu   sync.Mutex
	byID map[idspace.ID]*wire.SignedRecord
}

func (r *recordCache) get(id idspace.ID) *wire.SignedRecord {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byID[id]
}

func (r *recordCache) note(m wire.Message) {
	h, ok := m.(*wire.Hello)
	if !ok || h.Record == nil {
		return
	}
	if node, err := h.Record.Node(); err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.byID[node.ID()] = h.Record
	}
}

// maliciousNode tampers with the messages of a node, and collects records for its attacks.
type maliciousNode struct {
	*hostile.Band
	known *recordCache
}

func (l maliciousNode) Hear(self, from idspace.ID, m wire.Message) (wire.Message, []wire.Message) {
	l.known.note(m)
	return l.Band.Hear(self, from, m)
}

func (l maliciousNode) Say(self, to idspace.ID, m wire.Message) wire.Message {
	l.known.note(m)
	return l.Band.Say(self, to, m)
}

// startHostileOverlay starts an overlay in which every fourth node is malicious, and returns the
// honest nodes. The malicious nodes collude. Each node joins through the first node, which is
// honest, and through the node started before it.
func startHostileOverlay(t *testing.T, count int) (honest []*tapestry.Node) {
	t.Helper()
	hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(count, tapestry.HostOptions(tapestry.DefaultMaxLinks))
	known := &recordCache{byID: map[idspace.ID]*wire.SignedRecord{}}
	isMalicious := func(i int) bool { return i%4 == 2 }
	for i, h := range hosts {
		var opts []tapestry.Option
		if isMalicious(i) {
			band := &hostile.Band{Kinds: hostile.All, Space: idspace.Hex, Record: known.get}
			for j, other := range hosts {
				band.Add(idspace.ID(tapestry.NodeIDFromPeer(other.ID())), isMalicious(j))
			}
			opts = append(opts, tapestry.WithTamper(maliciousNode{band, known}))
		}
		n := nodetest.New(t, h, opts...)
		var seeds []peer.AddrInfo
		if i > 0 {
			seeds = []peer.AddrInfo{*host.InfoFromHost(hosts[0]), *host.InfoFromHost(hosts[i-1])}
		}
		// A join that is handled by two malicious nodes in a row takes longer than the default timeout of
		// ten seconds.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		err := n.Join(ctx, seeds...)
		cancel()
		if err != nil {
			t.Fatalf("node %d: %v", i, err)
		}
		if !isMalicious(i) {
			honest = append(honest, n)
		}
	}
	return honest
}

// At least 98 % of publishes, lookups and messages succeed while a quarter of the nodes run every
// attack of package hostile.
func TestHostileOverlayStillDelivers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		honest := startHostileOverlay(t, sizetest.Of(24, 40, 60))
		nodetest.Echoes(honest)
		time.Sleep(2 * time.Minute)
		object := func(i int) tapestry.GUID { return tapestry.GUIDFromBytes([]byte(fmt.Sprint("object ", i))) }
		published := 0
		for i, n := range honest {
			if err := n.PublishObject(t.Context(), object(i), app); err == nil {
				published++
			} else {
				t.Logf("publish: %v", err)
			}
		}
		time.Sleep(10 * time.Second)
		var located, delivered, attempts int
		for i, n := range honest {
			for step := range 4 {
				at := (i + 7*step + 1) % len(honest)
				attempts++
				if ids, err := nodetest.Replicas(t, n, object(at)); err == nil && slices.Contains(ids, honest[at].ID()) {
					located++
				} else {
					t.Logf("locate: %v, %v", ids, err)
				}
				if _, err := n.RouteToObject(t.Context(), object(at), app, []byte("hello")); err == nil {
					delivered++
				} else {
					t.Logf("message: %v", err)
				}
			}
		}
		t.Logf("%d of %d published; of %d, %d located and %d delivered", published, len(honest), attempts, located, delivered)
		if 100*published < 98*len(honest) || 100*located < 98*attempts || 100*delivered < 98*attempts {
			t.Error("want at least 98 % of each")
		}
	})
}
