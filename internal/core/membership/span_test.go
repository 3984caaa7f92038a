package membership

import (
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// ring lists amy, bob, cid, dan and eve in the order of the ring from this node up.
func (c *correspondent) ring() []string {
	names := []string{"amy", "bob", "cid", "dan", "eve"}
	slices.SortFunc(names, func(a, b string) int {
		return idspace.Compare(idspace.Clockwise(c.Self, c.ID(a)), idspace.Clockwise(c.Self, c.ID(b)))
	})
	return names
}

// claims is a leaf set of the named nodes whose sender claims that its span reaches so far.
func (c *correspondent) claims(up, down uint32, names ...string) *wire.LeafSet {
	s := &wire.LeafSet{Up: up, Down: down}
	for _, name := range names {
		s.Refs = wire.AppendRef(s.Refs, wire.RefTo(c.ID(name), 1))
	}
	s.Digest = wire.Digest(s.Refs)
	return s
}

// brief is the same message with the digest only.
func (c *correspondent) brief(up, down uint32, names ...string) *wire.LeafSet {
	s := c.claims(up, down, names...)
	s.Refs = nil
	return s
}

// newGap is a correspondent that has met the first, second and fourth node up the ring, but not
// the third.
func newGap(t *testing.T) (c *correspondent, first, second, third, fourth string) {
	c = newCorrespondent(t)
	ring := c.ring()
	for _, at := range []int{0, 1, 3} {
		c.meet(ring[at])
	}
	return c, ring[0], ring[1], ring[2], ring[3]
}

func TestLeafSetsVouchForTheCoveredSpan(t *testing.T) {
	c, first, second, third, fourth := newGap(t)
	leaves := c.member.tables.Leaves
	for _, step := range []struct {
		what string
		from string
		list *wire.LeafSet
		up   int
	}{
		{"one that is no member claims nothing", first, c.claims(0, 0, "me", second), 0},
		{"the next one knows nobody between", first, c.claims(1, 1, "me", second), 1},
		{"its span reaches one farther", first, c.claims(2, 1, "me", second), 2},
		{"a stranger is named before the last", second, c.claims(3, 1, "me", first, third, fourth), 2},
		{"and is not any more", second, c.claims(2, 1, "me", first, fourth), 3},
		{"a digest alone claims what its list does", second, c.brief(3, 1, "me", first, fourth), 3},
		{"the stranger again", fourth, c.claims(1, 1, "me", first, third), 2},
	} {
		c.member.OnLeafSet(c, c.ID(step.from), step.list)
		if up, _ := leaves.Span(); up != step.up {
			t.Fatalf("%s: %d are covered, want %d", step.what, up, step.up)
		}
	}
	c.member.OnDown(c, &env.Down{Peer: c.ID(first), Why: env.Dead})
	if up, _ := leaves.Span(); up != 1 {
		t.Errorf("when the first has died %d are covered, want 1", up)
	}
	c.member.OnDown(c, &env.Down{Peer: c.ID(second), Why: env.Unlinked})
	if up, _ := leaves.Span(); up != 0 {
		t.Errorf("when the next is let go alive %d are covered", up)
	}
}

// listener writes down what membership posts to the witness and to heartbeat.
type listener struct {
	*village
	probed []idspace.ID
	judged []env.Judged
	hints  []*env.Hints
}

func (l *listener) Post(m env.Local) {
	switch m := m.(type) {
	case *env.Probe:
		l.probed = append(l.probed, m.Peer)
	case *env.Judged:
		l.judged = append(l.judged, *m)
	case *env.Hints:
		l.hints = append(l.hints, m)
	}
	l.village.Post(m)
}

func TestWhoIsNamedByAWitnessGoesThroughTheGate(t *testing.T) {
	l := &listener{village: newVillage(t, 4, 3)}
	for _, name := range []string{"amy", "bob"} {
		l.member.OnNamed(l, &env.Named{Record: envtest.Node(name, 1)})
		l.member.OnNamed(l, &env.Named{Record: envtest.Node(name, 1)})
	}
	if len(l.probed) != 2 || len(l.judged) > 0 {
		t.Fatalf("probed %v, judged %v", l.probed, l.judged)
	}
	l.links.Open(l.ID("amy"))
	l.member.OnVerdict(l, &env.Verdict{Peer: l.ID("amy"), For: env.Membership, Alive: true, RTT: time.Millisecond})
	l.member.OnVerdict(l, &env.Verdict{Peer: l.ID("bob"), For: env.Membership})
	l.member.OnNamed(l, &env.Named{Record: envtest.Node("amy", 1)})
	l.member.OnNamed(l, &env.Named{Record: envtest.Node("bob", 1)})
	want := []env.Judged{{Peer: l.ID("amy"), Alive: true}, {Peer: l.ID("bob")}, {Peer: l.ID("amy"), Alive: true}, {Peer: l.ID("bob")}}
	if !slices.Equal(l.judged, want) || len(l.probed) != 2 {
		t.Errorf("judged %v, want %v; probed %v", l.judged, want, l.probed)
	}
	if !l.member.inTable(l.ID("amy")) || l.member.inTable(l.ID("bob")) {
		t.Error("the living one is not in the tables, or the dead one is")
	}
}

// A neighbor that lies within a member's span and is not named there is probed, though nobody
// says that it is dead.
func TestWhoIsNotNamedWhereItWouldBeIsLookedAfter(t *testing.T) {
	c := newCorrespondent(t)
	ring := c.ring()
	first, second, third := ring[0], ring[1], ring[2]
	for _, name := range ring[:3] {
		c.meet(name)
	}
	l := &listener{village: c.village}
	for _, step := range []struct {
		what   string
		list   *wire.LeafSet
		denied []string
	}{
		{"all are named", c.claims(3, 1, "me", second, third), nil},
		{"one is not", c.claims(2, 1, "me", third), []string{second}},
		{"nor is it where nothing is claimed", c.claims(1, 1, "me", third), nil},
		{"by who is no member", c.claims(0, 0, "me", third), nil},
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
			t.Errorf("%s: %v are looked after, want %v", step.what, denied, step.denied)
		}
	}
}

