package node_test

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// randomTopology returns a value for net.blocked: a star, two or three offices, or random pairs.
// The first host is a hub that all others reach.
func (n *net) randomTopology(size int) func(a, b *host) bool {
	offices, share := []int{size, 2, 3, 1}[n.rng.IntN(4)], n.rng.Float64()
	blocked := map[[2]int]bool{}
	for i := 1; i < size; i++ {
		for j := 1; j < i; j++ {
			cut := i%offices != j%offices || (offices == 1 && n.rng.Float64() < share)
			blocked[[2]int{i, j}], blocked[[2]int{j, i}] = cut, cut
		}
	}
	n.t.Logf("%d hosts in %d offices", size, offices)
	return func(a, b *host) bool { return blocked[[2]int{slices.Index(n.hosts, a), slices.Index(n.hosts, b)}] }
}

// randomDistances draws the distance of the hub and of some other hosts, up to an RTT of 600 ms
// each, and whether dials fail at once or time out. It must precede the first host.
func (n *net) randomDistances() {
	draw := func() time.Duration { return time.Duration(math.Pow(300, n.rng.Float64()) * float64(time.Millisecond)) }
	hub, others, spread := draw(), draw(), float64(n.rng.IntN(2))
	n.dialTime = []time.Duration{time.Millisecond, 100 * time.Millisecond, 5 * time.Second}[n.rng.IntN(3)]
	n.place = func(h *host) {
		h.x, h.y = spread*h.x, spread*h.y
		if len(n.hosts) == 0 {
			h.access = hub
		} else if n.rng.IntN(4) == 0 {
			h.access = others
		}
	}
	n.t.Logf("the hub is %v away, and some hosts %v; spread %v; a dial fails after %v", hub, others, spread, n.dialTime)
}

// sendRandomMulticast sends an announcement or a query from a random host to a random prefix. Only
// its targets may get it, and none twice.
func (n *net) sendRandomMulticast() (o *env.Outcome, targets int) {
	n.t.Helper()
	live := n.alive()
	from, prefix := n.byID[live[n.rng.IntN(len(live))]], live[n.rng.IntN(len(live))]
	digits, query := []int{0, 0, 1, 3}[n.rng.IntN(4)], n.rng.IntN(2) == 0
	before := n.sent[wire.KindMulticast]
	var name string
	o = from.do(11*time.Second, func(c env.Call) env.Local {
		name = fmt.Sprintf("multicast %d", c)
		return &env.MulticastRequest{Call: c, App: "test", Payload: []byte(name), Prefix: prefix, Digits: digits, Question: query}
	})
	want := map[idspace.ID]int{}
	for _, id := range live {
		if idspace.Hex.CommonPrefix(id, prefix) >= digits {
			want[id] = 1
		}
	}
	ended := n.now
	n.t.Cleanup(func() { // After a timeout, messages may still be in flight.
		for _, id := range live {
			if got := n.byID[id].handled(name); got > want[id] {
				n.t.Errorf("%s got the multicast that ended at %v %d times", id.Short(), ended, got)
			}
		}
	})
	if sent := n.sent[wire.KindMulticast] - before; sent > 2000*len(n.hosts) {
		n.t.Fatalf("%d bytes for a multicast among %d hosts", sent, len(n.hosts))
	}
	n.t.Logf("at %v, from %s to %d digits of %s: %+v", n.now, from.id.Short(), digits, prefix.Short(), o.Spread)
	return o, len(want)
}

// checkRandomMulticast also requires that the result counts all live targets, or reports a failure.
func (n *net) checkRandomMulticast(mayFail bool) {
	n.t.Helper()
	o, targets := n.sendRandomMulticast()
	complete := o.Spread == env.Spread{Reached: targets, Handled: targets}
	admitsFailure := o.Spread.Failed > 0 && o.Spread.Reached <= targets
	if !complete && !(mayFail && admitsFailure) {
		n.t.Fatalf("want %d nodes; unanswered: %v", targets, o.Unanswered)
	}
}

func TestMulticastOnNonTransitiveTopologies(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(8, 16, 100)), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		if seed%8 < 6 {
			n.randomDistances()
		}
		n.checkNonTransitive(seed%2 == 0, 0)
	})
}

