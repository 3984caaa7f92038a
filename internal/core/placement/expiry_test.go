package placement_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// nobodyNear is a Router without neighbors.
type nobodyNear struct{}

func (nobodyNear) Near(idspace.ID) []idspace.ID    { return nil }
func (nobodyNear) Surroundings() (none idspace.ID) { return none }

// passer is a node between a server and one more node. The paths of all objects lead there.
type passer struct {
	env    *envtest.Env
	store  *pointers.Store
	placer *placement.Placer
	server idspace.ID
	guid   idspace.ID

	chain   *lease.Chain
	version uint64    // of the record that names it
	began   mono.Time // when its first token was made
	seldom  bool      // few of them are revealed
}

func newPasser(t *testing.T) *passer {
	e := envtest.New("me")
	p := &passer{env: e, store: pointers.New(e.Self, pointers.Limits{}), server: e.ID("server"), guid: e.ID("object")}
	p.begin()
	tables := &surrogate.Tables{
		Space: idspace.Hex, Self: e.Self, Map: neighbormap.New(idspace.Hex, e.Self, 3), Leaves: leafset.New(e.Self, 8),
	}
	tables.Map.Insert(neighbormap.Neighbor{ID: e.ID("next"), RTT: time.Millisecond})
	tables.Leaves.Insert(e.ID("next"))
	cfg := placement.Config{Space: idspace.Hex, Self: e.Self, Network: envtest.Network, Record: envtest.Node("me", 1)}
	p.placer = placement.New(cfg, placement.Deps{Router: nobodyNear{}, Tables: tables, Links: links.New(links.Config{}), Store: p.store})
	for i := 0; tables.Course(idspace.Hex.Salted(p.guid, 0, 1)).To != e.ID("next"); i++ {
		p.guid = e.ID(fmt.Sprint("object", i))
	}
	return p
}

// begin begins another lease.
func (p *passer) begin() {
	p.version, p.began = p.version+1, p.env.Now()
	p.chain = lease.New([4]uint64{p.version})
}

// pulse is the newest token of the server.
func (p *passer) pulse() *wire.Pulse {
	i := uint32(p.env.Now().Sub(p.began) / lease.Period)
	token := p.chain.Token(i)
	return &wire.Pulse{Index: i, Token: token[:], Seldom: p.seldom}
}

// introduced has a neighbor send the server's record, with pointers if there are any.
func (p *passer) introduced(from string, copy wire.Copy, laid ...*wire.Laid) {
	anchor := p.chain.Anchor()
	node := envtest.Seal(wire.NodeKind, "server", &wire.NodeRecord{
		Network: envtest.Network, Peer: []byte("server"), Generation: 1, Version: p.version, Lease: anchor[:],
	})
	p.placer.OnDeposit(p.env, p.env.ID(from), &wire.Deposit{Server: node, Copy: copy, Pulse: p.pulse(), Laid: laid})
}

// laid has a neighbor store the pointer here.
func (p *passer) laid(from string, copy wire.Copy) {
	pointer := envtest.Pointer("server", &wire.BatchRecord{Guid: p.guid[:], App: "files", Server: p.server[:], Generation: 1, LifeS: 7200})
	p.introduced(from, copy, &wire.Laid{Pointer: pointer, Roots: 1, LeftS: 7200})
}

// refreshed has a neighbor send the digest of what it has stored here.
func (p *passer) refreshed(from string, copy wire.Copy) {
	pulse, b := p.pulse(), p.known().Branch(p.env.ID(from), copy, false)
	count, sum := b.Digest()
	p.placer.OnRefresh(p.env, p.env.ID(from), &wire.Refresh{Branches: wire.AppendBranch(nil, wire.Branch{
		Server: wire.ServerRefTo(p.server), Copy: copy, Index: pulse.Index, Token: [20]byte(pulse.Token), Seldom: p.seldom, Count: count, Sum: sum,
	})})
}

func (p *passer) known() *pointers.Server { return p.store.Server(wire.ServerRefTo(p.server)) }

func (p *passer) advance(t *testing.T, d time.Duration) string {
	t.Helper()
	p.env.Advance(d, func(key env.TimerKey) { p.placer.OnTimer(p.env, key) })
	if err := p.store.Check(); err != nil {
		t.Fatal(err)
	}
	return p.env.Drain()
}

// When a server falls silent, its pointers run out. The branch by which they went on is forgotten,
// too, even if there is no other news for that neighbor.
func TestNothingIsLeftOfAServerThatFellSilent(t *testing.T) {
	p := newPasser(t)
	p.laid("before", wire.Copy_COPY_PATH)
	if onward := slices.Collect(p.store.Sorted()[0].PassedOn(0, 1)); len(onward) != 1 || onward[0].CurrentBranch().Peer != p.env.ID("next") {
		t.Fatalf("it does not go on: %v", p.store.Sorted())
	}
	p.advance(t, lease.Life-time.Second)
	if p.store.Len() != 1 {
		t.Fatal("it ran out too early")
	}
	said := p.advance(t, time.Minute)
	if p.store.Len() != 0 || p.known() != nil {
		t.Errorf("%d pointers, server known: %v", p.store.Len(), p.known() != nil)
	}
	if !strings.Contains(said, fmt.Sprintf("send next: refresh %s/path=0", p.server.Short())) {
		t.Errorf("the next node is not told:\n%s", said)
	}
}

