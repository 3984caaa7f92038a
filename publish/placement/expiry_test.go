package placement_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// noNearRouter is a Router that has no near nodes.
type noNearRouter struct{}

func (noNearRouter) Near(idspace.ID) []idspace.ID    { return nil }
func (noNearRouter) Surroundings() (none idspace.ID) { return none }

// transitNode is a Placer in the middle of a path. It receives the test object's pointer from
// upstream neighbors and forwards it to its only routing table entry, "next".
type transitNode struct {
	env    *envtest.Env
	store  *pointers.Store
	placer *placement.Placer
	server idspace.ID
	guid   idspace.ID

	chain      *lease.Chain
	version    uint64    // version of the node record that contains chain's anchor
	leaseStart mono.Time // when token 0 of chain was issued
	slowRate   bool      // whether the server announces the slow token rate
}

func newTransitNode(t *testing.T) *transitNode {
	e := envtest.New("me")
	p := &transitNode{env: e, store: pointers.New(e.Self, pointers.Limits{}), server: e.ID("server"), guid: e.ID("object")}
	p.newLease()
	tables := &surrogate.Tables{
		Space: idspace.Hex, Self: e.Self, Map: neighbormap.New(idspace.Hex, e.Self, 3), Leaves: leafset.New(e.Self, 8),
	}
	tables.Map.Insert(neighbormap.Neighbor{ID: e.ID("next"), RTT: time.Millisecond})
	tables.Leaves.Insert(e.ID("next"))
	cfg := placement.Config{Space: idspace.Hex, Self: e.Self, Network: envtest.Network, Record: envtest.Node("me", 1)}
	p.placer = placement.New(cfg, placement.Deps{Router: noNearRouter{}, Tables: tables, Links: links.New(links.Config{}), Store: p.store})
	for i := 0; tables.Course(idspace.Hex.Salted(p.guid, 0, 1)).To != e.ID("next"); i++ {
		p.guid = e.ID(fmt.Sprint("object", i))
	}
	return p
}

// newLease starts a new lease for the simulated server.
func (p *transitNode) newLease() {
	p.version, p.leaseStart = p.version+1, p.env.Now()
	p.chain = lease.New([4]uint64{p.version})
}

// pulse returns the simulated server's current lease token.
func (p *transitNode) pulse() *wire.Pulse {
	i := uint32(p.env.Now().Sub(p.leaseStart) / lease.Period)
	token := p.chain.Token(i)
	return &wire.Pulse{Index: i, Token: token[:], Seldom: p.slowRate}
}

// receiveRecord delivers a deposit from a neighbor, with the server's node record and the given
// pointers.
func (p *transitNode) receiveRecord(from string, copy wire.Copy, laid ...*wire.Laid) {
	anchor := p.chain.Anchor()
	node := envtest.Seal(wire.NodeKind, "server", &wire.NodeRecord{
		Network: envtest.Network, Peer: []byte("server"), Generation: 1, Version: p.version, Lease: anchor[:],
	})
	p.placer.OnDeposit(p.env, p.env.ID(from), &wire.Deposit{Server: node, Copy: copy, Pulse: p.pulse(), Laid: laid})
}

// receivePointer delivers a deposit of the test object's pointer from a neighbor.
func (p *transitNode) receivePointer(from string, copy wire.Copy) {
	pointer := envtest.Pointer("server", &wire.BatchRecord{Guid: p.guid[:], App: "files", Server: p.server[:], Generation: 1, TtlS: 7200})
	p.receiveRecord(from, copy, &wire.Laid{Pointer: pointer, Roots: 1, LeftS: 7200})
}

// receiveDigest delivers a matching digest and the current lease token from a neighbor.
func (p *transitNode) receiveDigest(from string, copy wire.Copy) {
	pulse, b := p.pulse(), p.serverEntry().Branch(p.env.ID(from), copy, false)
	count, sum := b.Digest()
	p.placer.OnRefresh(p.env, p.env.ID(from), &wire.Refresh{Branches: wire.AppendBranch(nil, wire.Branch{
		Server: wire.ServerRefTo(p.server), Copy: copy, Index: pulse.Index, Token: [20]byte(pulse.Token), Seldom: p.slowRate, Count: count, Sum: sum,
	})})
}

