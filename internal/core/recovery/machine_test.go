package recovery

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

func idOf(i int) idspace.ID { return idspace.ID{1, byte(i >> 8), byte(i)} }

// fakePeers knows the roles of some nodes.
type fakePeers struct {
	removed   idspace.ID
	neighbors []idspace.ID
	roles     map[idspace.ID]Role
}

func (p *fakePeers) Neighbors() []idspace.ID      { return p.neighbors }
func (p *fakePeers) IsRemote(idspace.ID) bool     { return false }
func (p *fakePeers) IsRemoved(id idspace.ID) bool { return p.removed == id }
func (p *fakePeers) Members(int) []idspace.ID     { return nil }
func (p *fakePeers) Admitted(idspace.ID) bool     { return true }
func (p *fakePeers) Role(id idspace.ID) (Role, bool) {
	r, known := p.roles[id]
	return r, known
}

// A rig runs one Machine with a dial scheduler, in a network in which nothing responds.
type rig struct {
	*Machine
	peers     *fakePeers
	clock     mono.Time
	dials     *dial.Scheduler
	inFlight  []*dial.Dial
	seeds     []Seed
	addresses []Address // of every contact

	actions []Action
	tried   map[idspace.ID][]handshake
}

type handshake struct {
	at      mono.Time
	address string
}

const tick = 250 * time.Millisecond

func newRig(cfg Config) *rig {
	random := rand.New(rand.NewPCG(1, 2))
	r := &rig{
		peers: &fakePeers{roles: map[idspace.ID]Role{}}, clock: mono.Time(time.Hour), dials: dial.New(dial.MaxInFlight, dial.Timeout, random),
		addresses: []Address{{Name: "a"}}, tried: map[idspace.ID][]handshake{},
	}
	r.Machine = New(cfg, r.peers, random)
	return r
}

// joinedRig returns a member with the given number of neighbors.
func joinedRig(neighbors int) *rig {
	r := newRig(Config{})
	r.setNeighbors(neighbors)
	r.OnReady(r.clock)
	return r
}

func (r *rig) setNeighbors(n int) {
	r.peers.neighbors = nil
	for i := range n {
		r.peers.neighbors = append(r.peers.neighbors, idOf(1000+i))
	}
	r.OnNeighbors(n, n)
}

func (r *rig) lose(id idspace.ID, isSeed bool) {
	if isSeed {
		r.OnSeeds(r.clock, 0, []Seed{{Node: Node{ID: id}}})
	}
	r.OnNeighborLost(r.clock, Loss{ID: id, Failed: true})
}

func (r *rig) run(d time.Duration) {
	for end := r.clock.Add(d); r.clock < end; r.clock = r.clock.Add(max(tick, d/20000)) {
		r.inFlight = slices.DeleteFunc(r.inFlight, r.timesOut)
		actions, _ := r.Poll(r.clock)
		for _, a := range actions {
			r.perform(a)
		}
		started, _ := r.dials.Poll(r.clock)
		for _, d := range started {
			at, _ := r.BeginSearch(r.clock, d.To, r.addresses)
			for _, a := range at {
				r.tried[d.To] = append(r.tried[d.To], handshake{r.clock, a.Name})
			}
			d.Handshakes = len(at)
			r.inFlight = append(r.inFlight, d)
		}
	}
}

func (r *rig) timesOut(d *dial.Dial) bool {
	tried := r.tried[d.To]
	if d.Handshakes > 0 && r.clock.Sub(tried[len(tried)-1].at) < d.Timeout {
		return false
	}
	r.dials.Done(r.clock, d, dial.TimedOut)
	r.OnSearched(r.clock, d.To, []Handshake{{Address: r.addresses[0], Status: Silent}})
	return true
}

func (r *rig) perform(a Action) {
	r.actions = append(r.actions, a)
	switch a := a.(type) {
	case Search:
		r.dials.Search(a.Search)
	case Pace:
		r.dials.SetLosses(r.clock, a.Losses)
	case LookUp:
		r.OnSeeds(r.clock, a.Number, r.seeds)
		r.OnLookupEnded(r.clock, a.Number, Complete)
	case TestReach, Abort:
		r.OnEnded(r.clock, false)
	case Leave:
		r.OnEnded(r.clock, true)
	}
}

