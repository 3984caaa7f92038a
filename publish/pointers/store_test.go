package pointers_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"pgregory.net/rapid"
)

var (
	someServers = rapid.SampledFrom([]string{"s0", "s1", "s2", "s3", "s4", "s5"})
	somePeers   = rapid.SampledFrom([]string{"p1", "p2", "p3"})
	someCopies  = rapid.SampledFrom([]wire.Copy{wire.Copy_COPY_PATH, wire.Copy_COPY_PATH, wire.Copy_COPY_HEIR, wire.Copy_COPY_NEAR})
)

func seconds(t *rapid.T, label string, most int) time.Duration {
	return time.Duration(rapid.IntRange(0, most).Draw(t, label)) * time.Second
}

// pair applies the same operations to a Store and to the model.
type pair struct {
	store *pointers.Store
	model *model
	now   mono.Time
	last  snapshot
}

func newPair(limits pointers.Limits) *pair {
	return &pair{store: pointers.New(named("s0"), limits), model: newModel("s0", limits), now: 1}
}

func (b *pair) anyPut(t *rapid.T) put {
	return put{
		guid: rapid.SampledFrom([]string{"x", "x", "y"}).Draw(t, "guid"), app: rapid.SampledFrom([]string{"a", "a", "b"}).Draw(t, "app"),
		server: someServers.Draw(t, "server"), sequence: rapid.Uint64Range(0, 9).Draw(t, "sequence"),
		renewed:   rapid.Uint64Range(0, 3).Draw(t, "renewed"),
		withdrawn: rapid.IntRange(0, 4).Draw(t, "withdrawn") == 0, left: seconds(t, "left", 9),
		latency: time.Duration(rapid.IntRange(-1, 5).Draw(t, "latency")) * time.Millisecond,
		from:    somePeers.Draw(t, "from"), copy: someCopies.Draw(t, "copy"), salt: rapid.IntRange(0, 2).Draw(t, "salt"), roots: 3,
		until: b.now.Add(seconds(t, "until", 6)), padding: rapid.SampledFrom([]int{0, 0, 300}).Draw(t, "bulk"),
		under: rapid.SampledFrom([]int{0, 0, 1, 2, 3}).Draw(t, "under"),
	}
}

func (b *pair) put(t *rapid.T) {
	for range rapid.IntRange(1, 8).Draw(t, "puts") {
		d := b.anyPut(t)
		before, was := b.model.find(d.guid, d.app, d.server), false
		if before != nil && before.expires > b.now {
			was = before.places[d.place()]
		}
		got, want := d.apply(t, b.store, b.now), b.model.put(d, b.now)
		if got.Kind != want {
			t.Fatalf("put %+v: %v, model says %v", d, got.Kind, want)
		}
		held := b.model.find(d.guid, d.app, d.server)
		if got.Pointer != nil && (got.Pointer.State != held.state || (want <= pointers.Same && got.Fresh == was)) {
			t.Fatalf("put %+v: %v, fresh %v, model has %+v", d, got.Pointer, got.Fresh, held)
		}
	}
}