func (p *transitNode) serverEntry() *pointers.Server {
	return p.store.Server(wire.ServerRefTo(p.server))
}

func (p *transitNode) advance(t *testing.T, d time.Duration) string {
	t.Helper()
	p.env.Advance(d, func(key env.TimerKey) { p.placer.OnTimer(p.env, key) })
	if err := p.store.Check(); err != nil {
		t.Fatal(err)
	}
	return p.env.Drain()
}

// When a server stops sending lease tokens, its pointers expire. The node must also forget that it
// forwarded them, and tell the next hop to drop them even if no other digest is due.
func TestExpiryRemovesUnresponsiveServer(t *testing.T) {
	p := newTransitNode(t)
	p.receivePointer("upstream", wire.Copy_COPY_PATH)
	if onward := slices.Collect(p.store.Sorted()[0].NextHops(0, 1)); len(onward) != 1 || onward[0].CurrentBranch().Peer != p.env.ID("next") {
		t.Fatalf("pointer was not forwarded: %v", p.store.Sorted())
	}
	p.advance(t, lease.TTL-time.Second)
	if p.store.Len() != 1 {
		t.Fatal("pointer expired too early")
	}
	out := p.advance(t, time.Minute)
	if p.store.Len() != 0 || p.serverEntry() != nil {
		t.Errorf("%d pointers, server known: %v", p.store.Len(), p.serverEntry() != nil)
	}
	if !strings.Contains(out, fmt.Sprintf("send next: refresh %s/path=0", p.server.Short())) {
		t.Errorf("next hop was not notified:\n%s", out)
	}
}

// A lease token can announce that the server will issue tokens at the slow rate. Such a token must
// keep a pointer alive for a longer TTL, and the announcement must reach the next hop.
func TestSlowTokenRateExtendsTTL(t *testing.T) {
	p := newTransitNode(t)
	p.slowRate = true
	p.receivePointer("upstream", wire.Copy_COPY_PATH)
	const long = lease.SlowRatePeriods * lease.TTL
	p.advance(t, lease.SlowRatePeriods*lease.Period)
	p.receiveDigest("upstream", wire.Copy_COPY_PATH)
	if out := p.advance(t, 2*lease.Period); !strings.Contains(out, "seldom") {
		t.Errorf("next hop was not notified:\n%s", out)
	}
	p.advance(t, long-2*lease.Period-time.Second)
	if p.store.Len() != 1 {
		t.Fatal("pointer expired too early")
	}
	p.advance(t, time.Minute)
	if p.store.Len() != 0 {
		t.Error("pointer did not expire")
	}
}

// If a neighbor lies about how often a server issues lease tokens, only the deadline of the
// pointers from that neighbor is affected.
func TestFalseTokenRateAffectsOnlySendersBranch(t *testing.T) {
	for _, truth := range []bool{true, false} {
		p := newTransitNode(t)
		for _, from := range []string{"upstream", "malicious"} {
			p.slowRate = truth
			p.receivePointer(from, wire.Copy_COPY_PATH)
		}
		p.advance(t, lease.Period)
		p.slowRate = !truth
		p.receiveDigest("malicious", wire.Copy_COPY_PATH)
		p.slowRate = truth
		p.receiveDigest("upstream", wire.Copy_COPY_PATH)
		if out := p.advance(t, lease.Period); truth && !strings.Contains(out, "seldom") {
			t.Errorf("the false token rate was forwarded:\n%s", out)
		}
		honest := p.serverEntry().Branch(p.env.ID("upstream"), wire.Copy_COPY_PATH, false)
		if left := honest.Deadline().Sub(p.env.Now()); left != lease.PointerTTL(truth)-lease.Period {
			t.Errorf("slow rate %v: the honest neighbor's branch expires in %v", truth, left)
		}
	}
}

