package placement_test

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"pgregory.net/rapid"
)

// chaosNet is a test network on which the property-testing library rapid performs random actions
// and injects random faults.
type chaosNet struct {
	*net
	joined  int
	objects []string
}

func (n *chaosNet) draw(t *rapid.T, what string) *host {
	all := n.living()
	return all[rapid.IntRange(0, len(all)-1).Draw(t, what)]
}

func (n *chaosNet) rtt(t *rapid.T) time.Duration {
	return time.Duration(rapid.SampledFrom([]int{2, 5, 8, 9, 15, 30, 60, 120}).Draw(t, "rtt")) * time.Millisecond
}

// jitter returns a random delay below two seconds, so that nodes learn of an event at different
// times.
func (n *chaosNet) jitter() time.Duration { return time.Duration(n.rng.Int64N(int64(2 * time.Second))) }

func (n *chaosNet) joinRandom(t *rapid.T) {
	n.joined++
	h := n.add(fmt.Sprintf("n%d", n.joined), 1)
	for _, o := range n.living() {
		if o != h {
			n.rtts[pair(h, o)] = n.rtt(t)
			n.after(n.jitter(), func() { n.connect(o, h) })
			n.connect(h, o)
		}
	}
	n.trace("%v %s joins", n.now, h.name)
	h.step(func() { h.placer.OnActivated(h) })
	if others := n.living(); len(others) > 1 && rapid.Bool().Draw(t, "hand over") {
		n.handOver(others[n.rng.IntN(len(others)-1)], h.id)
	}
}

func (n *chaosNet) handOver(h *host, to idspace.ID) {
	if h.pendingHandOvers[to] == 0 {
		h.pendingHandOvers[to]++
		h.step(func() { h.placer.OnHandOver(h, &env.HandOver{To: to}) })
	}
}

func (n *chaosNet) crash(t *rapid.T) {
	if len(n.living()) <= 2 {
		return
	}
	h := n.draw(t, "crashes")
	n.trace("%v %s crashes", n.now, h.name)
	h.dead, h.died = true, n.now
	for _, o := range n.living() {
		n.after(n.jitter(), func() { n.declareDead(o, h) })
	}
	if rapid.IntRange(0, 2).Draw(t, "restarts") == 0 {
		n.after(2*time.Second+n.jitter(), func() { n.restart(h) })
	}
}

// restart starts a new generation of a crashed node, without any of its previous state.
func (n *chaosNet) restart(old *host) {
	h := n.add(old.name, old.generation+1)
	for _, o := range n.living() {
		if o != h {
			n.rtts[pair(h, o)] = n.rtts[pair(old, o)]
			n.after(n.jitter(), func() { n.connect(o, h) })
			n.connect(h, o)
		}
	}
	n.trace("%v %s restarts", n.now, h.name)
	h.step(func() { h.placer.OnActivated(h) })
}

// partition cuts the link between two nodes for up to 40 s. They may declare each other dead in the
// meantime.
func (n *chaosNet) partition(t *rapid.T) {
	a, b := n.draw(t, "partitioned"), n.draw(t, "from")
	if a == b {
		return
	}
	n.trace("%v %s and %s are partitioned", n.now, a.name, b.name)
	n.cut[pair(a, b)] = true
	lasts := time.Duration(rapid.IntRange(1, 40).Draw(t, "seconds")) * time.Second
	if lasts > 8*time.Second && rapid.Bool().Draw(t, "declared dead") {
		n.after(2*time.Second, func() { n.declareDead(a, b); n.declareDead(b, a) })
	}
	n.after(lasts, func() {
		delete(n.cut, pair(a, b))
		n.connect(a, b)
		n.connect(b, a)
	})
}

func (n *chaosNet) publishRandom(t *rapid.T) {
	h := n.draw(t, "server")
	if rapid.Bool().Draw(t, "as a batch") {
		objects := rapid.SliceOfNDistinct(rapid.SampledFrom(n.objects), 2, len(n.objects), rapid.ID).Draw(t, "objects")
		served := func(object string) bool {
			return h.served[pointers.Key{GUID: n.net.names.ID(object), App: "app"}] != nil
		}
		withdrawn := !slices.ContainsFunc(objects, func(o string) bool { return !served(o) }) && rapid.IntRange(0, 2).Draw(t, "withdrawn") == 0
		h.publishBatch(objects, withdrawn)
		return
	}
	for range rapid.IntRange(1, 4).Draw(t, "objects") {
		object := rapid.SampledFrom(n.objects).Draw(t, "object")
		withdrawn := h.served[pointers.Key{GUID: n.net.names.ID(object), App: "app"}] != nil && rapid.IntRange(0, 2).Draw(t, "withdrawn") == 0
		h.publish(object, withdrawn)
	}
}

// renewRandom makes a random server re-sign one of its batches.
func (n *chaosNet) renewRandom(t *rapid.T) {
	if h := n.draw(t, "renewing"); len(h.batches) > 0 {
		h.renewBatch(rapid.SampledFrom(h.batches).Draw(t, "batch"))
	}
}

