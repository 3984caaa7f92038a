package multicast_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// TestQueryWithEmptySlot starts a query at a node whose slot for the prefix 3 is empty. The node's
// leaf set determines how large the overlay appears to be.
func TestQueryWithEmptySlot(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name                string
		leaves, size        int
		refill, waits       bool
		handled, unanswered int
	}{
		{name: "filled in time", leaves: 16, size: 1000, refill: true, waits: true, handled: 17},
		{name: "never filled", leaves: 16, size: 1000, waits: true, handled: 16, unanswered: 1},
		{name: "just dense enough", leaves: 16, size: 390, waits: true, handled: 16, unanswered: 1},
		{name: "just too sparse", leaves: 16, size: 380, handled: 16},
		{name: "just enough leaves", leaves: 12, size: 1000, waits: true, handled: 16, unanswered: 1},
		{name: "too few leaves", leaves: 11, size: 1000, handled: 16},
		{name: "one leaf", leaves: 1, size: 1000, handled: 16},
		{name: "no leaves", size: 1000, handled: 16},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := &overlay{rng: rand.New(rand.NewPCG(1, 1)), now: mono.Time(time.Second)}
			o.add(idspace.ID{0x88}, 1)
			for d := range byte(16) {
				o.add(idspace.ID{d<<4 | 1}, 1)
			}
			origin, missing := o.members[0], idspace.ID{0x31}
			origin.fill()
			origin.tables.Map.Remove(missing)
			origin.tables.Leaves = evenLeaves(origin.Self, c.leaves, c.size)
			if c.refill {
				o.after(700*time.Millisecond, origin.fill)
			}
			o.run(time.Millisecond)
			origin.caster.OnRequest(origin, &env.MulticastRequest{Call: 7, App: "poll", Question: true})
			o.run(500 * time.Millisecond)
			if waits := o.outcome == nil; waits != c.waits {
				t.Errorf("waits = %v, want %v", waits, c.waits)
			}
			o.run(time.Second)
			if o.outcome == nil || o.outcome.Spread.Handled != c.handled || len(o.outcome.Unanswered) != c.unanswered {
				t.Fatalf("got %+v, want %d replies and %d unanswered subtrees", o.outcome, c.handled, c.unanswered)
			}
			for _, u := range o.outcome.Unanswered {
				if u.Digits != 1 || idspace.Hex.CommonPrefix(wire.ID(u.Prefix), missing) == 0 {
					t.Errorf("unanswered: %v, want the prefix 3", u)
				}
			}
		})
	}
}

// TestMulticastWithCutOffNode has a node that its only possible parent cannot reach.
func TestMulticastWithCutOffNode(t *testing.T) {
	t.Parallel()
	parentID, cutOff := idspace.ID{0x31}, idspace.ID{0x37, 0x12}
	for _, c := range []struct {
		name            string
		query, late     bool // late: the parent finds out after it has sent the message
		digits          int
		reached, failed int
	}{
		{name: "announcement", reached: 2, failed: 1},
		{name: "query", query: true, reached: 2, failed: 1},
		{name: "query in flight", query: true, late: true, reached: 2, failed: 1},
		{name: "query for both", query: true, digits: 1, reached: 1, failed: 1},
		{name: "query for its slot", query: true, digits: 2, failed: 1},
		{name: "query for almost its ID", query: true, digits: idspace.Hex.Digits() - 1, failed: 1},
		{name: "query for its ID", query: true, digits: idspace.Hex.Digits()},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := &overlay{rng: rand.New(rand.NewPCG(1, 1)), now: mono.Time(time.Second)}
			for _, id := range []idspace.ID{{0x88}, parentID} {
				o.add(id, 1)
			}
			origin, parent := o.members[0], o.members[1]
			origin.fill()
			o.add(cutOff, 1)
			parent.fill()
			parent.lost[cutOff] = true
			cut := func() {
				parent.tables.Map.Remove(cutOff)
				parent.tables.Away = []idspace.ID{cutOff}
				parent.caster.OnChanged(parent, &env.Changed{Removed: []idspace.ID{cutOff}})
			}
			limit := 500 * time.Millisecond // A node that is known to be cut off causes no delay.
			if c.late {
				o.members[2].down, limit = true, 3*time.Second
				o.after(80*time.Millisecond, cut)
				o.after(time.Second, func() { parent.caster.OnUnreachable(parent, &env.Unreachable{Peer: cutOff}) })
			} else {
				cut()
			}
			o.run(time.Millisecond)
			origin.caster.OnRequest(origin, &env.MulticastRequest{Call: 7, App: "poll", Question: c.query, Prefix: cutOff, Digits: c.digits})
			o.run(limit)
			if o.outcome == nil || o.outcome.Spread.Reached != c.reached || o.outcome.Spread.Failed != c.failed {
				t.Fatalf("got %+v, want %d reached and %d failed", o.outcome, c.reached, c.failed)
			}
			if listed := o.outcome.Unanswered; c.query && c.failed > 0 && (wire.ID(listed[0].Prefix) != cutOff || int(listed[0].Digits) != idspace.Hex.Digits()) {
				t.Errorf("unanswered: %v, want the node's ID", listed)
			}
		})
	}
}

// evenLeaves returns a leaf set with count members, spaced as in an overlay of size nodes.
func evenLeaves(self idspace.ID, count, size int) *leafset.Set {
	leaves := leafset.New(self, 8)
	for i := range count {
		offset := (i/2 + 1) << 16 / size
		if i%2 == 1 {
			offset = -offset
		}
		at := int(self[0])<<8 + offset
		leaves.Insert(idspace.ID{byte(at >> 8), byte(at)})
	}
	return leaves
}
