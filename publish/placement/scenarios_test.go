package placement_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// newThreeNodeNet returns a fully connected network of three nodes with an RTT of 30 ms.
func newThreeNodeNet(t *testing.T) *net {
	n := newNet(t, idspace.Hex, 1)
	for i := range 3 {
		n.join(fmt.Sprintf("n%d", i), 30*time.Millisecond)
	}
	n.run(time.Second)
	return n
}

// kill stops a node and makes all others detect its death immediately.
func (n *net) kill(h *host) {
	h.dead, h.died = true, n.now
	for _, o := range n.living() {
		n.declareDead(o, h)
	}
}

func (n *net) requireConverged(t *testing.T) {
	t.Helper()
	if differences := n.compare(); len(differences) > 0 {
		t.Fatalf("%d differences:\n%s", len(differences), strings.Join(differences, "\n"))
	}
}

// TestPlacementRecoversFromRootDeath kills one of three nodes, so that the server is a successor of
// the dead root. No stale copy may remain.
func TestPlacementRecoversFromRootDeath(t *testing.T) {
	n := newThreeNodeNet(t)
	for i := range 8 {
		n.hosts[0].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(time.Minute)
	n.requireConverged(t)
	if !strings.Contains(strings.Join(n.lines(), "\n"), "heir") {
		t.Fatal("no successor holds a copy")
	}
	n.kill(n.hosts[1])
	n.run(lease.TTL + lease.Period)
	n.requireConverged(t)
}

// publishAndWithdraw publishes and then withdraws an object. It picks a root that has copied the
// pointer to its successors, and waits until the withdrawal reaches that root. It returns the root
// and the tombstone stored there.
func publishAndWithdraw(t *testing.T, n *net, object string) (root *host, p *pointers.Pointer) {
	t.Helper()
	n.hosts[0].publish(object, false)
	n.run(10 * time.Second)
	for _, h := range n.hosts[1:] {
		p = h.store.Find(pointers.Key{GUID: n.names.ID(object), App: "app"}, n.hosts[0].id)
		if p != nil && slices.ContainsFunc(p.PlacementList(), func(l pointers.Placement) bool {
			return l.CurrentBranch().Out && l.CurrentBranch().Copy == wire.Copy_COPY_HEIR
		}) {
			root = h
			break
		}
	}
	if root == nil {
		t.Fatal("no successor holds a copy")
	}
	n.hosts[0].publish(object, true)
	for range 100 {
		n.run(time.Millisecond)
		if p.State == pointers.Withdrawn {
			return root, p
		}
	}
	t.Fatal("the withdrawal did not reach the root")
	return nil, nil
}

// TestSettledWaitsForCopies checks that a withdrawal completes (Placer.Settled) only after all
// holders of off-path copies have confirmed it, and that env.Settled is posted once.
func TestSettledWaitsForCopies(t *testing.T) {
	n := newThreeNodeNet(t)
	root, p := publishAndWithdraw(t, n, "o")
	for range 2 {
		if root.placer.Settled(root, p) {
			t.Error("settled before the successors could have received the withdrawal")
		}
	}
	n.run(25 * time.Millisecond)
	if len(root.settled) > 0 {
		t.Error("settled before the successors could have replied")
	}
	n.run(25 * time.Millisecond)
	if !slices.Equal(root.settled, []idspace.ID{p.GUID()}) || !root.placer.Settled(root, p) {
		t.Errorf("settled after one round trip: %v, want the object once", root.settled)
	}
	for _, h := range n.hosts {
		if live := h.store.Live(p.Key(), n.now, 1); len(live) > 0 {
			t.Errorf("%s would still return %v", h.name, live[0])
		}
	}
}

// TestSettledTimesOut checks that a withdrawal completes (Placer.Settled) even if the holders of
// off-path copies never respond.
func TestSettledTimesOut(t *testing.T) {
	n := newThreeNodeNet(t)
	root, p := publishAndWithdraw(t, n, "o")
	n.loss = 1
	if root.placer.Settled(root, p) {
		t.Error("settled before the successors could have received the withdrawal")
	}
	n.run(500 * time.Millisecond)
	if !slices.Equal(root.settled, []idspace.ID{p.GUID()}) {
		t.Errorf("settled after 500 ms: %v, want the object once", root.settled)
	}
}

// TestSettledTimeoutScalesOnSlowNode checks that a slow node waits longer for the holders of
// off-path copies.
func TestSettledTimeoutScalesOnSlowNode(t *testing.T) {
	n := newThreeNodeNet(t)
	root, p := publishAndWithdraw(t, n, "o")
	n.loss = 1
	root.links.SetStretch(7)
	root.placer.Settled(root, p)
	n.run(500 * time.Millisecond)
	if len(root.settled) > 0 {
		t.Error("settled within the unscaled timeout")
	}
	n.run(2 * time.Second)
	if !slices.Equal(root.settled, []idspace.ID{p.GUID()}) {
		t.Errorf("settled after 2.5 s: %v, want the object once", root.settled)
	}
}

// TestRestartedServerIgnoresOldPointers restarts a server while other nodes still hold pointers of
// its previous generation. The server must not store them, and the other nodes must let them
// expire.
func TestRestartedServerIgnoresOldPointers(t *testing.T) {
	n := newThreeNodeNet(t)
	server := n.hosts[0]
	for i := range 8 {
		server.publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(time.Minute)
	n.kill(server)
	n.run(5 * time.Second)
	restarted := n.add(server.name, 2)
	for _, o := range n.hosts[1:3] {
		n.rtts[pair(restarted, o)] = 30 * time.Millisecond
		n.connect(restarted, o)
		n.connect(o, restarted)
	}
	restarted.publish("o9", false)
	n.run(30 * time.Second)
	for p := range restarted.store.All() {
		if p.GUID() != n.names.ID("o9") {
			t.Fatalf("the restarted server stored %v", p)
		}
	}
	n.run(3 * lease.TTL)
	n.requireConverged(t)
}

// TestExpiryPropagatesDownstream cuts the link from a server to one of its first hops. When the
// pointers expire at that hop, the nodes further along the path must drop them promptly, not after
// another full TTL.
func TestExpiryPropagatesDownstream(t *testing.T) {
	n := newThreeNodeNet(t)
	for i := range 40 {
		n.hosts[0].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(time.Second)
	onward := func() bool { return strings.Contains(strings.Join(n.lines(), "\n"), "from n1") }
	if !onward() {
		t.Fatal("n1 forwarded no pointers")
	}
	n.cut[pair(n.hosts[0], n.hosts[1])] = true
	n.run(lease.TTL + 14*time.Second)
	if onward() {
		t.Fatalf("downstream nodes still hold pointers that expired at n1:\n%s", strings.Join(n.lines(), "\n"))
	}
}

// TestHiddenPointersMoveWhenServerReturns adds a node while the others wrongly believe that a
// server is dead, and so hide its pointers. Once the server proves to be alive, its pointers must
// move to the right nodes.
func TestHiddenPointersMoveWhenServerReturns(t *testing.T) {
	n := newThreeNodeNet(t)
	for i := range 8 {
		n.hosts[0].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(time.Second)
	for _, o := range n.hosts[1:] {
		n.declareDead(o, n.hosts[0])
		n.connect(o, n.hosts[0])
	}
	n.join("n3", 30*time.Millisecond)
	n.run(4 * lease.Period)
	n.requireConverged(t)
}

// TestPointersFollowRTTChanges changes the RTTs between nodes that publish nothing. The pointers
// that they forward must move to the new paths.
func TestPointersFollowRTTChanges(t *testing.T) {
	space, err := idspace.NewSpace(160, 1)
	if err != nil {
		t.Fatal(err)
	}
	n := newNet(t, space, 1)
	for i := range 12 {
		n.join(fmt.Sprintf("n%d", i), 30*time.Millisecond)
	}
	for i := range 30 {
		n.hosts[0].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(lease.Period)
	n.requireConverged(t)
	for i, h := range n.hosts[1:] {
		for j, o := range n.hosts[1:] {
			if i < j {
				n.setRTT(h, o, time.Duration(20+37*(i*j)%50)*time.Millisecond)
			}
		}
	}
	if len(n.compare()) == 0 {
		t.Fatal("no path has moved")
	}
	n.run(3 * lease.Period)
	n.requireConverged(t)
}

// TestDigestRepairsLostDeposit drops a deposit and its confirmation requests, so that the receiver
// has never heard of the server. The next periodic digest must cause the pointers to be resent.
func TestDigestRepairsLostDeposit(t *testing.T) {
	n := newThreeNodeNet(t)
	n.loss = 1
	for i := range 8 {
		n.hosts[0].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(lease.Period / 2)
	n.loss = 0
	n.run(2 * lease.Period)
	n.requireConverged(t)
}

// maxSyncMessages bounds the resynchronization messages of each kind per link and lease period.
const maxSyncMessages = 12

// TestFullHoldersBoundResyncTraffic gives the holders capacity for only some of the pointers. The
// permanent digest mismatches must not cause unbounded traffic.
func TestFullHoldersBoundResyncTraffic(t *testing.T) {
	n := newNet(t, idspace.Hex, 1)
	n.limits = pointers.Limits{PerNode: 5}
	for i := range 4 {
		n.join(fmt.Sprintf("n%d", i), 30*time.Millisecond)
	}
	for i := range 40 {
		n.hosts[i%4].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(2 * lease.Period)
	clear(n.sent)
	n.run(10 * lease.Period)
	for _, kind := range []wire.Kind{wire.KindListing, wire.KindWanted, wire.KindDeposit, wire.KindRefreshReply} {
		if got := n.sent[kind.String()]; got > 10*12*maxSyncMessages {
			t.Errorf("%d %v messages in ten periods", got, kind)
		}
	}
}

// TestListingsAreRateLimited makes a neighbor report digest mismatches over and over. The number of
// messages sent in response must stay bounded.
func TestListingsAreRateLimited(t *testing.T) {
	n := newThreeNodeNet(t)
	for i := range 20 {
		n.hosts[0].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(3 * time.Second)
	clear(n.sent)
	var names []byte
	for range wire.MaxBranches {
		names = wire.AppendBranchName(names, wire.BranchName{Server: wire.ServerRefTo(n.hosts[0].id), Copy: wire.Copy_COPY_PATH})
	}
	unknown := wire.AppendBranchName(nil, wire.BranchName{Server: wire.ServerRef{1}})
	for range wire.MaxBranches - 1 {
		unknown = append(unknown, unknown[:9]...)
	}
	for range 20 {
		n.hosts[0].placer.OnRefreshReply(n.hosts[0], n.hosts[1].id, &wire.RefreshReply{Differ: names, Stale: names})
		n.run(100 * time.Millisecond)
		n.hosts[0].placer.OnRefreshReply(n.hosts[0], n.hosts[1].id, &wire.RefreshReply{Differ: unknown})
	}
	if got := n.sent[wire.KindListing.String()] + n.sent[wire.KindDeposit.String()]; got == 0 || got > 8 {
		t.Errorf("%d listings and records", got)
	}
	if got := n.sent[wire.KindRefresh.String()]; got > 20+8 {
		t.Errorf("%d refreshes for 20 replies", got)
	}
}

// TestConflictingNodeRecordsDoNotLoop gives two holders different node records of one server, with
// the same generation but different leases. The holders must not keep correcting each other
// forever.
func TestConflictingNodeRecordsDoNotLoop(t *testing.T) {
	n := newThreeNodeNet(t)
	other := lease.New([4]uint64{9}).Anchor()
	for i, anchor := range []lease.Token{chainOf("s", 1).Anchor(), other} {
		guid, server, token := idspace.Hash([]byte("x")), n.names.ID("s"), lease.Token(anchor)
		n.hosts[i].placer.OnDeposit(n.hosts[i], n.hosts[2].id, &wire.Deposit{
			Server: envtest.Seal(wire.NodeKind, "s", &wire.NodeRecord{Network: envtest.Network, Peer: []byte("s"), Generation: 1, Lease: anchor[:]}),
			Pulse:  &wire.Pulse{Token: token[:]},
			Laid: []*wire.Laid{{Pointer: envtest.Pointer("s", &wire.BatchRecord{
				Guid: guid[:], App: "app", Server: server[:], Generation: 1, Counter: 1, TtlS: recordS,
			}), Roots: roots, LeftS: recordS}},
		})
	}
	n.run(10 * time.Second)
	if got := n.sent[wire.KindDeposit.String()]; got == 0 || got > 20 {
		t.Fatalf("%d deposits", got)
	}
}

// TestWantedIsServedOncePerListing makes a neighbor request all pointers twenty times, in Wanted
// messages. Only a request that answers a Listing message may be served.
func TestWantedIsServedOncePerListing(t *testing.T) {
	n := newThreeNodeNet(t)
	for i := range 15 {
		n.hosts[0].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(3 * time.Second)
	server, peer := n.hosts[0], n.hosts[1]
	b := server.store.Server(wire.ServerRefTo(server.id)).Branch(peer.id, wire.Copy_COPY_PATH, true)
	all := &wire.Wanted{Server: server.id[:]}
	for l := range b.All() {
		all.Prints = wire.AppendPrint(all.Prints, l.Fingerprint())
	}
	clear(n.sent)
	for i := range 20 {
		if i == 10 {
			server.placer.OnRefreshReply(server, peer.id, &wire.RefreshReply{
				Differ: wire.AppendBranchName(nil, wire.BranchName{Server: wire.ServerRefTo(server.id)}),
			})
		}
		server.step(func() { server.placer.OnWanted(server, peer.id, all) })
		n.run(100 * time.Millisecond)
	}
	if got := n.sent[wire.KindDeposit.String()]; got != 1 {
		t.Fatalf("%d deposits", got)
	}
}

// TestDepositLimitsSaltsPerPointer deposits one pointer under every combination of salt and root
// count. The store must accept only wire.MaxRoots of the combinations.
func TestDepositLimitsSaltsPerPointer(t *testing.T) {
	s := newHarness(t, pointers.Limits{}, placement.Config{})
	m := validDeposit(s, "s", "x", 1)
	one := m.Laid[0].Pointer
	m.Laid = nil
	for all := range uint32(wire.MaxRoots) {
		for salt := range all + 1 {
			m.Laid = append(m.Laid, &wire.Laid{Pointer: one, Salt: salt, Roots: all + 1, LeftS: recordS})
		}
	}
	s.step(func() { s.placer.OnDeposit(s, s.ID("b"), m) })
	if got := len(s.store.Sorted()[0].PlacementList()); got != wire.MaxRoots {
		t.Fatalf("the pointer has %d placements, want wire.MaxRoots", got)
	}
}

// TestListingSplitsLargeBranch drops all deposits of 5,000 objects. The list of their fingerprints
// needs several Listing messages. The lost pointers must be resent within three lease periods.
func TestListingSplitsLargeBranch(t *testing.T) {
	n := newNet(t, idspace.Hex, 1)
	n.skipChecks, n.loss = true, 1
	server, peer := n.join("n0", time.Millisecond), n.join("n1", 30*time.Millisecond)
	for i := range 5000 {
		server.publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(time.Minute)
	if peer.store.Len() > 0 {
		t.Fatal("deposits arrived despite total loss")
	}
	n.loss = 0
	n.run(3 * lease.Period)
	n.requireConverged(t)
	if got := n.sent[wire.KindListing.String()]; got < 3 || got > 30 {
		t.Fatalf("%d listings", got)
	}
	if err := peer.store.Check(); err != nil {
		t.Fatal(err)
	}
}

// TestListingDeferredWhileLargeBranchChanges reports a digest mismatch for thousands of pointers
// while the server is withdrawing some of them. The server must first resend the digest, and send
// the expensive fingerprint list only once the digest has stopped changing.
func TestListingDeferredWhileLargeBranchChanges(t *testing.T) {
	n := newNet(t, idspace.Hex, 1)
	n.skipChecks = true
	server, peer := n.join("n0", time.Millisecond), n.join("n1", 30*time.Millisecond)
	for i := range 5000 {
		server.publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(time.Minute)
	differ := &wire.RefreshReply{Differ: wire.AppendBranchName(nil, wire.BranchName{Server: wire.ServerRefTo(server.id)})}
	for i, want := range []struct{ changes, listed bool }{{true, false}, {true, false}, {false, true}} {
		clear(n.sent)
		if want.changes {
			server.publish(fmt.Sprintf("o%d", i), true)
			n.run(time.Second)
		}
		server.step(func() { server.placer.OnRefreshReply(server, peer.id, differ) })
		n.run(3 * time.Second)
		if listings, refreshes := n.sent[wire.KindListing.String()], n.sent[wire.KindRefresh.String()]; listings > 0 != want.listed || refreshes == 0 {
			t.Errorf("reply %d: %d listings, %d refreshes", i, listings, refreshes)
		}
	}
	n.requireConverged(t)
}

// TestNewcomersGetNoOldTombstones withdraws some objects long before a node joins, and others
// shortly before. The new node must receive only the recent tombstones, because only those objects
// could still be live at a partitioned holder. Replaying an old record to the new node must not
// revive the object.
func TestNewcomersGetNoOldTombstones(t *testing.T) {
	n := newThreeNodeNet(t)
	publishThenWithdraw := func(name string) {
		for _, withdrawn := range []bool{false, true} {
			for i := range 20 {
				n.hosts[0].publish(fmt.Sprint(name, i), withdrawn)
			}
			n.run(5 * time.Second)
		}
	}
	publishThenWithdraw("old")
	n.hosts[0].publish("live", false)
	n.run(2*lease.TTL + time.Second)
	publishThenWithdraw("young")
	newcomer := n.join("n3", 30*time.Millisecond)
	n.run(20 * time.Second)
	old, recent := 0, 0
	for _, p := range newcomer.store.Sorted() {
		switch {
		case p.State != pointers.Withdrawn:
		case p.Header().Age(n.now) > lease.TTL:
			old++
		default:
			recent++
		}
	}
	t.Logf("the new node received %d old and %d recent tombstones", old, recent)
	if old > 0 || recent == 0 {
		t.Errorf("the new node received %d old and %d recent tombstones", old, recent)
	}
	replayed := 0
	for i := range 20 {
		replayed += n.replayRecord(newcomer, fmt.Sprint("old", i), uint64(i+1))
	}
	if replayed == 0 {
		t.Fatal("the new node is not a root of any object, so nothing was replayed")
	}
	n.run(5 * time.Second)
	for _, h := range n.living() {
		for _, p := range h.store.Sorted() {
			if p.State == pointers.Live && p.GUID() != n.names.ID("live") {
				t.Errorf("%v is live again at %s", p, h.name)
			}
		}
	}
}

// replayRecord delivers an old record of object to root, under each salt for which that node is the
// root. It returns the number of such salts.
func (n *net) replayRecord(root *host, object string, counter uint64) (salts int) {
	server, guid := n.hosts[0], n.names.ID(object)
	signed := envtest.Pointer(server.name, &wire.BatchRecord{
		Guid: guid[:], App: "app", Server: server.id[:], Generation: server.generation, Counter: counter, TtlS: recordS,
	})
	for salt := range roots {
		if root.tables.Course(n.space.Salted(guid, salt, roots)).To != root.id {
			continue
		}
		salts++
		root.step(func() {
			root.arrive(&wire.Publish{
				Pointer: signed, Server: nodeRecord(server.name, server.generation, 1), Salt: uint32(salt), Roots: roots, LeftS: recordS,
				Pulse: server.placer.Pulse(n.now),
			}, n.hosts[1].id, 0)
		})
	}
	return salts
}