// TestConvergenceAfterRandomFaults subjects small networks to random faults and then lets them
// settle. All pointers must end up where the oracle expects them, with only periodic refreshes
// still being sent.
func TestConvergenceAfterRandomFaults(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { explore(t) })
}

func explore(t *rapid.T) {
	space, err := idspace.NewSpace(160, rapid.SampledFrom([]int{1, 2, 4}).Draw(t, "digit bits"))
	if err != nil {
		t.Fatal(err)
	}
	n := &chaosNet{net: newNet(t, space, rapid.Uint64().Draw(t, "seed")), objects: []string{"x", "y", "z", "u", "v", "w"}}
	n.window = rapid.SampledFrom([]int{1, 3, 256}).Draw(t, "window")
	if *tracing {
		n.trace = t.Logf
	}
	for range rapid.IntRange(2, 5).Draw(t, "nodes") {
		n.joinRandom(t)
	}
	n.run(3 * time.Second)
	n.loss = rapid.SampledFrom([]float64{0, 0.02, 0.2}).Draw(t, "loss")
	n.duplication = rapid.SampledFrom([]float64{0, 0.1}).Draw(t, "duplication")
	actions := []func(*rapid.T){n.publishRandom, n.publishRandom, n.publishRandom, n.renewRandom, n.renewRandom, n.joinRandom, n.crash, n.partition, n.changeRTT, n.leave}
	for range rapid.IntRange(1, 25).Draw(t, "actions") {
		actions[rapid.IntRange(0, len(actions)-1).Draw(t, "action")](t)
		n.run(time.Duration(rapid.SampledFrom([]int{1, 100, 900, 4000, 20000}).Draw(t, "ms")) * time.Millisecond)
	}
	n.settleAndCheck(t)
}

var tracing = flag.Bool("narrate", false, "log the events of the simulated network")

// changeRTT changes the round-trip time between two random nodes.
func (n *chaosNet) changeRTT(t *rapid.T) {
	if a, b := n.draw(t, "rtt from"), n.draw(t, "rtt to"); a != b {
		n.trace("%v RTT of %s and %s changes", n.now, a.name, b.name)
		n.setRTT(a, b, n.rtt(t))
	}
}

// leave makes a random node hand its pointers to its successors and rejoin five seconds later.
func (n *chaosNet) leave(t *rapid.T) {
	h := n.draw(t, "leaves")
	n.handOver(h, idspace.ID{})
	n.after(5*time.Second, func() { h.step(func() { h.placer.OnActivated(h) }) })
}

// settleAndCheck stops injecting faults, lets the network converge and checks the final state.
func (n *chaosNet) settleAndCheck(t *rapid.T) {
	n.loss, n.duplication = 0, 0
	n.run(45 * time.Second) // long enough for all partitions to heal
	n.trace("%v faults end", n.now)
	n.run(3*lease.TTL + 5*time.Second)
	clear(n.sent)
	n.run(2 * lease.Period)
	if differences := n.compare(); len(differences) > 0 {
		t.Fatalf("%d differences, %v", len(differences), differences)
	}
	for _, h := range n.living() {
		for to, left := range h.pendingHandOvers { // unordered: any failure may be reported
			if left != 0 {
				t.Fatalf("%s has not completed its hand-over to %s", h.name, n.net.names.Of(to))
			}
		}
	}
	for _, h := range n.living() {
		if links := h.placer.HolderCount(); links >= len(n.living()) {
			t.Fatalf("%s has %d holders in a network of %d", h.name, links, len(n.living()))
		}
	}
	for _, h := range n.living() {
		n.requireAllAcked(h)
	}
	n.requireIdle(t)
}

// requireAllAcked checks that the publisher of h got exactly one outcome per object and salt of its
// batches, and that h neither owes nor expects an acknowledgement.
func (n *net) requireAllAcked(h *host) {
	for batch, v := range h.results { // unordered: any failure may be reported
		if v.placed+v.missing != roots*v.objects {
			n.t.Fatalf("%s has the wrong number of outcomes for batch %d: %+v", h.name, batch, *v)
		}
	}
	if owed, expected := h.placer.AckCounts(); owed+expected > 0 {
		n.t.Fatalf("%s owes %d acknowledgements and expects %d", h.name, owed, expected)
	}
}

// requireIdle checks the traffic of the last two lease periods. It must consist only of Refresh
// messages that needed no reply, about two per period on each link.
func (n *chaosNet) requireIdle(t *rapid.T) {
	for what, count := range n.sent { // unordered: any failure may be reported
		switch what {
		case wire.KindRefreshReply.String(), wire.KindListing.String(), wire.KindWanted.String(), wire.KindDeposit.String():
			t.Fatalf("%d %s messages in an idle network", count, what)
		case wire.KindRefresh.String():
		default:
			if count > 5 {
				t.Fatalf("%d messages %s in two periods", count, what)
			}
		}
	}
}
