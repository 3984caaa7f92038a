package placement_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// three are nodes that know each other and are far apart.
func three(t *testing.T) *net {
	n := newNet(t, idspace.Hex, 1)
	for i := range 3 {
		n.join(fmt.Sprintf("n%d", i), 30*time.Millisecond)
	}
	n.run(time.Second)
	return n
}

// die stops a node, and all others notice.
func (n *net) die(h *host) {
	h.dead, h.died = true, n.now
	for _, o := range n.living() {
		n.miss(o, h)
	}
}

func (n *net) demand(t *testing.T) {
	t.Helper()
	if differences := n.compare(); len(differences) > 0 {
		t.Fatalf("%d differences:\n%s", len(differences), strings.Join(differences, "\n"))
	}
}

// TestACopyThatComesBackToItsServerRunsOut has the server be the heir of the root, and the root
// die.
func TestACopyThatComesBackToItsServerRunsOut(t *testing.T) {
	n := three(t)
	for i := range 8 {
		n.hosts[0].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(time.Minute)
	n.demand(t)
	if !strings.Contains(strings.Join(n.lines(), "\n"), "heir") {
		t.Fatal("nothing lies at an heir")
	}
	n.die(n.hosts[1])
	n.run(lease.Life + lease.Period)
	n.demand(t)
}

// withdrawn has a server publish an object and withdraw it. It returns the root of one salted key:
// other nodes have copies from there, and the tombstone.
func withdrawn(t *testing.T, n *net, object string) (root *host, p *pointers.Pointer) {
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
		t.Fatal("nothing lies at an heir")
	}
	n.hosts[0].publish(object, true)
	for range 100 {
		if n.run(time.Millisecond); p.State == pointers.Withdrawn {
			return root, p
		}
	}
	t.Fatal("the withdrawal has not come to its root")
	return nil, nil
}

// TestAWithdrawalIsSettledWhenAllHaveIt waits for all holders of copies, and posts that once.
func TestAWithdrawalIsSettledWhenAllHaveIt(t *testing.T) {
	n := three(t)
	root, p := withdrawn(t, n, "o")
	for range 2 {
		if root.placer.Settled(root, p) {
			t.Error("it is settled before the heirs can know")
		}
	}
	n.run(25 * time.Millisecond)
	if len(root.settled) > 0 {
		t.Error("it is settled before the heirs can have answered")
	}
	n.run(25 * time.Millisecond)
	if !slices.Equal(root.settled, []idspace.ID{p.GUID()}) || !root.placer.Settled(root, p) {
		t.Errorf("a round trip later %v is settled", root.settled)
	}
	for _, h := range n.hosts {
		if live := h.store.Live(p.Key(), n.now, 1); len(live) > 0 {
			t.Errorf("%s would still name %v", h.name, live[0])
		}
	}
}

// TestNobodyIsWaitedForLong has the holders of copies not answer.
func TestNobodyIsWaitedForLong(t *testing.T) {
	n := three(t)
	root, p := withdrawn(t, n, "o")
	n.loss = 1
	if root.placer.Settled(root, p) {
		t.Error("it is settled before the heirs can know")
	}
	n.run(500 * time.Millisecond)
	if !slices.Equal(root.settled, []idspace.ID{p.GUID()}) {
		t.Errorf("half a second later %v is settled", root.settled)
	}
}

// TestWhoIsSlowItselfWaitsLonger: a node that is slow itself gives the holders of copies more
// time.
func TestWhoIsSlowItselfWaitsLonger(t *testing.T) {
	n := three(t)
	root, p := withdrawn(t, n, "o")
	n.loss = 1
	root.links.SetStretch(7)
	root.placer.Settled(root, p)
	n.run(500 * time.Millisecond)
	if len(root.settled) > 0 {
		t.Error("it is settled as soon as where a node is not slow")
	}
	n.run(2 * time.Second)
	if !slices.Equal(root.settled, []idspace.ID{p.GUID()}) {
		t.Errorf("two and a half seconds later %v is settled", root.settled)
	}
}