// putMany stores several objects of a batch with PutMany, and one by one in the model.
func (b *pair) putMany(t *rapid.T) {
	d := b.anyPut(t)
	d.under, d.sequence, d.withdrawn = d.salt+1, rapid.Uint64Range(1, 2).Draw(t, "which"), false
	names := rapid.SliceOfNDistinct(rapid.SampledFrom(batched[:4]), 1, 4, rapid.ID).Draw(t, "objects")
	onward := rapid.SliceOfNDistinct(rapid.Custom(func(t *rapid.T) place {
		return place{somePeers.Draw(t, "to"), someCopies.Draw(t, "copy"), true, d.salt, 3}
	}), 0, 2, rapid.ID).Draw(t, "onward")
	var destinations []pointers.Destination
	for _, to := range onward {
		destinations = append(destinations, pointers.Destination{Peer: named(to.peer), Copy: to.copy})
	}
	deposit := d.deposit(t, b.store)
	var items []int32
	for _, d.guid = range names {
		items = append(items, d.deposit(t, b.store).Index)
	}
	fresh := b.store.PutMany(deposit, items, destinations, b.now)
	for i, p := range fresh {
		d.guid = names[i]
		if p == nil {
			continue
		}
		joins := d.server == "s0" && b.model.find(d.guid, d.app, d.server) != nil
		if kind := b.model.put(d, b.now); joins != (kind == pointers.Same) || kind > pointers.Same || b.store.Find(d.key(), named(d.server)) != p {
			t.Fatalf("PutMany stored %+v, model says %v", d, kind)
		}
		for _, to := range onward {
			b.model.addOutgoing(b.model.find(d.guid, d.app, d.server), to)
		}
	}
	for i, p := range fresh {
		d.guid, deposit.Index = names[i], items[i]
		if p != nil {
			continue
		}
		if got, want := b.store.Put(deposit, b.now).Kind, b.model.put(d, b.now); got != want {
			t.Fatalf("put %+v: %v, model says %v", d, got, want)
		}
	}
	b.store.Batches.Compact(deposit.Slice)
}

func (b *pair) renew(t *rapid.T) {
	d := b.anyPut(t)
	_, got := b.store.Renew(d.deposit(t, b.store), b.now)
	if want := b.model.renew(d, b.now); got != want {
		t.Fatalf("renewed by %+v: %v, model says %v", d, got, want)
	}
}

// anyHeld draws a stored pointer and returns it from both the Store and the model, or nil if they
// are empty.
func (b *pair) anyHeld(t *rapid.T) (*pointers.Pointer, *modelPointer) {
	if len(b.model.list) == 0 {
		return nil, nil
	}
	p := rapid.SampledFrom(b.model.list).Draw(t, "pointer")
	return b.store.Find(p.key(), named(p.server)), p
}

func (b *pair) addOutgoing(t *rapid.T) {
	p, want := b.anyHeld(t)
	if p == nil {
		return
	}
	to := place{somePeers.Draw(t, "to"), someCopies.Draw(t, "copy"), true, rapid.IntRange(0, 2).Draw(t, "salt"), 3}
	l, fresh := b.store.AddOutgoing(p, named(to.peer), to.copy, to.salt, to.roots)
	if wantFresh := b.model.addOutgoing(want, to); fresh != wantFresh || placeOf(l) != to {
		t.Fatalf("AddOutgoing %+v: %+v, fresh %v, model says %v", to, placeOf(l), fresh, wantFresh)
	}
}

// placeOf converts a placement to the model's representation.
func placeOf(l pointers.Placement) place {
	peer := ""
	for _, name := range []string{"p1", "p2", "p3"} {
		if l.CurrentBranch().Peer == named(name) {
			peer = name
		}
	}
	return place{peer, l.CurrentBranch().Copy, l.CurrentBranch().Out, l.Salt, l.Roots}
}

func (b *pair) removePlacement(t *rapid.T) {
	p, want := b.anyHeld(t)
	if p == nil {
		return
	}
	l := rapid.SampledFrom(p.PlacementList()).Draw(t, "placement")
	b.model.removePlacement(want, placeOf(l))
	b.store.RemovePlacement(l)
	if l.CurrentBranch() != nil {
		t.Fatalf("removed placement is still on its branch: %v", p)
	}
	b.store.RemovePlacement(l) // removing it again must be a no-op
}

// anyBranch draws one of the model's branches. ok is false if there are none.
func anyBranch[V any](t *rapid.T, branches map[modelBranch]V) (b modelBranch, ok bool) {
	if len(branches) == 0 {
		return b, false
	}
	sorted := slices.SortedFunc(maps.Keys(branches), func(a, b modelBranch) int {
		return slices.Compare([]string{a.server, a.peer, a.copy.Name()}, []string{b.server, b.peer, b.copy.Name()})
	})
	return rapid.SampledFrom(sorted).Draw(t, "branch"), true
}

