package tapestry_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/sim/hostile"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// overheard has the records of all nodes that have said hello to a hostile one.
type overheard struct {
	mu sync.Mutex
	of map[idspace.ID]*wire.SignedRecord
}

func (r *overheard) get(id idspace.ID) *wire.SignedRecord {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.of[id]
}

func (r *overheard) note(m wire.Message) {
	h, ok := m.(*wire.Hello)
	if !ok || h.Record == nil {
		return
	}
	if node, err := h.Record.Node(); err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.of[node.ID()] = h.Record
	}
}

// liar is a hostile node.
type liar struct {
	*hostile.Band
	known *overheard
}

func (l liar) Hear(self, from idspace.ID, m wire.Message) (wire.Message, []wire.Message) {
	l.known.note(m)
	return l.Band.Hear(self, from, m)
}

func (l liar) Say(self, to idspace.ID, m wire.Message) wire.Message {
	l.known.note(m)
	return l.Band.Say(self, to, m)
}

// amongLiars starts an overlay of real hosts. Every fourth lies, and knows the others that do. Each
// node joins by the first one, which is honest, and by the one before it. It returns the honest
// ones.
func amongLiars(t *testing.T, count int) (honest []*tapestry.Node) {
	t.Helper()
	hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(count, tapestry.HostOptions(tapestry.DefaultMaxLinks))
	known := &overheard{of: map[idspace.ID]*wire.SignedRecord{}}
	lies := func(i int) bool { return i%4 == 2 }
	for i, h := range hosts {
		var opts []tapestry.Option
		if lies(i) {
			band := &hostile.Band{Kinds: hostile.All, Space: idspace.Hex, Record: known.get}
			for j, other := range hosts {
				band.Add(idspace.ID(tapestry.NodeIDFromPeer(other.ID())), lies(j))
			}
			opts = append(opts, tapestry.WithTamper(liar{band, known}))
		}
		n, err := tapestry.New(h, opts...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { n.Close() })
		var seeds []peer.AddrInfo
		if i > 0 {
			seeds = []peer.AddrInfo{*host.InfoFromHost(hosts[0]), *host.InfoFromHost(hosts[i-1])}
		}
		// If two liars in a row are asked to bring it in, that takes longer than a call's usual ten
		// seconds.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		err = n.Join(ctx, seeds...)
		cancel()
		if err != nil {
			t.Fatalf("node %d: %v", i, err)
		}
		if !lies(i) {
			honest = append(honest, n)
		}
	}
	return honest
}

// TestObjectsAreReachedAmongLiars: a quarter of the hosts lies in every way that the simulator
// knows.
func TestObjectsAreReachedAmongLiars(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		honest := amongLiars(t, sizetest.Of(24, 40, 60))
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
		var located, delivered, asked int
		for i, n := range honest {
			for step := range 4 {
				at := (i + 7*step + 1) % len(honest)
				asked++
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
		t.Logf("%d of %d published; of %d, %d located and %d delivered", published, len(honest), asked, located, delivered)
		if 100*published < 98*len(honest) || 100*located < 98*asked || 100*delivered < 98*asked {
			t.Error("too few")
		}
	})
}
