package membership

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// exchangeFixture is a member that records the LeafSet and Row messages that it sends.
type exchangeFixture struct {
	*fixture
	leaves []*wire.LeafSet
	rows   []*wire.Row
}

func (c *exchangeFixture) Send(_ idspace.ID, m wire.Message) {
	switch m := m.(type) {
	case *wire.LeafSet:
		c.leaves = append(c.leaves, m)
	case *wire.Row:
		c.rows = append(c.rows, m)
	}
}

// newExchangeFixture returns a member that has the named nodes in its tables.
func newExchangeFixture(t *testing.T, names ...string) *exchangeFixture {
	c := &exchangeFixture{fixture: newFixture(t, 4, 3)}
	for _, name := range names {
		c.addNeighbor(name)
	}
	return c
}

func (c *exchangeFixture) addNeighbor(name string) {
	id := c.ID(name)
	c.member.OnHello(c, id, &wire.Hello{Record: RecordOf(name)})
	c.links.Open(id).Mine = wire.Use_USE_SPARE
	c.links.Sample(id, 10*time.Millisecond)
	c.member.candidates.probing[id] = wire.Use_USE_SPARE
	c.member.OnVerdict(c, &env.Verdict{Peer: id, For: env.Membership, Alive: true, RTT: 10 * time.Millisecond})
	c.leaves, c.rows = nil, nil
}

// exchange delivers a LeafSet request from peer to the member under test, and returns the member's
// reply. The request lists the named nodes, and its Have field is set to have.
func (c *exchangeFixture) exchange(peer string, have uint32, names ...string) *wire.LeafSet {
	var refs []byte
	for _, name := range names {
		refs = wire.AppendRef(refs, wire.RefTo(c.ID(name), 1))
	}
	c.leaves = nil
	c.member.OnLeafSet(c, c.ID(peer), &wire.LeafSet{Refs: refs, WantReply: true, Digest: wire.Digest(refs), Have: have})
	return c.leaves[0]
}

func TestDigestReplacesUnchangedList(t *testing.T) {
	c := newExchangeFixture(t, "amy", "bob")
	first := c.exchange("amy", 0, "bob")
	if !first.Whole() || wire.CountRefs(first.Refs) != 2 {
		t.Errorf("first reply = %s, want the full list", wire.Describe(first))
	}
	second := c.exchange("amy", first.Digest, "bob")
	if second.Whole() || len(second.Refs) > 0 || second.Digest != first.Digest {
		t.Errorf("second reply = %s, want only the digest", wire.Describe(second))
	}
	if second.Have != wire.Digest(wire.AppendRef(nil, wire.RefTo(c.ID("bob"), 1))) {
		t.Error("Have does not acknowledge the peer's list")
	}
	c.addNeighbor("cid")
	if third := c.exchange("amy", first.Digest, "bob"); !third.Whole() || wire.CountRefs(third.Refs) != 3 {
		t.Errorf("reply after a change = %s, want the full list", wire.Describe(third))
	}
}

func TestDigestLostListIsResent(t *testing.T) {
	c := newExchangeFixture(t, "amy", "bob")
	c.exchange("amy", 0, "bob")
	if again := c.exchange("amy", 0, "bob"); !again.Whole() {
		t.Errorf("reply to Have = 0 is %s, want the full list", wire.Describe(again))
	}
}

// A node that sent only the digest of its leaf set may learn from the reply that the peer does not
// have the list. The node must then send the full list, exactly once.
func TestDigestMismatchSendsFullList(t *testing.T) {
	c := newExchangeFixture(t, "amy")
	amy := c.ID("amy")
	own := c.exchange("amy", 0).Digest
	c.exchange("amy", own)
	c.leaves = nil
	c.member.exchanger.exchangeLeaves(c)
	if len(c.leaves) != 1 || c.leaves[0].Whole() || !c.leaves[0].WantReply {
		t.Fatalf("sent %v, want one digest-only request", c.leaves)
	}
	c.member.OnLeafSet(c, amy, &wire.LeafSet{Digest: wire.Digest(nil), Have: 0})
	if len(c.leaves) != 2 || !c.leaves[1].Whole() || c.leaves[1].WantReply {
		t.Fatalf("then sent %v, want the full list without WantReply", c.leaves[1:])
	}
	c.member.OnLeafSet(c, amy, &wire.LeafSet{Digest: wire.Digest(nil), Have: 0})
	if len(c.leaves) != 2 {
		t.Error("replied to an unsolicited reply, which would loop forever")
	}
}