func (b *pair) branch(of modelBranch, out bool) *pointers.Branch {
	sv := b.store.Server(wire.ServerRefTo(named(of.server)))
	if sv == nil {
		return nil
	}
	return sv.Branch(named(of.peer), of.copy, out)
}

func (b *pair) extend(t *rapid.T) {
	if of, ok := anyBranch(t, b.model.in); ok {
		until := b.now.Add(seconds(t, "until", 9) - time.Second)
		b.store.Branches.ExtendDeadline(b.branch(of, false), until)
		b.model.in[of] = max(b.model.in[of], until)
	}
}

func (b *pair) forgetBranch(t *rapid.T) {
	if of, ok := anyBranch(t, b.model.out); ok {
		b.store.Branches.Forget(b.branch(of, true))
		b.model.forgetBranch(of)
	}
}

func (b *pair) hide(t *rapid.T) {
	dead := someServers.Draw(t, "server")
	if got, want := len(b.store.HidePointers(named(dead), b.now)), b.model.hide(dead, b.now); got != want {
		t.Fatalf("HidePointers(%s) hid %d, model %d", dead, got, want)
	}
}

// known draws a server that has a pointer or a branch. It returns nil if there is none.
func (b *pair) known(t *rapid.T) (*pointers.Server, string) {
	names := slices.Sorted(maps.Keys(b.model.known()))
	if len(names) == 0 {
		return nil, ""
	}
	name := rapid.SampledFrom(names).Draw(t, "server")
	return b.store.Server(wire.ServerRefTo(named(name))), name
}

func (b *pair) rankLast(t *rapid.T) {
	if sv, name := b.known(t); sv != nil {
		by := somePeers.Draw(t, "by")
		if got, want := b.store.RankLast(sv, named(by), b.now), b.model.rankLast(name, by, b.now); got != want {
			t.Fatalf("%s reports %s dead: %v, model says %v", by, name, got, want)
		}
	}
}

func (b *pair) restore(t *rapid.T) {
	if sv, name := b.known(t); sv != nil {
		made := b.now.Add(seconds(t, "ago", 4) - 3*time.Second)
		if got, want := len(b.store.RestorePointers(sv, made)), b.model.restore(name, made); got != want {
			t.Fatalf("RestorePointers(%s) restored %d, model %d", name, got, want)
		}
	}
}

func (b *pair) expire(t *rapid.T) {
	limit, gone := rapid.SampledFrom([]int{1, 3, 1000}).Draw(t, "limit"), 0
	for {
		at, ok := b.store.NextExpiry()
		if !ok || at > b.now {
			break
		}
		before := b.store.Changes()
		list, off := b.store.Expire(b.now, limit)
		for _, l := range off {
			if l.CurrentBranch() != nil || (b.store.Find(l.Key(), l.Server.ID) != l.Pointer && !slices.Contains(list, l.Pointer)) {
				t.Fatalf("%v lost a placement, but is neither stored nor reported as deleted", l.Pointer)
			}
		}
		got := len(list) + len(off)
		gone += len(list)
		if got > limit || b.store.Changes() == before {
			t.Fatalf("%d expired at once, at most %d wanted; next at %v, now %v", got, limit, at, b.now)
		}
	}
	if want := b.model.expire(b.now); gone != want {
		t.Fatalf("%d expired, model says %d", gone, want)
	}
}

// TestStoreMatchesModel runs random operations on a Store and on the model. Results, lookup order,
// evictions, branches and digests must all agree.
func TestStoreMatchesModel(t *testing.T) {
	size := put{guid: "x", app: "a", server: "s1"}.size()
	rapid.Check(t, func(t *rapid.T) {
		b := newPair(pointers.Limits{PerServer: 5, PerObject: 3, PerNode: 8, Bytes: rapid.SampledFrom([]int{5 * size, 1 << 20}).Draw(t, "bytes")})
		t.Repeat(map[string]func(*rapid.T){
			"put": b.put, "put many": b.putMany, "renew": b.renew, "add outgoing": b.addOutgoing, "add outgoing again": b.addOutgoing, "remove placement": b.removePlacement, "extend": b.extend, "forget branch": b.forgetBranch,
			"hide": b.hide, "rank last": b.rankLast, "restore": b.restore, "expire": b.expire,
			"wait": func(t *rapid.T) {
				b.now = b.now.Add(time.Duration(rapid.IntRange(0, 2500).Draw(t, "ms")) * time.Millisecond)
			},
			"": b.compare,
		})
	})
}