// These histories have the default distances. Their first multicast comes after a pause, so each
// is also run up to that multicast without one.
func TestMulticastOnNonTransitiveRegressions(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, []uint64{
		856307132, 255720884, // a late retry of an unreachable node that has crashed
		873438310, // a slow join through seeds that only the neighbors reach
		473500334, // a multicast that arrives after its timeout
		36105492,  // a joining node in the slot of an unreachable one
		36113576,  // an excluded surrogate that is the relay to the next
		507751300, // a multicast beside the relayed news of a join
	}, func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		n.growNonTransitive(seed%2 == 0)
		n.checkRandomMulticast(true)
		newNet(t, seed).checkNonTransitive(seed%2 == 0, 500*time.Millisecond)
	})
}

// growNonTransitive starts an overlay, and returns its topology, which applies to the joins if
// blocksJoins is set.
func (n *net) growNonTransitive(blocksJoins bool) func(a, b *host) bool {
	size := 3 + n.rng.IntN(15)
	topology := n.randomTopology(size)
	if blocksJoins {
		n.blocked = topology
	}
	n.overlay(size)
	return topology
}

// checkNonTransitive checks multicasts from pause after the last join on, and after a crash.
func (n *net) checkNonTransitive(blocksJoins bool, pause time.Duration) {
	topology := n.growNonTransitive(blocksJoins)
	n.run(pause)
	n.checkRandomMulticast(true)
	n.run(30 * time.Second)
	n.blocked = topology
	detection := time.Minute // Until the blocks are known, a multicast may report a failure.
	if n.place != nil {
		detection *= 2 // A series of beacons to a distant host can take half a minute.
	}
	for began := n.now; n.now.Sub(began) < 4*time.Minute; n.run(4 * time.Second) {
		n.checkRandomMulticast(n.now.Sub(began) < detection)
	}
	n.hosts[1+n.rng.IntN(len(n.hosts)-1)].crash()
	for began := n.now; n.now.Sub(began) < 4*time.Minute; n.run(8 * time.Second) {
		n.checkRandomMulticast(n.now.Sub(began) < 3*time.Minute)
	}
}

// A surrogate that is still dialing most members announces a join through the hub.
func TestJoinAtSurrogateThatHasJustJoined(t *testing.T) {
	t.Parallel()
	n := newNet(t, 550720)
	n.randomDistances()
	n.growNonTransitive(true)
	n.checkRandomMulticast(true)
}

// All members multicast at the moment at which each join returns.
func TestMulticastRightAfterJoin(t *testing.T) {
	t.Parallel()
	regressions := []uint64{
		1318,           // witnesses whose RTT exceeds holecheck.WitnessTimeout
		880010, 880429, // helpers that were asked before they had a link to the joining node
	}
	sizetest.EachSeed(t, append(sizetest.Search(t, 1, sizetest.Of(4, 8, 100)), regressions...), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		n.randomDistances()
		size := 3 + n.rng.IntN(10)
		n.blocked = n.randomTopology(size)
		for range size {
			n.overlay(1)
			began := n.now
			for i, o := range n.all(func(c env.Call, _ *host) env.Local { return &env.MulticastRequest{Call: c, App: "test"} }) {
				if o.Spread.Reached != len(n.hosts) && o.Spread.Failed == 0 {
					t.Fatalf("at %v, from %s, after the join of %s as host %d: %+v",
						began.Sub(start), n.hosts[i].id.Short(), n.hosts[len(n.hosts)-1].id.Short(), len(n.hosts), o.Spread)
				}
			}
		}
	})
}

// A host's path becomes slow as it loses a link, so no measurement predicts the hub's probe.
func TestOverdueHelperRevokesADeath(t *testing.T) {
	t.Parallel()
	n := newNet(t, 1)
	n.place = func(h *host) { h.x, h.y = 0, 0 }
	n.overlay(3)
	n.run(time.Minute)
	near, far := n.hosts[1], n.hosts[2]
	far.access = 190 * time.Millisecond
	n.blocked = func(a, b *host) bool { return a != n.hosts[0] && b != n.hosts[0] }
	n.until(2*time.Minute, "the loss of the link", func() bool { return !near.node.Linked(far.id) })
	isAway := func() bool { return slices.Contains(near.node.Tables().Away, far.id) }
	if isAway() {
		t.Fatal("the hub has replied in time")
	}
	n.until(time.Second, "the revocation", isAway)
}

