package routing_test

import (
	"math/rand/v2"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// A neighbor sends requests that no next hop acknowledges. It fills half of the router, and those
// of others still go on. When they are acknowledged, all have their room back.
func TestOneNeighborFillsOnlyItsShareOfTheRouter(t *testing.T) {
	r, m, flooder := busyRouter(t, 1000, links.New(links.Config{}.WithDefaults()))
	e := &sink{rng: rand.New(rand.NewPCG(1, 1))}
	next, limit := r.Next(wire.ID(m.Key)).To, routing.Config{}.WithDefaults().Pending
	send := func(from idspace.ID, n int) (went int) {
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
		if went := send(flooder, limit); went != limit/2 {
			t.Errorf("round %d: %d requests of the flooder wait, want %d", round, went, limit/2)
		}
		for i := range 10 {
			if went := send(randomID(e.rng), 100); went != 100 {
				t.Errorf("round %d: %d of 100 requests of neighbor %d went on", round, went, i)
			}
		}
		for tx := uint64(1); tx <= e.tx; tx++ {
			r.OnAck(e, next, &wire.Ack{Tx: tx})
		}
		if r.Pending() != 0 {
			t.Fatalf("%d still wait", r.Pending())
		}
	}
}

// A neighbor that acknowledges no replies loses its own, and others get theirs.
func TestOneNeighborHoldsUpOnlyItsOwnReplies(t *testing.T) {
	table := links.New(links.Config{}.WithDefaults())
	r, m, server := busyRouter(t, 1000, table)
	e := &sink{rng: rand.New(rand.NewPCG(1, 1))}
	limit := routing.Config{}.WithDefaults().Pending
	reply := func(to idspace.ID, n int) (went int) {
		before := r.Pending()
		for range n {
			m.Call++
			r.OnRouted(e, server, &wire.Routed{
				Call: m.Call, Tx: 1, Key: to[:], BodyKind: m.BodyKind, Reply: true, Path: to[:], HopsLeft: 9, DeadlineMs: 5000,
			})
		}
		return r.Pending() - before
	}
	silent, other := randomID(e.rng), randomID(e.rng)
	for _, id := range []idspace.ID{silent, other} {
		table.Open(id)
	}
	if went := reply(silent, limit); went != limit/2 {
		t.Errorf("%d replies to the silent neighbor wait, want %d", went, limit/2)
	}
	if went := reply(other, 1000); went != 1000 {
		t.Errorf("%d of 1000 replies to another one went on", went)
	}
	// Nodes that are no neighbors are not worth a share each.
	stranger := 0
	for range limit {
		stranger += reply(randomID(e.rng), 1)
	}
	if stranger > limit/4 {
		t.Errorf("%d replies to strangers wait", stranger)
	}
}