func (b *pair) compare(t *rapid.T) {
	mustCheck(t, b.store)
	servers := make(map[string]bool)
	for _, p := range b.model.list {
		if !p.withdrawn() {
			servers[p.server] = true
		}
	}
	if b.store.Len() != len(b.model.list) || b.store.Stats().Servers != len(servers) {
		t.Fatalf("%d pointers, %+v; model has %d of %v", b.store.Len(), b.store.Stats(), len(b.model.list), servers)
	}
	for _, name := range []string{"s0", "s1", "s2", "s3"} {
		if known := b.store.Server(wire.ServerRefTo(named(name))) != nil; known != b.model.known()[name] {
			t.Fatalf("%s is known: %v", name, known)
		}
	}
	for _, p := range b.model.list {
		b.compareLive(t, p.key())
		b.compareHeld(t, p)
	}
	b.compareBranches(t)
	at, ok := b.store.NextExpiry()
	if want, wantOK := b.model.next(); at != want || ok != wantOK {
		t.Fatalf("next expiry %v, %v; model says %v, %v", at, ok, want, wantOK)
	}
	b.checkChangeTracking(t)
}

func (b *pair) compareLive(t *rapid.T, key pointers.Key) {
	want := modelServers(b.model.live(key, b.now))
	for limit := range 4 {
		if got := servers(b.store.Live(key, b.now, limit)); !slices.Equal(got, want[:min(len(want), limit)]) {
			t.Fatalf("live %v: %v, model says %v", key, got, want)
		}
	}
}

func (b *pair) compareHeld(t *rapid.T, p *modelPointer) {
	held := b.store.Find(p.key(), named(p.server))
	if held == nil || held.State != p.state || held.Expires() != p.expires || held.Deadline() != b.model.deadline(p) || mono.Time(held.Latency) != p.latency {
		t.Fatalf("held %v, model has %+v until %v", held, p, b.model.deadline(p))
	}
	places := make(map[place]bool)
	for _, l := range held.PlacementList() {
		places[placeOf(l)] = true
		onward := slices.Contains(slices.Collect(held.NextHops(l.Salt, l.Roots)), l)
		if want := l.CurrentBranch().Out && l.CurrentBranch().Copy == wire.Copy_COPY_PATH; onward != want {
			t.Fatalf("NextHops of %v contains %v: %v", held, l, onward)
		}
		if came := held.OnPath(l.Salt, l.Roots); !l.CurrentBranch().Out && l.CurrentBranch().Copy == wire.Copy_COPY_PATH && !came {
			t.Fatalf("%v is not on the path of salt %d", held, l.Salt)
		}
	}
	if len(held.PlacementList()) != len(p.places) || !maps.Equal(places, p.places) {
		t.Fatalf("%v has placements %v, model says %v", held, places, p.places)
	}
	b.compareProofs(t, held, p)
}

// compareProofs checks that held has proofs for the same salts as in the model, and that OpenSingle
// accepts its proof.
func (b *pair) compareProofs(t *rapid.T, held *pointers.Pointer, p *modelPointer) {
	for salt := range batchRoots {
		if slice, _ := held.SliceForSalt(salt); (slice != nil) != p.proven[salt+1] {
			t.Fatalf("%v has a proof under salt %d: %v, model says %v", held, salt, slice != nil, p.proven)
		}
	}
	rec, err := held.Record().Batch()
	if err != nil {
		t.Fatal(err)
	}
	proof, under := held.Proof()
	if d, err := pointers.OpenSingle(idspace.Hex, held.Record(), rec, uint32(under), proof); err != nil || d.Key() != held.Key() {
		t.Fatalf("proof of %v opens as %v: %v", held, d.Key(), err)
	}
}