// all returns the actions of type A so far.
func all[A Action](r *rig) (some []A) {
	for _, a := range r.actions {
		if a, ok := a.(A); ok {
			some = append(some, a)
		}
	}
	return some
}

// longestPause returns the longest time since from without a handshake with id at an address.
func (r *rig) longestPause(id idspace.ID, address string, from mono.Time) (pause time.Duration) {
	for _, h := range r.tried[id] {
		if h.address == address {
			pause, from = max(pause, h.at.Sub(from)), h.at
		}
	}
	return max(pause, r.clock.Sub(from))
}

func TestSearchCostIsIndependentOfLosses(t *testing.T) {
	for _, lost := range []int{0, 1, maxLost - 1, maxLost, maxLost + 1, 300} {
		r := joinedRig(30)
		for i := range lost {
			r.lose(idOf(2*i), false)
			r.lose(idOf(2*i+1), true)
		}
		r.run(3 * time.Hour)
		count := 0
		for _, handshakes := range r.tried {
			count += len(handshakes)
		}
		limit := 5 + int(seedTTL/(7500*time.Millisecond)+neighborTTL/dial.SearchGap(30))
		if count > limit || count < min(lost, 1)*30 || len(r.contacts) != lost {
			t.Errorf("%d lost: %d handshakes, want at most %d; %d contacts remain", lost, count, limit, len(r.contacts))
		}
	}
}

func TestEarlierLossesDoNotDelayRejoin(t *testing.T) {
	// The documented time, and that for which a handshake is retransmitted.
	const limit = 10*time.Second + 3*time.Second
	for _, dead := range []int{0, 1, maxLost - 1, maxLost, maxLost + 1} {
		r := joinedRig(0)
		for i := range dead {
			r.lose(idOf(1+i), false)
		}
		r.run(2 * lossSpread)
		began := r.clock
		r.lose(idOf(0), false)
		r.lose(idOf(99), true)
		r.run(longOutage)
		if pause := r.longestPause(idOf(0), "a", began); pause > limit {
			t.Errorf("%d dead: the last neighbor is not dialed for %v", dead, pause)
		}
	}
}

func TestAllOfTooManySeedsGetATurn(t *testing.T) {
	r := newRig(Config{})
	for i := range maxLost + 1 {
		r.seeds = append(r.seeds, Seed{Node: Node{ID: idOf(i)}})
	}
	r.SetSeeds(true)
	r.Join(r.clock, Request{OnFailure: KeepTrying})
	r.run(time.Second)
	for _, s := range r.seeds {
		r.OnFault(r.clock, s.Node.ID, Fault{Status: Silent})
	}
	r.run(5 * time.Minute)
	if joins := all[Join](r); len(r.tried) != maxLost+1 || len(joins) != 1 {
		t.Errorf("%d of %d seeds were searched for, and there were %d joins", len(r.tried), maxLost+1, len(joins))
	}
}

func TestAddressesTakeTurns(t *testing.T) {
	for _, count := range []int{1, 2, 3, 9} {
		r := joinedRig(0)
		r.addresses = nil
		for i := range count {
			r.addresses = append(r.addresses, Address{Name: fmt.Sprint(i)})
		}
		worked, began := r.addresses[count-1].Name, r.clock
		r.OnNeighborLost(r.clock, Loss{ID: idOf(0), Failed: true, Address: worked})
		r.run(longOutage)
		tried := r.tried[idOf(0)]
		if pause := r.longestPause(idOf(0), worked, began); tried[0].address != worked || pause > 10*time.Second {
			t.Errorf("%d addresses: the first try is %s, and the last good one waits up to %v", count, tried[0].address, pause)
		}
		for _, a := range r.addresses {
			if pause := r.longestPause(idOf(0), a.Name, began); pause > time.Duration(count)*(extraInterval+outageInterval) {
				t.Errorf("%d addresses: %s waits for %v", count, a.Name, pause)
			}
		}
		if limit := int(longOutage/outageInterval+longOutage/extraInterval) + count + 8; len(tried) > limit {
			t.Errorf("%d addresses: %d handshakes, want at most %d", count, len(tried), limit)
		}
	}
}