// Token indexes restart at 0 when a server starts a new lease. Despite its lower index, the first
// token must count as new and be forwarded to the next hop.
func TestNewLeaseTokenIsForwarded(t *testing.T) {
	p := newTransitNode(t)
	p.receivePointer("upstream", wire.Copy_COPY_PATH)
	for range 3 {
		p.advance(t, lease.Period)
		p.receiveDigest("upstream", wire.Copy_COPY_PATH)
	}
	p.advance(t, lease.Period-time.Second)
	p.newLease()
	p.receiveRecord("upstream", wire.Copy_COPY_PATH)
	p.receiveDigest("upstream", wire.Copy_COPY_PATH)
	if out := p.advance(t, lease.Period/2); !strings.Contains(out, "send next: refresh") {
		t.Errorf("next hop was not notified within half a period:\n%s", out)
	}
	if index, _, _ := p.serverEntry().Lease.Newest(); index != 0 || !p.serverEntry().Lease.HasAnchor(p.chain.Anchor()) {
		t.Errorf("newest token is %d, want token 0 of the new lease", index)
	}
}

// A node receives a pointer twice: from the previous hop on the path, and as a root's successor.
// When the copy from the previous hop expires, the node keeps the pointer but stops forwarding it.
func TestSuccessorCopyIsNotForwarded(t *testing.T) {
	p := newTransitNode(t)
	p.receivePointer("upstream", wire.Copy_COPY_PATH)
	p.receivePointer("root", wire.Copy_COPY_HEIR)
	for range 5 {
		p.advance(t, lease.Period)
		p.receiveDigest("root", wire.Copy_COPY_HEIR)
	}
	out := p.advance(t, time.Second)
	if p.store.Len() != 1 || p.store.Sorted()[0].OnPath(0, 1) {
		t.Fatalf("%v", p.store.Sorted())
	}
	if onward := slices.Collect(p.store.Sorted()[0].NextHops(0, 1)); len(onward) != 0 {
		t.Errorf("pointer is still forwarded: %v\n%s", onward, out)
	}
	if left := p.serverEntry().Branch(p.env.ID("next"), wire.Copy_COPY_PATH, true); left != nil {
		t.Errorf("the branch to the next hop remains, with %d pointers", left.Len())
	}
}

// A server's clock stops while its computer is suspended. After it wakes, its lease tokens look old
// to nodes that remember the lease. A node that has since forgotten the server must accept the
// tokens as fresh. Otherwise the server could not publish again until its next lease.
func TestSuspendedServerCanRepublish(t *testing.T) {
	const asleep = 10 * time.Minute
	p := newTransitNode(t)
	p.receivePointer("upstream", wire.Copy_COPY_PATH)
	p.advance(t, asleep)
	p.leaseStart = p.leaseStart.Add(asleep)
	p.receivePointer("upstream", wire.Copy_COPY_PATH)
	if p.store.Len() != 1 {
		t.Fatalf("%d pointers", p.store.Len())
	}
	if until := p.store.Sorted()[0].Deadline(); until != p.env.Now().Add(lease.TTL) {
		t.Errorf("pointer expires in %v, want lease.TTL", until.Sub(p.env.Now()))
	}
}

// A node receives a digest for a server whose pointers it has lost or let expire. It must report a
// mismatch, so that the pointers are resent. Requesting only the server's node record would not
// help, because the store does not keep a node record without pointers.
func TestDigestOfUnknownServerRequestsPointers(t *testing.T) {
	p := newTransitNode(t)
	pulse, name := p.pulse(), wire.BranchName{Server: wire.ServerRefTo(p.server), Copy: wire.Copy_COPY_PATH}
	p.placer.OnRefresh(p.env, p.env.ID("upstream"), &wire.Refresh{Branches: wire.AppendBranch(nil, wire.Branch{
		Server: name.Server, Copy: name.Copy, Index: pulse.Index, Token: [20]byte(pulse.Token), Count: 1, Sum: wire.Sum{Hi: 7, Lo: 7},
	})})
	p.placer.OnListing(p.env, p.env.ID("upstream"), &wire.Listing{
		Server: p.server[:], High: ^uint64(0), Prints: wire.AppendPrint(nil, 7), Pulse: pulse,
	})
	short := p.server.Short()
	want := fmt.Sprintf("send upstream: refresh-reply differ: %s/path\nsend upstream: wanted %s/path prints=1\n", short, short)
	if got := p.env.Drain(); got != want {
		t.Errorf("got\n%s, want\n%s", got, want)
	}
}