// compareBranches checks that the Store and the model have the same branches, deadlines and
// digests, and that Emptied returns only outgoing branches.
func (b *pair) compareBranches(t *rapid.T) {
	for of, until := range b.model.in {
		in, want := b.branch(of, false), until
		if in == nil || in.Deadline() != want {
			t.Fatalf("branch %+v is %v, its deadline %v", of, in, want)
		}
		b.compareDigest(t, of, in)
	}
	for of := range b.model.out {
		out := b.branch(of, true)
		if out == nil {
			t.Fatalf("branch %+v is missing", of)
		}
		b.compareDigest(t, of, out)
	}
	all := 0
	for server := range b.model.known() {
		all += len(b.store.Server(wire.ServerRefTo(named(server))).Branches())
	}
	if all != len(b.model.in)+len(b.model.out) {
		t.Fatalf("%d branches, model has %d and %d", all, len(b.model.in), len(b.model.out))
	}
	for _, empty := range b.store.Branches.Emptied() {
		if !empty.Out {
			t.Fatal("Emptied returned an incoming branch")
		}
	}
}

func (b *pair) compareDigest(t *rapid.T, of modelBranch, branch *pointers.Branch) {
	sum, count := b.model.digest(of, branch.Out)
	if gotCount, got := branch.Digest(); got != sum || gotCount != count || branch.Len() != int(count) {
		t.Fatalf("digest of %+v is %d %v, model says %d %v", of, gotCount, got, count, sum)
	}
}

// snapshot records the store's contents, its change counter and the digests of its outgoing
// branches.
type snapshot struct {
	contents string
	changes  uint64
	digests  map[*pointers.Branch]wire.Sum
}

// checkChangeTracking checks that any modification since the last snapshot has increased
// Store.Changes, and that each outgoing branch with a new digest is marked as Changed.
func (b *pair) checkChangeTracking(t *rapid.T) {
	last, now := b.last, snapshot{changes: b.store.Changes(), digests: make(map[*pointers.Branch]wire.Sum)}
	for _, p := range b.store.Sorted() {
		now.contents += fmt.Sprint(p, p.Expires(), ";")
	}
	if now.contents != last.contents && now.changes == last.changes {
		t.Fatalf("%s became %s, and no change was counted", last.contents, now.contents)
	}
	for of := range b.model.out {
		out := b.branch(of, true)
		_, sum := out.Digest()
		if before, known := last.digests[out]; !out.Changed && (!known || before != sum) {
			t.Fatalf("the branch %+v has a new digest but is not marked as changed", of)
		}
		now.digests[out], out.Changed = sum, false // as if the digest had been sent to the peer
	}
	b.last = now
}

func servers(list []*pointers.Pointer) (ids []idspace.ID) {
	for _, p := range list {
		ids = append(ids, p.Server.ID)
	}
	return ids
}

func modelServers(list []*modelPointer) (ids []idspace.ID) {
	for _, p := range list {
		ids = append(ids, named(p.server))
	}
	return ids
}

func TestServerKeepsNewestNodeRecord(t *testing.T) {
	s := pointers.New(idspace.ID{}, pointers.Limits{})
	for version, guid := range []string{"x", "y", "z"} {
		d := longLived(guid, "s").deposit(t, s)
		d.Server = updateServer(t, s, "s", uint64([]int{2, 3, 1}[version]))
		s.Put(d, 0)
	}
	for p := range s.All() {
		n, err := p.Server.Record.Node()
		if err != nil || n.Version != 3 {
			t.Fatalf("%v has the node record of version %d, %v", p, n.Version, err)
		}
	}
	if got := s.Stats().Servers; got != 1 {
		t.Fatalf("%d servers", got)
	}
}