func TestLookupsSlowDown(t *testing.T) {
	for name, c := range map[string]struct{ neighbors, least, most int }{
		"isolated":  {0, 120, 260},
		"connected": {8, 4, 12},
	} {
		r := joinedRig(c.neighbors)
		r.seeds = []Seed{{Node: Node{ID: idOf(1000)}}}
		r.SetSeeds(true)
		r.run(watchTime)
		r.actions = nil
		r.run(time.Hour)
		if got := len(all[LookUp](r)); got < c.least || got > c.most {
			t.Errorf("%s: %d lookups in an hour, want %d to %d", name, got, c.least, c.most)
		}
	}
}

func TestStoppedNeighborIsNoContact(t *testing.T) {
	r := newRig(Config{Saved: []idspace.ID{idOf(1), idOf(2)}})
	r.OnReady(r.clock)
	r.OnNeighborLost(r.clock, Loss{ID: idOf(1), Failed: true})
	r.OnNeighborLost(r.clock, Loss{ID: idOf(2)})
	r.run(time.Minute)
	if got := r.Contacts(); !slices.Equal(got, []idspace.ID{idOf(1)}) || len(r.tried[idOf(2)]) > 0 {
		t.Errorf("the contacts are %v, and the searches %v", got, r.tried)
	}
}

func TestStrangersAreBounded(t *testing.T) {
	r := newRig(Config{})
	for i := range 100 {
		r.OnHello(r.clock, idOf(i))
		r.addGuess(idOf(100 + i))
		r.run(tick)
	}
	if got := len(r.contacts); got > maxVisitors+maxGuesses {
		t.Errorf("%d contacts", got)
	}
}

// If no member takes the node as a client, it returns as a member, and tries less and less often.
func TestRefusedChangeOfRoleBacksOff(t *testing.T) {
	r := joinedRig(2)
	r.OnReach(Unreachable)
	var leaves []mono.Time
	for range time.Hour / tick {
		r.actions = nil
		r.run(tick)
		if len(all[Leave](r)) > 0 {
			leaves = append(leaves, r.clock)
		}
		if joins := all[Join](r); len(joins) > 0 && !joins[0].Client {
			r.OnReady(r.clock)
			r.OnEnded(r.clock, true)
		}
	}
	if last := len(leaves) - 1; last < 5 || last > 12 || leaves[last].Sub(leaves[last-1]) < maxChangeBackoff {
		t.Errorf("the node has left at %v", leaves)
	}
}

func TestFreezeEndsChangeOfRole(t *testing.T) {
	r := joinedRig(2)
	r.OnReach(Unreachable)
	r.run(time.Second)
	if !r.IsAway() || !r.IsBusy() {
		t.Fatal("the node is not changing its role")
	}
	r.Freeze()
	r.actions = nil
	r.run(time.Hour)
	if r.IsAway() || r.IsBusy() || len(all[Join](r))+len(all[Restart](r)) > 0 {
		t.Errorf("after Freeze: %v", r.actions)
	}
}

func TestCutOffEndsOnlyWithEvidence(t *testing.T) {
	interim, newcomer, router := idOf(1), idOf(2), idOf(3)
	r := newRig(Config{Mode: AlwaysClient, Role: Client, Saved: []idspace.ID{router}})
	r.peers.roles[interim] = Interim
	r.OnReady(r.clock)
	var got []bool
	for _, r.peers.neighbors = range [][]idspace.ID{{}, {interim}, {}, {newcomer}, {interim, router}} {
		r.run(tick)
		got = append(got, r.IsCutOff())
	}
	if want := []bool{false, true, true, true, false}; !slices.Equal(got, want) {
		t.Errorf("cut off: %v, want %v", got, want)
	}
}

// A virtual address that has led to this node may later lead to another.
func TestOwnAddressIsIdentifiedAgain(t *testing.T) {
	r := joinedRig(2)
	r.cfg.Self = idOf(0)
	at := Address{Name: "virtual"}
	r.SetSeeds(true)
	for lookup := 1; lookup <= 2; lookup++ {
		r.Poll(r.clock)
		r.OnSeeds(r.clock, lookup, []Seed{{Addresses: []Address{at}}})
		r.OnLookupEnded(r.clock, lookup, Complete)
		r.actions, _ = r.Poll(r.clock)
		searches := all[Search](r)
		if len(searches) != 1 {
			t.Fatalf("lookup %d: %v", lookup, r.actions)
		}
		r.OnSearched(r.clock, searches[0].To, []Handshake{{Address: at, Node: Node{ID: idOf(0)}}})
		r.clock = r.clock.Add(2 * refreshInterval)
	}
}