// A node that was given up, as dead or as out of reach, is a candidate again when it answers.
func TestALateAnswerLiftsWhatWasConcludedFromSilence(t *testing.T) {
	for _, by := range []string{"-", "amy"} {
		l := &listener{village: newVillage(t, 4, 3)}
		for _, name := range []string{"amy", "bob"} {
			l.member.OnNamed(l, &env.Named{Record: envtest.Node(name, 1)})
		}
		bob, silent := l.ID("bob"), &env.Verdict{Peer: l.ID("bob"), For: env.Membership, By: l.ID(by)}
		l.links.Open(l.ID("amy"))
		l.member.OnVerdict(l, &env.Verdict{Peer: l.ID("amy"), For: env.Membership, Alive: true, RTT: time.Millisecond})
		l.member.OnVerdict(l, silent)
		l.probed = nil
		l.member.consider(l, bob)
		if len(l.probed) > 0 {
			t.Fatalf("silent, reached by %s: probed on hearsay", by)
		}
		l.member.OnMet(l, &env.Verdict{Peer: bob, For: env.Heartbeat, Alive: true})
		if !slices.Equal(l.probed, []idspace.ID{bob}) {
			t.Errorf("silent, reached by %s, and answers: probed %v", by, l.probed)
		}
	}
}

// TestWhoIsOutOfReachStaysOnTheRing: a neighbor that cannot reach the node either claims that
// nothing stands there. If this node believed that, it would take itself for the root of the
// other's keys. When nobody has confirmed for ten minutes that the node lives, it is forgotten.
// Dead nodes are not named, so it is not probed again.
func TestWhoIsOutOfReachStaysOnTheRing(t *testing.T) {
	c, first, second, third, fourth := newGap(t)
	c.member.markUnreachable(c, c.ID(third), c.ID(fourth))
	c.member.OnLeafSet(c, c.ID(first), c.claims(1, 1, "me", second))
	c.member.OnLeafSet(c, c.ID(first), c.claims(2, 1, "me", second))
	c.member.OnLeafSet(c, c.ID(second), c.claims(2, 1, "me", first, fourth))
	if up, _ := c.member.tables.Leaves.Span(); up != 2 {
		t.Errorf("%d are covered, want 2: the next one is out of reach, and lives", up)
	}
	c.Advance(unreachableFor+time.Second, func(env.TimerKey) {})
	c.member.OnLeafSet(c, c.ID(second), c.claims(2, 1, "me", first, fourth))
	if up, _ := c.member.tables.Leaves.Span(); up != 3 {
		t.Errorf("%d are covered after %v, want 3", up, unreachableFor)
	}
}

// TestOutOfReachIsNotDeadAtOnce: no witness says that the node lives, which a lost packet may
// cause. It counts as dead only the second time.
func TestOutOfReachIsNotDeadAtOnce(t *testing.T) {
	c := newCorrespondent(t)
	for _, name := range []string{"amy", "bob"} {
		c.meet(name)
	}
	cid := c.ID("cid")
	c.member.markUnreachable(c, cid, c.ID("amy"))
	for try, out := range []bool{true, false} {
		c.Advance(2*time.Minute, func(env.TimerKey) {})
		c.member.probe(c, cid, wire.Use_USE_NONE)
		c.member.OnVerdict(c, &env.Verdict{Peer: cid})
		if got := slices.Contains(c.member.tables.Away, cid); got != out {
			t.Errorf("after silence %d: out of reach %v, want %v", try+1, got, out)
		}
		if by := c.member.freshRelay(c, cid); out != (by == c.ID("amy")) {
			t.Errorf("after silence %d it is reached by %s", try+1, by.Short())
		}
	}
}