func TestAnchorFollowsNewestRecord(t *testing.T) {
	s := pointers.New(idspace.ID{}, pointers.Limits{})
	sv := mustPut(t, s, longLived("x", "s"), 0, pointers.Stored).Pointer.Server
	s.UpdateServer(named("s"), sv.Record, &wire.NodeRecord{Generation: 1, Version: 2})
	if _, ok := sv.Anchor(); ok {
		t.Error("a record without a lease has an anchor")
	}
	first, second := lease.Token{1}, lease.Token{2}
	for _, c := range []struct {
		version uint64
		brings  lease.Token
		want    lease.Token
	}{{3, first, first}, {5, second, second}, {4, first, second}} {
		s.UpdateServer(named("s"), sv.Record, &wire.NodeRecord{Generation: 1, Version: c.version, Lease: c.brings[:]})
		if got, ok := sv.Anchor(); !ok || got != c.want {
			t.Errorf("after version %d the anchor is %v, %v", c.version, got, ok)
		}
	}
}

func TestServerIsDeletedWhenUnused(t *testing.T) {
	s := pointers.New(idspace.ID{}, pointers.Limits{})
	updateServer(t, s, "s", 1)
	if s.Server(wire.ServerRefTo(named("s"))) != nil {
		t.Fatal("UpdateServer registered a server without pointers")
	}
	p := mustPut(t, s, longLived("x", "s"), 0, pointers.Stored).Pointer
	l, _ := s.AddOutgoing(p, named("next"), wire.Copy_COPY_PATH, 0, 1)
	out := l.CurrentBranch()
	s.RemovePlacement(p.PlacementList()[0])
	if s.Len() != 0 || s.Server(wire.ServerRefTo(named("s"))) == nil {
		t.Fatal("the server was deleted before the next hop was notified")
	}
	if emptied := s.Branches.Emptied(); len(emptied) != 1 || emptied[0] != out || len(s.Branches.Emptied()) != 0 {
		t.Fatalf("emptied: %v", emptied)
	}
	mustCheck(t, s)
	s.Branches.Forget(out)
	if s.Server(wire.ServerRefTo(named("s"))) != nil {
		t.Fatal("a server without pointers or branches was not deleted")
	}
	mustCheck(t, s)
}

func TestForgetBranchKeepsNonEmptyBranch(t *testing.T) {
	s := pointers.New(idspace.ID{}, pointers.Limits{})
	p := mustPut(t, s, longLived("x", "s"), 0, pointers.Stored).Pointer
	l, _ := s.AddOutgoing(p, named("next"), wire.Copy_COPY_PATH, 0, 1)
	s.Branches.Forget(l.CurrentBranch())
	s.Branches.Forget(p.PlacementList()[0].CurrentBranch())
	mustCheck(t, s)
	if len(p.Server.Branches()) != 2 {
		t.Fatalf("branches %v", p.Server.Branches())
	}
}

// BranchTable.Emptied must return an outgoing branch whatever caused it to become empty, so that
// the neighbor can be notified.
func TestEmptiedReportsEveryCause(t *testing.T) {
	for name, c := range map[string]struct {
		d   put
		end func(*pointers.Store, *pointers.Pointer)
	}{
		"branch expires": {put{until: 5, left: time.Hour}, func(s *pointers.Store, _ *pointers.Pointer) { s.Expire(5, 9) }},
		"record expires": {put{until: mono.Time(time.Hour), left: 5}, func(s *pointers.Store, _ *pointers.Pointer) {
			s.Expire(5, 9)
		}},
		"Put finds it expired": {put{until: mono.Time(time.Hour), left: 5}, func(s *pointers.Store, p *pointers.Pointer) {
			s.Put(put{guid: "x", app: "a", server: "s1", from: "peer"}.deposit(t, s), 5)
		}},
		"evicted": {put{until: mono.Time(time.Hour), left: time.Hour, latency: time.Second}, func(s *pointers.Store, _ *pointers.Pointer) {
			s.Put(longLived("x", "s2").deposit(t, s), 5)
		}},
		"next hop changes": {put{until: mono.Time(time.Hour), left: time.Hour}, func(s *pointers.Store, p *pointers.Pointer) {
			s.AddOutgoing(p, named("another"), wire.Copy_COPY_PATH, 0, 1)
			s.RemovePlacement(slices.Collect(p.NextHops(0, 1))[0])
		}},
	} {
		s := pointers.New(idspace.ID{}, pointers.Limits{PerObject: 1})
		c.d.guid, c.d.app, c.d.server, c.d.from = "x", "a", "s1", "peer"
		p := mustPut(t, s, c.d, 0, pointers.Stored).Pointer
		l, _ := s.AddOutgoing(p, named("next"), wire.Copy_COPY_PATH, 0, 1)
		out := l.CurrentBranch()
		c.end(s, p)
		mustCheck(t, s)
		if out.Len() != 0 || !slices.Contains(s.Branches.Emptied(), out) {
			t.Errorf("%s: %d pointers, not listed", name, out.Len())
		}
	}
}

