package membership

import (
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// ring returns the names amy, bob, cid, dan and eve in clockwise order from this node.
func (c *exchangeFixture) ring() []string {
	names := []string{"amy", "bob", "cid", "dan", "eve"}
	slices.SortFunc(names, func(a, b string) int {
		return idspace.Compare(idspace.Clockwise(c.Self, c.ID(a)), idspace.Clockwise(c.Self, c.ID(b)))
	})
	return names
}

// claims returns a LeafSet message that lists the named nodes. up and down state how far on each
// side the sender claims to know every node; see spanClaim for the encoding.
func (c *exchangeFixture) claims(up, down uint32, names ...string) *wire.LeafSet {
	s := &wire.LeafSet{Up: up, Down: down}
	for _, name := range names {
		s.Refs = wire.AppendRef(s.Refs, wire.RefTo(c.ID(name), 1))
	}
	s.Digest = wire.Digest(s.Refs)
	return s
}

// digestOnly is like claims, but the message carries only the digest of the list.
func (c *exchangeFixture) digestOnly(up, down uint32, names ...string) *wire.LeafSet {
	s := c.claims(up, down, names...)
	s.Refs = nil
	return s
}

// newGap returns a member with a gap in its leaf set, and the names of the next four nodes
// clockwise. The member knows the first, second and fourth node, but not the third.
func newGap(t *testing.T) (c *exchangeFixture, first, second, third, fourth string) {
	c = newExchangeFixture(t)
	ring := c.ring()
	for _, at := range []int{0, 1, 3} {
		c.addNeighbor(ring[at])
	}
	return c, ring[0], ring[1], ring[2], ring[3]
}

func TestSpanFollowsLeafSetClaims(t *testing.T) {
	c, first, second, third, fourth := newGap(t)
	leaves := c.member.tables.Leaves
	for _, step := range []struct {
		what string
		from string
		list *wire.LeafSet
		up   int
	}{
		{"non-member makes no claim", first, c.claims(0, 0, "me", second), 0},
		{"adjacent node claims an empty gap", first, c.claims(1, 1, "me", second), 1},
		{"claim extends by one node", first, c.claims(2, 1, "me", second), 2},
		{"claim lists an unknown node in the gap", second, c.claims(3, 1, "me", first, third, fourth), 2},
		{"unknown node is no longer listed", second, c.claims(2, 1, "me", first, fourth), 3},
		{"digest-only claim uses the last list", second, c.digestOnly(3, 1, "me", first, fourth), 3},
		{"unknown node is listed again", fourth, c.claims(1, 1, "me", first, third), 2},
	} {
		c.member.OnLeafSet(c, c.ID(step.from), step.list)
		if up, _ := leaves.Span(); up != step.up {
			t.Fatalf("%s: %d are covered, want %d", step.what, up, step.up)
		}
	}
	c.member.OnDown(c, &env.Down{Peer: c.ID(first), Why: env.Dead})
	if up, _ := leaves.Span(); up != 1 {
		t.Errorf("span after the first node died = %d, want 1", up)
	}
	c.member.OnDown(c, &env.Down{Peer: c.ID(second), Why: env.Unlinked})
	if up, _ := leaves.Span(); up != 0 {
		t.Errorf("span after a live node was unlinked = %d, want 0", up)
	}
}

// postRecorder records the messages that the member posts to holecheck and heartbeat.
type postRecorder struct {
	*fixture
	probed []idspace.ID
	judged []env.HoleCandidateResult
	hints  []*env.Hints
}

func (l *postRecorder) Post(m env.Local) {
	switch m := m.(type) {
	case *env.Probe:
		l.probed = append(l.probed, m.Peer)
	case *env.HoleCandidateResult:
		l.judged = append(l.judged, *m)
	case *env.Hints:
		l.hints = append(l.hints, m)
	}
	l.fixture.Post(m)
}

func TestHoleCheckCandidatesAreProbed(t *testing.T) {
	l := &postRecorder{fixture: newFixture(t, 4, 3)}
	for _, name := range []string{"amy", "bob"} {
		l.member.OnNamed(l, &env.HoleCandidate{Record: envtest.Node(name, 1)})
		l.member.OnNamed(l, &env.HoleCandidate{Record: envtest.Node(name, 1)})
	}
	if len(l.probed) != 2 || len(l.judged) > 0 {
		t.Fatalf("probed %v, judged %v", l.probed, l.judged)
	}
	l.links.Open(l.ID("amy"))
	l.member.OnVerdict(l, &env.Verdict{Peer: l.ID("amy"), For: env.Membership, Alive: true, RTT: time.Millisecond})
	l.member.OnVerdict(l, &env.Verdict{Peer: l.ID("bob"), For: env.Membership})
	l.member.OnNamed(l, &env.HoleCandidate{Record: envtest.Node("amy", 1)})
	l.member.OnNamed(l, &env.HoleCandidate{Record: envtest.Node("bob", 1)})
	want := []env.HoleCandidateResult{{Peer: l.ID("amy"), Alive: true}, {Peer: l.ID("bob")}, {Peer: l.ID("amy"), Alive: true}, {Peer: l.ID("bob")}}
	if !slices.Equal(l.judged, want) || len(l.probed) != 2 {
		t.Errorf("judged %v, want %v; probed %v", l.judged, want, l.probed)
	}
	if !l.member.tables.Has(l.ID("amy")) || l.member.tables.Has(l.ID("bob")) {
		t.Error("want only the live node in the tables")
	}
}

// A peer claims to list every node in an arc of the ring, but omits one of the member's ring
// neighbors in that arc. The member must probe the neighbor, even though no peer reported it dead.
func TestSpanClaimOmissionTriggersProbe(t *testing.T) {
	c := newExchangeFixture(t)
	ring := c.ring()
	first, second, third := ring[0], ring[1], ring[2]
	for _, name := range ring[:3] {
		c.addNeighbor(name)
	}
	l := &postRecorder{fixture: c.fixture}
	for _, step := range []struct {
		what   string
		list   *wire.LeafSet
		denied []string
	}{
		{"all listed", c.claims(3, 1, "me", second, third), nil},
		{"one omitted", c.claims(2, 1, "me", third), []string{second}},
		{"omitted outside the claimed span", c.claims(1, 1, "me", third), nil},
		{"omitted by a non-member", c.claims(0, 0, "me", third), nil},
	} {
		l.hints = nil
		l.member.OnLeafSet(l, c.ID(first), step.list)
		var denied []string
		for _, h := range l.hints {
			for _, r := range wire.Refs(h.Refs) {
				denied = append(denied, c.Of(l.member.known.resolve(r).id))
			}
			if h.From != c.ID(first) || !h.Silent {
				t.Errorf("%s: %+v", step.what, h)
			}
		}
		if !slices.Equal(denied, step.denied) {
			t.Errorf("%s: hints for %v, want %v", step.what, denied, step.denied)
		}
	}
}

// A node that was considered dead or unreachable is probed for the tables again if its response
// arrives late.
func TestLateResponseRestoresCandidate(t *testing.T) {
	for _, by := range []string{"-", "amy"} {
		l := &postRecorder{fixture: newFixture(t, 4, 3)}
		for _, name := range []string{"amy", "bob"} {
			l.member.OnNamed(l, &env.HoleCandidate{Record: envtest.Node(name, 1)})
		}
		bob, silent := l.ID("bob"), &env.Verdict{Peer: l.ID("bob"), For: env.Membership, By: l.ID(by)}
		l.links.Open(l.ID("amy"))
		l.member.OnVerdict(l, &env.Verdict{Peer: l.ID("amy"), For: env.Membership, Alive: true, RTT: time.Millisecond})
		l.member.OnVerdict(l, silent)
		l.probed = nil
		l.member.candidates.consider(l, bob)
		if len(l.probed) > 0 {
			t.Fatalf("unresponsive node (reached by %s) was probed on a second-hand report", by)
		}
		l.member.OnMet(l, &env.Verdict{Peer: bob, For: env.Heartbeat, Alive: true})
		if !slices.Equal(l.probed, []idspace.ID{bob}) {
			t.Errorf("after a late response (reached by %s): probed %v, want bob", by, l.probed)
		}
	}
}

// The third node on the ring is alive, but neither the member nor the second node can reach it. The
// second node therefore claims that this part of the ring is empty. The member's covered span must
// still end before the third node, or the member would act as root for that node's keys.
//
// After ten minutes without a response, the member evicts the third node and the span grows.
// This expiry is needed because peers do not list dead nodes, so no probe would detect the death.
func TestUnreachableNodeLimitsSpan(t *testing.T) {
	c, first, second, third, fourth := newGap(t)
	c.member.unreachable.add(c, c.ID(third), c.ID(fourth))
	c.member.OnLeafSet(c, c.ID(first), c.claims(1, 1, "me", second))
	c.member.OnLeafSet(c, c.ID(first), c.claims(2, 1, "me", second))
	c.member.OnLeafSet(c, c.ID(second), c.claims(2, 1, "me", first, fourth))
	if up, _ := c.member.tables.Leaves.Span(); up != 2 {
		t.Errorf("span = %d, want 2: the third node is unreachable but alive", up)
	}
	c.Advance(unreachableTTL+time.Second, func(env.TimerKey) {})
	c.member.OnLeafSet(c, c.ID(second), c.claims(2, 1, "me", first, fourth))
	if up, _ := c.member.tables.Leaves.Span(); up != 3 {
		t.Errorf("%d are covered after %v, want 3", up, unreachableTTL)
	}
}

// A node that the member cannot reach directly is probed through neighbors. If no neighbor reaches
// it, the cause may be packet loss, so the node counts as dead only after a second failed probe.
func TestUnreachableNodeGetsSecondProbe(t *testing.T) {
	c := newExchangeFixture(t)
	for _, name := range []string{"amy", "bob"} {
		c.addNeighbor(name)
	}
	cid := c.ID("cid")
	c.member.unreachable.add(c, cid, c.ID("amy"))
	for try, out := range []bool{true, false} {
		c.Advance(2*time.Minute, func(env.TimerKey) {})
		c.member.candidates.probe(c, cid, wire.Use_USE_NONE)
		c.member.OnVerdict(c, &env.Verdict{Peer: cid})
		if got := slices.Contains(c.member.tables.Away, cid); got != out {
			t.Errorf("after failed probe %d: unreachable = %v, want %v", try+1, got, out)
		}
		if by := c.member.unreachable.freshRelay(c, cid); out != (by == c.ID("amy")) {
			t.Errorf("after failed probe %d: relay = %s", try+1, by.Short())
		}
	}
}