// TestAServerRefusesWhatItServedInAnEarlierLife restarts a server while other nodes hold pointers
// from before. They must forget these, and stop sending them.
func TestAServerRefusesWhatItServedInAnEarlierLife(t *testing.T) {
	n := three(t)
	server := n.hosts[0]
	for i := range 8 {
		server.publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(time.Minute)
	n.die(server)
	n.run(5 * time.Second)
	again := n.add(server.name, 2)
	for _, o := range n.hosts[1:3] {
		n.rtts[pair(again, o)] = 30 * time.Millisecond
		n.meet(again, o)
		n.meet(o, again)
	}
	again.publish("o9", false)
	n.run(30 * time.Second)
	for p := range again.store.All() {
		if p.GUID() != n.names.ID("o9") {
			t.Fatalf("it took %v", p)
		}
	}
	n.run(3 * lease.Life)
	n.demand(t)
}

// TestWhoLosesAPointerSaysSoToWhoHasItFromThere cuts servers off from their first hops. When the
// pointers run out there, the next hops must not keep them for another lease's life.
func TestWhoLosesAPointerSaysSoToWhoHasItFromThere(t *testing.T) {
	n := three(t)
	for i := range 40 {
		n.hosts[0].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(time.Second)
	onward := func() bool { return strings.Contains(strings.Join(n.lines(), "\n"), "from n1") }
	if !onward() {
		t.Fatal("nothing has gone on from n1")
	}
	n.cut[pair(n.hosts[0], n.hosts[1])] = true
	n.run(lease.Life + 14*time.Second)
	if onward() {
		t.Fatalf("some still have what n1 has forgotten:\n%s", strings.Join(n.lines(), "\n"))
	}
}

// TestHiddenPointersAreLaidAnewWhenTheirServerLives has a node join while others take a living
// server for dead.
func TestHiddenPointersAreLaidAnewWhenTheirServerLives(t *testing.T) {
	n := three(t)
	for i := range 8 {
		n.hosts[0].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(time.Second)
	for _, o := range n.hosts[1:] {
		n.miss(o, n.hosts[0])
		n.meet(o, n.hosts[0])
	}
	n.join("n3", 30*time.Millisecond)
	n.run(4 * lease.Period)
	n.demand(t)
}

// TestHoldersFollowRoundTrips changes the round-trip times of a node that publishes nothing. The
// pointers that it passes on must take another path.
func TestHoldersFollowRoundTrips(t *testing.T) {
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
	n.demand(t)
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
	n.demand(t)
}

// TestWhatWasLostComesWithItsServer loses a deposit and all requests to confirm it. The receiver
// does not know the server then, and gets everything after the next digest.
func TestWhatWasLostComesWithItsServer(t *testing.T) {
	n := three(t)
	n.loss = 1
	for i := range 8 {
		n.hosts[0].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(lease.Period / 2)
	n.loss = 0
	n.run(2 * lease.Period)
	n.demand(t)
}

// maxAsked is how often in a period a neighbor may ask about one of three servers, or about all of
// them together.
const maxAsked = 12

// TestNobodyGoesOnAskingWhereThereIsNoRoom has holders with room for some of the pointers only.
func TestNobodyGoesOnAskingWhereThereIsNoRoom(t *testing.T) {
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
		if got := n.sent[kind.String()]; got > 10*12*maxAsked {
			t.Errorf("%d of %v in ten periods", got, kind)
		}
	}
}

// TestAPeerCannotHaveABranchListedWithoutEnd has a neighbor say again and again that all differs.
func TestAPeerCannotHaveABranchListedWithoutEnd(t *testing.T) {
	n := three(t)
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

// TestARecordThatIsSaidToBeNewerIsNotAnsweredInKind has a server that has signed two leases of one
// generation. Two holders have one each, and must not send them to each other for ever.
func TestARecordThatIsSaidToBeNewerIsNotAnsweredInKind(t *testing.T) {
	n := three(t)
	other := lease.New([4]uint64{9}).Anchor()
	for i, anchor := range []lease.Token{chainOf("s", 1).Anchor(), other} {
		guid, server, token := idspace.Hash([]byte("x")), n.names.ID("s"), lease.Token(anchor)
		n.hosts[i].placer.OnDeposit(n.hosts[i], n.hosts[2].id, &wire.Deposit{
			Server: envtest.Seal(wire.NodeKind, "s", &wire.NodeRecord{Network: envtest.Network, Peer: []byte("s"), Generation: 1, Lease: anchor[:]}),
			Pulse:  &wire.Pulse{Token: token[:]},
			Laid: []*wire.Laid{{Pointer: envtest.Pointer("s", &wire.BatchRecord{
				Guid: guid[:], App: "app", Server: server[:], Generation: 1, Counter: 1, LifeS: recordS,
			}), Roots: roots, LeftS: recordS}},
		})
	}
	n.run(10 * time.Second)
	if got := n.sent[wire.KindDeposit.String()]; got == 0 || got > 20 {
		t.Fatalf("%d deposits", got)
	}
}

// TestAPeerIsSentWhatItWantsOnceForEachListing has a neighbor ask for everything again and again.
func TestAPeerIsSentWhatItWantsOnceForEachListing(t *testing.T) {
	n := three(t)
	for i := range 15 {
		n.hosts[0].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(3 * time.Second)
	server, peer := n.hosts[0], n.hosts[1]
	b := server.store.Server(wire.ServerRefTo(server.id)).Branch(peer.id, wire.Copy_COPY_PATH, true)
	all := &wire.Wanted{Server: server.id[:]}
	for l := range b.All() {
		all.Prints = wire.AppendPrint(all.Prints, l.Print())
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

// TestAPeerCannotLayAPointerUnderManySalts has a neighbor send one pointer under all salts of all
// numbers of roots.
func TestAPeerCannotLayAPointerUnderManySalts(t *testing.T) {
	s := begin(t, pointers.Limits{}, placement.Config{})
	m := goodDeposit(s, "s", "x", 1)
	one := m.Laid[0].Pointer
	m.Laid = nil
	for all := range uint32(wire.MaxRoots) {
		for salt := range all + 1 {
			m.Laid = append(m.Laid, &wire.Laid{Pointer: one, Salt: salt, Roots: all + 1, LeftS: recordS})
		}
	}
	s.step(func() { s.placer.OnDeposit(s, s.ID("b"), m) })
	if got := len(s.store.Sorted()[0].PlacementList()); got != wire.MaxRoots {
		t.Fatalf("it lies here %d times", got)
	}
}

// TestLargeBranchesAreListedInParts loses all deposits of many objects. Branches with more prints
// than a listing holds must arrive within two periods.
func TestLargeBranchesAreListedInParts(t *testing.T) {
	n := newNet(t, idspace.Hex, 1)
	n.large, n.loss = true, 1
	server, peer := n.join("n0", time.Millisecond), n.join("n1", 30*time.Millisecond)
	for i := range 5000 {
		server.publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(time.Minute)
	if peer.store.Len() > 0 {
		t.Fatal("nothing was lost")
	}
	n.loss = 0
	n.run(3 * lease.Period)
	n.demand(t)
	if got := n.sent[wire.KindListing.String()]; got < 3 || got > 30 {
		t.Fatalf("%d listings", got)
	}
	if err := peer.store.Check(); err != nil {
		t.Fatal(err)
	}
}

// TestALargeBranchThatChangesIsNotListed has a neighbor say that a branch differs, from which
// objects are just withdrawn. It is told the digest again, until the last one that it did not agree
// with has not changed.
func TestALargeBranchThatChangesIsNotListed(t *testing.T) {
	n := newNet(t, idspace.Hex, 1)
	n.large = true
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
		if listings, told := n.sent[wire.KindListing.String()], n.sent[wire.KindRefresh.String()]; listings > 0 != want.listed || told == 0 {
			t.Errorf("reply %d: %d listings, %d refreshes", i, listings, told)
		}
	}
	n.demand(t)
}

// TestNewcomersGetNoOldTombstones has many objects published and withdrawn before and after a node
// joins. It gets the tombstones that a holder which was cut off might contradict, and no others.
// An old record that it is sent does not last.
func TestNewcomersGetNoOldTombstones(t *testing.T) {
	n := three(t)
	take := func(name string) {
		for _, withdrawn := range []bool{false, true} {
			for i := range 20 {
				n.hosts[0].publish(fmt.Sprint(name, i), withdrawn)
			}
			n.run(5 * time.Second)
		}
	}
	take("old")
	n.hosts[0].publish("live", false)
	n.run(2*lease.Life + time.Second)
	take("young")
	newcomer := n.join("n3", 30*time.Millisecond)
	n.run(20 * time.Second)
	old, young := 0, 0
	for _, p := range newcomer.store.Sorted() {
		switch {
		case p.State != pointers.Withdrawn:
		case p.Header().Age(n.now) > lease.Life:
			old++
		default:
			young++
		}
	}
	t.Logf("it was brought %d old tombstones, and %d young ones", old, young)
	if old > 0 || young == 0 {
		t.Errorf("it was brought %d old tombstones, and %d young ones", old, young)
	}
	laid := 0
	for i := range 20 {
		laid += n.bringBack(newcomer, fmt.Sprint("old", i), uint64(i+1))
	}
	if laid == 0 {
		t.Fatal("it is no root of any of the objects: this shows nothing")
	}
	n.run(5 * time.Second)
	for _, h := range n.living() {
		for _, p := range h.store.Sorted() {
			if p.State == pointers.Live && p.GUID() != n.names.ID("live") {
				t.Errorf("%v is back at %s", p, h.name)
			}
		}
	}
}

// bringBack has a neighbor send the first record of an object to one of its roots, and returns the
// number of salts.
func (n *net) bringBack(root *host, object string, counter uint64) (salts int) {
	server, guid := n.hosts[0], n.names.ID(object)
	signed := envtest.Pointer(server.name, &wire.BatchRecord{
		Guid: guid[:], App: "app", Server: server.id[:], Generation: server.generation, Counter: counter, LifeS: recordS,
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