// Where few nodes die, tokens come seldom and count for long. The next node is told so.
func TestWhatASeldomTokenSpeaksForCountsForLong(t *testing.T) {
	p := newPasser(t)
	p.seldom = true
	p.laid("before", wire.Copy_COPY_PATH)
	const long = lease.Seldom * lease.Life
	p.advance(t, lease.Seldom*lease.Period)
	p.refreshed("before", wire.Copy_COPY_PATH)
	if said := p.advance(t, 2*lease.Period); !strings.Contains(said, "seldom") {
		t.Errorf("the next node is not told:\n%s", said)
	}
	p.advance(t, long-2*lease.Period-time.Second)
	if p.store.Len() != 1 {
		t.Fatal("it ran out too early")
	}
	if p.advance(t, time.Minute); p.store.Len() != 0 {
		t.Error("it never runs out")
	}
}

// A neighbor may state a wrong rate of tokens. That only matters for the pointers that it has
// stored here itself.
func TestWhoLiesAboutTokensHarmsOnlyWhatItHasLaid(t *testing.T) {
	for _, truth := range []bool{true, false} {
		p := newPasser(t)
		for _, from := range []string{"before", "liar"} {
			p.seldom = truth
			p.laid(from, wire.Copy_COPY_PATH)
		}
		p.advance(t, lease.Period)
		p.seldom = !truth
		p.refreshed("liar", wire.Copy_COPY_PATH)
		p.seldom = truth
		p.refreshed("before", wire.Copy_COPY_PATH)
		if said := p.advance(t, lease.Period); truth && !strings.Contains(said, "seldom") {
			t.Errorf("the next node is told what the liar says:\n%s", said)
		}
		honest := p.known().Branch(p.env.ID("before"), wire.Copy_COPY_PATH, false)
		if left := honest.Deadline().Sub(p.env.Now()); left != lease.PointerLife(truth)-lease.Period {
			t.Errorf("seldom %v: what the other has laid counts for %v", truth, left)
		}
	}
}

// A new lease begins with small numbers. Its first token is as new as any other.
func TestTheFirstTokenOfAnotherLeaseIsToldOn(t *testing.T) {
	p := newPasser(t)
	p.laid("before", wire.Copy_COPY_PATH)
	for range 3 {
		p.advance(t, lease.Period)
		p.refreshed("before", wire.Copy_COPY_PATH)
	}
	p.advance(t, lease.Period-time.Second)
	p.begin()
	p.introduced("before", wire.Copy_COPY_PATH)
	p.refreshed("before", wire.Copy_COPY_PATH)
	if said := p.advance(t, lease.Period/2); !strings.Contains(said, "send next: refresh") {
		t.Errorf("within half a period the next node is not told:\n%s", said)
	}
	if index, _, _ := p.known().Lease.Newest(); index != 0 || !p.known().Lease.HasAnchor(p.chain.Anchor()) {
		t.Errorf("token %d is the newest", index)
	}
}

// A pointer may leave a path and stay as a copy of another kind. Then it is not passed on any more
// along that path.
func TestACopyThatStaysDoesNotGoOn(t *testing.T) {
	p := newPasser(t)
	p.laid("before", wire.Copy_COPY_PATH)
	p.laid("root", wire.Copy_COPY_HEIR)
	for range 5 {
		p.advance(t, lease.Period)
		p.refreshed("root", wire.Copy_COPY_HEIR)
	}
	said := p.advance(t, time.Second)
	if p.store.Len() != 1 || p.store.Sorted()[0].OnPath(0, 1) {
		t.Fatalf("%v", p.store.Sorted())
	}
	if onward := slices.Collect(p.store.Sorted()[0].PassedOn(0, 1)); len(onward) != 0 {
		t.Errorf("it still goes on: %v\n%s", onward, said)
	}
	if left := p.known().Branch(p.env.ID("next"), wire.Copy_COPY_PATH, true); left != nil {
		t.Errorf("the branch to the next node is still there, with %d pointers", left.Len())
	}
}

// The clock of a server that is suspended stands still, and its tokens come late from then on.
// Nodes that knew it before take them for old until they forget it. Else it could not publish
// before its next lease.
func TestAServerThatSleptIsBelievedWhenItWasForgotten(t *testing.T) {
	const asleep = 10 * time.Minute
	p := newPasser(t)
	p.laid("before", wire.Copy_COPY_PATH)
	p.advance(t, asleep)
	p.began = p.began.Add(asleep)
	p.laid("before", wire.Copy_COPY_PATH)
	if p.store.Len() != 1 {
		t.Fatalf("%d pointers", p.store.Len())
	}
	if until := p.store.Sorted()[0].Deadline(); until != p.env.Now().Add(lease.Life) {
		t.Errorf("it counts for %v more", until.Sub(p.env.Now()))
	}
}

// A node may have no pointers of a server, because they were lost on the way or ran out. It must
// get them again: without pointers, the record of the server would be forgotten at once.
func TestWhoHasNothingOfAServerAsksForItsPointers(t *testing.T) {
	p := newPasser(t)
	pulse, name := p.pulse(), wire.BranchName{Server: wire.ServerRefTo(p.server), Copy: wire.Copy_COPY_PATH}
	p.placer.OnRefresh(p.env, p.env.ID("before"), &wire.Refresh{Branches: wire.AppendBranch(nil, wire.Branch{
		Server: name.Server, Copy: name.Copy, Index: pulse.Index, Token: [20]byte(pulse.Token), Count: 1, Sum: wire.Sum{Hi: 7, Lo: 7},
	})})
	p.placer.OnListing(p.env, p.env.ID("before"), &wire.Listing{
		Server: p.server[:], High: ^uint64(0), Prints: wire.AppendPrint(nil, 7), Pulse: pulse,
	})
	short := p.server.Short()
	want := fmt.Sprintf("send before: refresh-reply differ: %s/path\nsend before: wanted %s/path prints=1\n", short, short)
	if got := p.env.Drain(); got != want {
		t.Errorf("it says\n%s, want\n%s", got, want)
	}
}