func TestCursorSurvivesDeletions(t *testing.T) {
	s := pointers.New(idspace.ID{}, pointers.Limits{})
	for i := range 100 {
		d := longLived(fmt.Sprint(i), "s")
		d.left = time.Duration(1+i%7) * time.Second
		s.Put(d.deposit(t, s), 0)
	}
	putBatch(t, s, 0, 125)
	seen := make(map[*pointers.Pointer]bool)
	at, steps := s.NewCursor(), 0
	for p := s.Next(&at); p != nil; p = s.Next(&at) {
		seen[p] = true
		steps++
		if steps%10 == 0 {
			s.Expire(mono.Time(time.Duration(steps/10)*time.Second), 3)
			if gone := s.Find(keyOf(fmt.Sprint("object ", steps/2), "a"), named("s1")); gone != nil {
				s.RemovePlacement(gone.PlacementList()[0])
			}
		}
	}
	all := 0
	for p := range s.All() {
		all++
		if !seen[p] {
			t.Fatalf("%v was not seen", p)
		}
	}
	if all != s.Len() || all < 100 || steps > 300 {
		t.Fatalf("%d of %d, after %d steps", all, s.Len(), steps)
	}
}

// TestEvictionKeepsNearAndDiverseServers stores pointers to more servers than one object may have:
// ten near servers, a distant cluster of ten, and one isolated distant server. In both insertion
// orders, the store must keep the nearest server, the isolated one, and at least one of the
// cluster.
func TestEvictionKeepsNearAndDiverseServers(t *testing.T) {
	type server struct {
		name    string
		latency time.Duration
		x       float64
	}
	var all []server
	for i := range 10 {
		all = append(all,
			server{fmt.Sprint("near ", i), time.Duration(10+i) * time.Millisecond, float64(i) / 1000},
			server{fmt.Sprint("heap ", i), time.Duration(200+i) * time.Millisecond, 0.2 + float64(i)/1000})
	}
	all = append(all, server{"beyond", 300 * time.Millisecond, -0.3})
	for _, order := range []string{"as listed", "backwards"} {
		s := pointers.New(named("me"), pointers.Limits{PerObject: 8})
		for _, x := range all {
			p := longLived("x", x.name)
			p.latency = x.latency
			d := p.deposit(t, s)
			d.Server.Coord = wire.Point{Vec: [wire.CoordDims]float64{x.x}, Error: 0.1}.Pack()
			s.Put(d, 0)
		}
		var kept []idspace.ID
		for _, p := range s.Live(longLived("x", "me").key(), 0, 100) {
			kept = append(kept, p.Server.ID)
		}
		has := func(name string) bool { return slices.Contains(kept, named(name)) }
		if len(kept) != 8 || !has("near 0") || !has("near 1") || !has("near 2") || !has("near 3") || !has("beyond") {
			t.Errorf("%s: kept %v", order, kept)
		}
		if !slices.ContainsFunc(all, func(x server) bool { return x.x >= 0.2 && has(x.name) }) {
			t.Errorf("%s: no server of the distant cluster was kept", order)
		}
		slices.Reverse(all)
	}
}