// With more neighbors than a leaf set, an indirect probe does not ask them all.
func TestMulticastFindsTheHubOfALargerOverlay(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(1, 1, 60)), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		n.randomDistances()
		n.overlay(18 + n.rng.IntN(18))
		n.run(30 * time.Second)
		n.blocked = n.randomTopology(len(n.hosts))
		n.run(5 * time.Minute) // A host may first have to get a link to the hub.
		for range 20 {
			n.checkRandomMulticast(false)
		}
	})
}

// Beyond about 35 members, the hub is no longer in every table by itself. Beyond about 90, nodes
// have too many links to rely on it, and must report that.
func TestMulticastInLargeOffices(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(1, 1, 12)), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		size, offices := 44+int(seed%4)*n.rng.IntN(8), 2+n.rng.IntN(2)
		if seed%6 == 0 {
			size = 110 + n.rng.IntN(20)
		}
		n.overlay(size)
		n.run(30 * time.Second)
		index := map[*host]int{}
		for i, h := range n.hosts {
			index[h] = i
		}
		n.blocked = func(a, b *host) bool { return index[a]*index[b] != 0 && index[a]%offices != index[b]%offices }
		n.run(3 * time.Minute)
		for range 10 {
			o := n.hosts[n.rng.IntN(size)].do(11*time.Second, func(c env.Call) env.Local {
				return &env.MulticastRequest{Call: c, App: "test", Question: true}
			})
			if o.Spread.Reached != size && (o.Spread.Failed == 0 || size <= 90) {
				t.Fatalf("%d hosts in %d offices: %+v", size, offices, o.Spread)
			}
		}
	})
}

// Members that a node reaches only through a hub count as lost like its neighbors.
func TestLossBehindAHubIsADoubt(t *testing.T) {
	t.Parallel()
	for _, lost := range [][]int{{2}, {0}, {2, 3, 4}} {
		n := newNet(t, 1)
		office := func(h *host) int { return (slices.Index(n.hosts, h) + 1) / 2 }
		n.blocked = func(a, b *host) bool { return office(a)*office(b) == 2 }
		n.overlay(5)
		n.run(3 * time.Minute)
		for _, i := range lost {
			n.hosts[i].away = true
		}
		n.run(3 * time.Minute)
		want := absence.Minority
		if slices.Equal(lost, []int{2}) {
			want = absence.None
		}
		if got := n.hosts[1].node.Doubt(absence.Query{}); got != want {
			t.Errorf("without hosts %v, the node %v", lost, got)
		}
	}
}

// Two offices lose their direct links, and the hub fails soon afterwards.
func TestCutOffNeighborsAreNoVisitors(t *testing.T) {
	t.Parallel()
	n := newNet(t, 1)
	n.overlay(5)
	n.run(10 * time.Minute)
	office := func(h *host) int { return (slices.Index(n.hosts, h) + 1) / 2 }
	n.blocked = func(a, b *host) bool { return office(a)*office(b) == 2 }
	for began := n.now; len(n.hosts[1].node.Tables().Away) < 2 && n.now.Sub(began) < 5*time.Minute; {
		n.run(time.Second)
	}
	n.hosts[0].away = true
	for n.hosts[1].node.Linked(n.hosts[0].id) {
		n.run(time.Second)
	}
	if got := n.hosts[1].node.Doubt(absence.Query{}); got != absence.Minority {
		t.Errorf("the node %v", got)
	}
}

func TestLeavesBehindAHubAreNoDoubt(t *testing.T) {
	t.Parallel()
	n := newNet(t, 1)
	n.blocked = func(a, b *host) bool { return a != b && a != n.hosts[0] && b != n.hosts[0] }
	n.overlay(5)
	n.run(3 * time.Minute)
	for _, h := range n.hosts[2:] {
		h.do(time.Minute, func(c env.Call) env.Local { return &env.LeaveRequest{Call: c} })
		h.crash()
	}
	for range 30 {
		n.run(10 * time.Second)
		if got := n.hosts[1].node.Doubt(absence.Query{}); got != absence.None {
			t.Fatalf("at %v, the node %v", n.now, got)
		}
	}
}
