package routing_test

import (
	"math/rand/v2"
	"testing"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// A neighbor floods the router with requests that the next hop does not acknowledge. The flooder
// can fill only half of the router, so other neighbors' requests are still forwarded. Acknowledging
// the requests restores all quotas.
func TestQuotaLimitsRequestsPerNeighbor(t *testing.T) {
	r, m, flooder := populatedRouter(t, 1000, links.New(links.Config{}.WithDefaults()))
	e := &sink{rng: rand.New(rand.NewPCG(1, 1))}
	next, limit := r.Next(wire.ID(m.Key)).To, routing.Config{}.WithDefaults().Pending
	send := func(from idspace.ID, n int) (accepted int) {
		before := r.Pending()
		for range n {
			m.Call++
			r.OnRouted(e, from, &wire.Routed{
				Call: m.Call, Tx: 1, Key: m.Key, BodyKind: m.BodyKind, Path: from[:], HopsLeft: 9, DeadlineMs: 5000,
			})
		}
		return r.Pending() - before
	}
	for round := range 3 {
		if accepted := send(flooder, limit); accepted != limit/2 {
			t.Errorf("round %d: %d requests of the flooder are pending, want %d", round, accepted, limit/2)
		}
		for i := range 10 {
			if accepted := send(randomID(e.rng), 100); accepted != 100 {
				t.Errorf("round %d: %d of 100 requests of neighbor %d were forwarded", round, accepted, i)
			}
		}
		for tx := uint64(1); tx <= e.tx; tx++ {
			r.OnAck(e, next, &wire.Ack{Tx: tx})
		}
		if r.Pending() != 0 {
			t.Fatalf("%d still pending", r.Pending())
		}
	}
}

// A neighbor that does not acknowledge replies exhausts only its own quota; replies to other
// neighbors are still sent.
func TestQuotaLimitsRepliesPerNeighbor(t *testing.T) {
	table := links.New(links.Config{}.WithDefaults())
	r, m, server := populatedRouter(t, 1000, table)
	e := &sink{rng: rand.New(rand.NewPCG(1, 1))}
	limit := routing.Config{}.WithDefaults().Pending
	reply := func(to idspace.ID, n int) (accepted int) {
		before := r.Pending()
		for range n {
			m.Call++
			r.OnRouted(e, server, &wire.Routed{
				Call: m.Call, Tx: 1, Key: to[:], BodyKind: m.BodyKind, Reply: true, Path: to[:], HopsLeft: 9, DeadlineMs: 5000,
			})
		}
		return r.Pending() - before
	}
	unresponsive, other := randomID(e.rng), randomID(e.rng)
	for _, id := range []idspace.ID{unresponsive, other} {
		table.Open(id)
	}
	if accepted := reply(unresponsive, limit); accepted != limit/2 {
		t.Errorf("%d replies to the unresponsive neighbor are pending, want %d", accepted, limit/2)
	}
	if accepted := reply(other, 1000); accepted != 1000 {
		t.Errorf("%d of 1000 replies to another neighbor were forwarded", accepted)
	}
	// Replies to non-neighbors all count against the quota of their sender.
	toNonNeighbors := 0
	for range limit {
		toNonNeighbors += reply(randomID(e.rng), 1)
	}
	if toNonNeighbors > limit/4 {
		t.Errorf("%d replies to non-neighbors are pending", toNonNeighbors)
	}
}