func TestAddressesAreBounded(t *testing.T) {
	for _, count := range []int{0, 1, maxAddresses - 1, maxAddresses, maxAddresses + 1} {
		var current []Address
		for i := range count {
			current = append(current, Address{Name: fmt.Sprint(i)})
		}
		var kept addresses
		kept.update(slices.Concat(current, current))
		if len(kept) != min(count, maxAddresses) {
			t.Errorf("%d addresses: kept %d", count, len(kept))
		}
	}
}

func TestSeedsAreBounded(t *testing.T) {
	for _, count := range []int{0, 1, maxSeeds - 1, maxSeeds, maxSeeds + 1} {
		r := joinedRig(1)
		for i := range count { // A source may report its seeds in parts.
			r.OnSeeds(r.clock, 0, []Seed{{Node: Node{ID: idOf(i)}}})
		}
		if kept := len(r.contacts.of(seed)); kept != min(count, maxSeeds) {
			t.Errorf("%d seeds: kept %d", count, kept)
		}
	}
}

// A client that starts during an outage may get a newcomer as its first router. If no second one
// follows, the first is all that it knows of the overlay.
func TestNewcomerAsFirstRouterHidesNoOutage(t *testing.T) {
	for _, readyFirst := range []bool{true, false} {
		for _, secondAfter := range []time.Duration{0, tick, outageTick + tick, maxRouterWait, maxRouterWait + tick} {
			r := newRig(Config{})
			r.role, r.joining = Client, true
			r.peers.roles[idOf(1000)], r.peers.roles[idOf(1001)] = Member, Interim
			r.setNeighbors(1)
			if !readyFirst {
				r.outage.now = r.clock
				r.outage.poll()
			}
			r.OnReady(r.clock)
			r.run(secondAfter)
			r.setNeighbors(2)
			r.run(tick)
			if got, want := r.outage.isCutOff(), secondAfter <= maxRouterWait; got != want {
				t.Errorf("ready first: %v; second router after %v; cut off: %v", readyFirst, secondAfter, got)
			}
		}
	}
}

// In an open overlay, a member that merely connects may belong to an unrelated overlay.
func TestJoinThroughUnchosenNodes(t *testing.T) {
	stranger := idOf(1)
	greets := func(r *rig) { r.OnHello(r.clock, stranger) }
	greetsBesideSeed := func(r *rig) {
		r.contacts.add(idOf(2), seed).status = Up
		greets(r)
	}
	isLocal := func(r *rig) { r.SetLocalPeers([]idspace.ID{stranger}) }
	for name, c := range map[string]struct {
		private  bool
		founding Founding
		appears  func(*rig)
		after    time.Duration
		want     bool
	}{
		"open":                   {false, IfFirst, greets, visitorDelay, false},
		"private":                {true, IfFirst, greets, visitorDelay, true},
		"private, too early":     {true, IfFirst, greets, visitorDelay - 1, false},
		"private, with a seed":   {true, IfFirst, greetsBesideSeed, visitorDelay, false},
		"standalone":             {false, IfAlone, greets, visitorDelay, true},
		"standalone, local peer": {false, IfAlone, isLocal, visitorDelay, false},
	} {
		r := newRig(Config{Private: c.private})
		r.founding, r.now = c.founding, r.clock
		c.appears(r)
		r.now = r.clock.Add(c.after)
		if got := slices.Contains(r.joiner.usable().ids(), stranger); got != c.want {
			t.Errorf("%s: usable is %v", name, got)
		}
	}
}

func TestStandaloneNodeWaitsOnlyIfItHasSeeds(t *testing.T) {
	for _, configured := range []bool{false, true} {
		r := joinedRig(0)
		r.founding = IfAlone
		r.SetSeeds(configured)
		if got := r.Standing().NoSeed; got != configured {
			t.Errorf("seeds are configured: %v, the node waits for them: %v", configured, got)
		}
	}
}