// After losing a neighbor, a node needs a replacement. It sends Have = 0 to make the peer resend
// its leaf set, even if that leaf set is unchanged.
func TestDigestResetAfterNeighborLoss(t *testing.T) {
	c := newExchangeFixture(t, "amy", "bob", "cid")
	own := c.exchange("amy", 0, "bob").Digest
	if a := c.exchange("amy", own, "bob"); a.Have == 0 {
		t.Error("Have = 0 although the list was processed")
	}
	bob := c.ID("bob")
	c.links.Close(bob)
	c.member.OnDown(c, &env.Down{Peer: bob, Why: env.Dead})
	c.leaves = nil
	c.member.OnLeafSet(c, c.ID("amy"), &wire.LeafSet{WantReply: true, Digest: wire.Digest(wire.AppendRef(nil, wire.RefTo(bob, 1)))})
	if a := c.leaves[0]; a.Have != 0 {
		t.Error("Have acknowledges a list received before the loss of a neighbor")
	}
}

// If a peer's list contains unknown nodes, the receiver requests their records. Until the records
// arrive, the receiver must not acknowledge the list in Have, because the request or its reply may
// be lost.
func TestDigestWaitsForRecords(t *testing.T) {
	c := newExchangeFixture(t, "amy")
	if a := c.exchange("amy", 0, "stranger"); a.Have != 0 {
		t.Error("Have acknowledges a list whose records are outstanding")
	}
}

func TestDigestOfRows(t *testing.T) {
	c := newExchangeFixture(t, "amy", "bob", "cid", "dan")
	amy := c.ID("amy")
	level := uint32(idspace.Hex.CommonPrefix(c.Self, amy))
	ask := func(have uint32) *wire.Row {
		c.rows = nil
		c.member.OnRow(c, amy, &wire.Row{Level: level, WantReply: true, Digest: wire.Digest(nil), Have: have})
		return c.rows[0]
	}
	first := ask(0)
	if second := ask(first.Digest); !first.Whole() || second.Whole() || second.Have != wire.Digest(nil) {
		t.Errorf("replies = %s, %s; want the full row, then only the digest", wire.Describe(first), wire.Describe(second))
	}
	c.rows = nil
	c.member.OnRow(c, amy, &wire.Row{Level: level + 1, WantReply: true})
	if r := c.rows[0]; r.Digest != 0 {
		t.Error("a row of another level than the peer's has a digest")
	}
}

func TestDigestStateOnlyForLinkedPeers(t *testing.T) {
	c := newExchangeFixture(t, "amy")
	if a := c.exchange("zoe", 7); a.Have != 0 || len(c.member.exchanger.digests) > 1 {
		t.Errorf("digest state for %d peers, want none for the unlinked peer", len(c.member.exchanger.digests))
	}
	c.links.Close(c.ID("amy"))
	c.member.exchanger.forgetDigests()
	if len(c.member.exchanger.digests) > 0 {
		t.Error("digest state kept after the link closed")
	}
}

// The interval between table exchanges grows from 4 s up to 12 s while the table stays unchanged or
// exchanges go unanswered.
func TestExchangeIntervalStretch(t *testing.T) {
	const period = 4 * time.Second
	for _, tc := range []struct {
		quiet  time.Duration
		missed int
		want   time.Duration
	}{
		{0, 0, period}, {stableAfter / 2, 0, period * 3 / 2}, {stableAfter, 0, 2 * period}, {time.Hour - 1, 0, 3 * period},
		{0, 1, 2 * period}, {0, 2, 3 * period}, {0, 3, 3 * period}, {stableAfter, 1, 2 * period},
	} {
		u := exchangeState{unanswered: tc.missed}
		if got := u.stretch(tc.quiet, period); got != tc.want {
			t.Errorf("after %v without changes and %d unanswered: %v, want %v", tc.quiet, tc.missed, got, tc.want)
		}
	}
}

func TestExchangeUnansweredCount(t *testing.T) {
	c := newExchangeFixture(t, "amy")
	for range 3 {
		c.member.exchanger.exchangeLeaves(c)
	}
	if n := c.member.exchanger.exchanges[leafList].unanswered; n != 2 {
		t.Errorf("unanswered = %d, want 2", n)
	}
	c.member.OnLeafSet(c, c.ID("amy"), &wire.LeafSet{})
	c.member.exchanger.exchangeLeaves(c)
	if n := c.member.exchanger.exchanges[leafList].unanswered; n != 0 {
		t.Errorf("unanswered = %d after a reply, want 0", n)
	}
}
