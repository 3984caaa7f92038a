package placement_test

import (
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"google.golang.org/protobuf/proto"
)

// newFuzzHarness returns a Placer with tight limits that holds pointers of servers s and t,
// received from neighbor b, and serves one object itself.
func newFuzzHarness(t testing.TB) *harness {
	s := newHarness(t, pointers.Limits{PerServer: 4, PerObject: 2, PerNode: 8}, placement.Config{Window: 2, ManyServers: 2})
	for i, name := range []string{"a", "b", "c", "d", "k"} {
		s.addNeighbor(s.ID(name), time.Duration(5+i)*time.Millisecond)
	}
	for _, server := range []string{"s", "t"} {
		for _, object := range []string{"x", "y", "z"} {
			s.placer.OnDeposit(s, s.ID("b"), validDeposit(s, server, object, 1))
		}
	}
	guid := s.ID("x")
	s.step(func() {
		m := &wire.Publish{
			Pointer: envtest.Pointer("me", pointerOf(s, "me", guid, 1)), Server: nodeRecord("me", 1, 1),
			Roots: roots, LeftS: recordS, Pulse: s.placer.Pulse(s.Now()),
		}
		if _, err := s.placer.Arrive(s, placement.Arrival{Publish: m, From: s.Self, Next: s.Self}); err != nil {
			t.Fatal(err)
		}
	})
	s.Drain()
	return s
}

func (s *harness) step(do func()) {
	do()
	if err := s.store.Check(); err != nil {
		s.t.Fatal(err)
	}
}

func pointerOf(s *harness, server string, guid idspace.ID, counter uint64) *wire.BatchRecord {
	id := s.ID(server)
	return &wire.BatchRecord{Guid: guid[:], App: "app", Server: id[:], Generation: 1, Counter: counter, TtlS: recordS}
}

func validDeposit(s *harness, server, object string, counter uint64) *wire.Deposit {
	token := chainOf(server, 1).Token(1)
	m := &wire.Deposit{Server: nodeRecord(server, 1, 1), Pulse: &wire.Pulse{Index: 1, Token: token[:]}}
	for salt := range roots {
		m.Laid = append(m.Laid, &wire.Laid{
			Pointer: envtest.Pointer(server, pointerOf(s, server, s.ID(object), counter)), Salt: uint32(salt), Roots: roots, LeftS: recordS,
		})
	}
	return m
}

// validBatchDeposit returns a deposit with three objects of one batch: two in a part, and one as a
// single pointer with a proof.
func validBatchDeposit(s *harness) *wire.Deposit {
	m := validDeposit(s, "s", "x", 3)
	part, err := batch.Build(idspace.Hex, []idspace.ID{s.ID("x"), s.ID("y"), s.ID("z"), s.ID("k")}, roots)
	if err != nil {
		s.t.Fatal(err)
	}
	rec := pointerOf(s, "s", s.ID("x"), 2)
	part.Commit(rec)
	header := envtest.Pointer("s", rec)
	two := make([][]byte, roots)
	for salt, run := range part.Compact() {
		objects := []idspace.ID{s.ID("x"), s.ID("y")}
		if salt >= 2 {
			objects = objects[:1]
		}
		two[salt] = envtest.Proof(run, objects...)
	}
	m.Parts = []*wire.BatchPart{{Header: header, Lists: two, LeftS: recordS}}
	m.Laid = []*wire.Laid{{Pointer: header, Proof: envtest.Proof(part.Compact()[1], s.ID("z")), Under: 1, Salt: 3, Roots: roots, LeftS: recordS}}
	return m
}

// renewedBatchDeposit extends validBatchDeposit with two renewed headers, the newer one first.
func renewedBatchDeposit(s *harness) *wire.Deposit {
	m := validBatchDeposit(s)
	for _, counter := range []uint64{9, 8} {
		rec, err := m.Parts[0].Header.Batch()
		if err != nil {
			s.t.Fatal(err)
		}
		rec.Counter = counter
		m.Parts = append(m.Parts, &wire.BatchPart{Header: envtest.Pointer("s", rec), LeftS: recordS})
	}
	return m
}

// validDigest returns a digest that matches the pointers of server that neighbor b has stored at
// the Placer.
func validDigest(s *harness, server string, kind wire.Copy) wire.Branch {
	b := wire.Branch{Server: wire.ServerRefTo(s.ID(server)), Copy: kind, Index: 2, Token: chainOf(server, 1).Token(2), Count: 9}
	if sv := s.store.Server(b.Server); sv != nil {
		if held := sv.Branch(s.ID("b"), kind, false); held != nil {
			b.Count, b.Sum = held.Digest()
		}
	}
	return b
}

// fuzzMessage delivers fuzzed messages of one kind from an upstream neighbor, a downstream neighbor
// or a non-neighbor. The store's invariants must hold, and the work caused must stay bounded.
func fuzzMessage(f *testing.F, kind wire.Kind, seeds ...func(*harness) wire.Message) {
	for _, seed := range seeds {
		packed, err := proto.Marshal(seed(newFuzzHarness(f)))
		if err != nil {
			f.Fatal(err)
		}
		for from := range 3 {
			f.Add(packed, packed, uint8(from))
		}
		f.Add([]byte{}, packed, uint8(1))
	}
	f.Fuzz(func(t *testing.T, first, second []byte, from uint8) {
		s := newFuzzHarness(t)
		peer := s.ID([]string{"b", "a", "c", "d", "k", "stranger"}[from%6])
		for _, packed := range [][]byte{first, second, first} {
			if m := decodeAsReceiver(packed, kind); m != nil {
				s.step(func() { dispatch(s.placer, s, peer, m) })
			}
			s.advance(500 * time.Millisecond)
		}
		s.advance(5 * time.Minute)
		s.expireSlowServers(t)
		s.requireBounded(t)
	})
}

// expireSlowServers waits for the longer deadline of the pointers whose tokens have announced the
// slow rate. All other pointers of other servers must have expired already.
func (s *harness) expireSlowServers(t *testing.T) {
	var wait time.Duration
	for p := range s.store.All() {
		if p.Server.ID == s.Self {
			continue
		}
		if p.Server.SlowAfter == 0 {
			t.Fatalf("%v did not expire", p)
		}
		wait = lease.PointerTTL(true)
	}
	s.advance(wait)
}

// decodeAsReceiver passes a protobuf payload through framing and validation, as a receiver would.
// It returns nil if the message is invalid.
func decodeAsReceiver(packed []byte, kind wire.Kind) wire.Message {
	m := wire.New(kind)
	if proto.Unmarshal(packed, m) != nil {
		return nil
	}
	frame, err := wire.AppendFrame(nil, m)
	if err != nil {
		return nil
	}
	return decodeFrame(frame)
}

func (s *harness) advance(d time.Duration) {
	s.Advance(d, func(k env.TimerKey) { s.step(func() { s.placer.OnTimer(s, k) }) })
}

// requireBounded checks that timers, holders and output are bounded, and that all pointers of other
// servers have expired.
func (s *harness) requireBounded(t *testing.T) {
	if s.Timers() > 5 || s.placer.HolderCount() > 5 {
		t.Fatalf("%d timers, %d holders", s.Timers(), s.placer.HolderCount())
	}
	for p := range s.store.All() {
		if p.Server.ID != s.Self {
			t.Fatalf("%v did not expire", p)
		}
	}
	if servers := s.store.Stats().Servers; servers > 1 {
		t.Fatalf("%d servers are kept", servers)
	}
	if done := strings.Count(s.Drain(), "\n"); done > maxLines {
		t.Fatalf("%d lines of output", done)
	}
}

// maxLines is the most lines of test output that one fuzz input may cause. Each input is three
// messages followed by at least five minutes of timers.
const maxLines = 500

func FuzzRefresh(f *testing.F) {
	fuzzMessage(f, wire.KindRefresh, func(s *harness) wire.Message {
		return &wire.Refresh{Seq: 1, Branches: wire.AppendBranch(nil, validDigest(s, "s", wire.Copy_COPY_PATH))}
	}, func(s *harness) wire.Message {
		packed := wire.AppendBranch(nil, wire.Branch{Server: wire.ServerRefTo(s.ID("s"))})
		packed = wire.AppendBranch(packed, wire.Branch{Server: wire.ServerRefTo(s.ID("nobody")), Count: math.MaxUint32})
		return &wire.Refresh{Branches: wire.AppendBranch(packed, validDigest(s, "t", wire.Copy_COPY_HEIR))}
	}, func(s *harness) wire.Message {
		slow := validDigest(s, "t", wire.Copy_COPY_PATH)
		slow.Seldom = true
		return &wire.Refresh{Branches: wire.AppendBranch(nil, slow)}
	}, func(s *harness) wire.Message {
		refs := wire.ServerRefTo(s.ID("s"))
		own := wire.ServerRefTo(s.Self)
		return &wire.Refresh{Dead: append(refs[:], own[:]...), Branches: wire.AppendBranch(nil, validDigest(s, "me", wire.Copy_COPY_PATH))}
	})
}

func FuzzRefreshReply(f *testing.F) {
	names := func(s *harness) (packed []byte) {
		for _, server := range []string{"s", "t", "me", "nobody"} {
			for kind := range wire.Copy_COPY_NEWER + 1 {
				packed = wire.AppendBranchName(packed, wire.BranchName{Server: wire.ServerRefTo(s.ID(server)), Copy: kind})
			}
		}
		return packed
	}
	fuzzMessage(f, wire.KindRefreshReply, func(s *harness) wire.Message {
		return &wire.RefreshReply{Differ: names(s)}
	}, func(s *harness) wire.Message {
		return &wire.RefreshReply{Seq: 7, Differ: names(s), Stale: names(s)}
	})
}

func FuzzListing(f *testing.F) {
	listing := func(s *harness, server string, prints []byte) wire.Message {
		id, token := s.ID(server), chainOf(server, 1).Token(2)
		return &wire.Listing{Server: id[:], High: math.MaxUint64, Prints: prints, Pulse: &wire.Pulse{Index: 2, Token: token[:]}}
	}
	fuzzMessage(f, wire.KindListing, func(s *harness) wire.Message {
		held := s.store.Server(wire.ServerRefTo(s.ID("s"))).Branch(s.ID("b"), wire.Copy_COPY_PATH, false)
		return listing(s, "s", s.fingerprints(held))
	}, func(s *harness) wire.Message { return listing(s, "t", wire.AppendPrint(nil, 42)) },
		func(s *harness) wire.Message { return listing(s, "nobody", wire.AppendPrint(nil, 42)) })
}

func FuzzWanted(f *testing.F) {
	fuzzMessage(f, wire.KindWanted, func(s *harness) wire.Message {
		sv := s.store.Server(wire.ServerRefTo(s.ID("s")))
		m := &wire.Wanted{Server: sv.ID[:]}
		for _, b := range sv.Branches() {
			m.Prints = append(m.Prints, s.fingerprints(b)...)
		}
		return m
	}, func(s *harness) wire.Message { return &wire.Wanted{Server: s.Self[:], Prints: make([]byte, 80)} })
}

func FuzzDeposit(f *testing.F) {
	fuzzMessage(f, wire.KindDeposit,
		func(s *harness) wire.Message { return validDeposit(s, "s", "x", 2) },
		func(s *harness) wire.Message { return validDeposit(s, "u", "x", 1) },
		func(s *harness) wire.Message { return validBatchDeposit(s) },
		func(s *harness) wire.Message { return renewedBatchDeposit(s) },
		func(s *harness) wire.Message { return validDeposit(s, "me", "x", 1) },
		func(s *harness) wire.Message {
			m := validDeposit(s, "t", "y", math.MaxUint64)
			m.Copy = wire.Copy_COPY_NEWER
			return m
		},
		func(s *harness) wire.Message {
			m := validDeposit(s, "s", "z", 1)
			m.Copy, m.Laid = wire.Copy_COPY_HEIR, append(m.Laid, validDeposit(s, "t", "z", 1).Laid...)
			return m
		})
}

// A salted key is computed by dividing by the number of roots, so no deposit may store a pointer
// with none.
func TestDepositWithoutRootsStoresNothing(t *testing.T) {
	s := newFuzzHarness(t)
	single := validDeposit(s, "s", "k", 5).Laid[0].Pointer
	rec := pointerOf(s, "s", s.ID("k"), 5)
	rec.Guid = nil
	rec.Count = 2
	rootless := envtest.Pointer("s", rec)
	valid := validBatchDeposit(s)
	before := s.store.Stats()
	for name, m := range map[string]*wire.Deposit{
		"pointer":                   {Laid: []*wire.Laid{{Pointer: single, LeftS: recordS}}},
		"pointer with a proof":      {Laid: []*wire.Laid{{Pointer: valid.Laid[0].Pointer, Proof: valid.Laid[0].Proof, Under: 1, LeftS: recordS}}},
		"proof for no roots":        {Laid: []*wire.Laid{{Pointer: rootless, Proof: valid.Laid[0].Proof, Roots: roots, LeftS: recordS}}},
		"proof for one object":      {Laid: []*wire.Laid{{Pointer: single, Proof: valid.Laid[0].Proof, Roots: roots, LeftS: recordS}}},
		"part of one":               {Parts: []*wire.BatchPart{{Header: single, Lists: valid.Parts[0].Lists, LeftS: recordS}}},
		"part of one without lists": {Parts: []*wire.BatchPart{{Header: single, LeftS: recordS}}},
		"part without roots":        {Parts: []*wire.BatchPart{{Header: rootless, Lists: valid.Parts[0].Lists, LeftS: recordS}}},
	} {
		m.Server = valid.Server
		m.Pulse = valid.Pulse
		packed, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		if received := decodeAsReceiver(packed, wire.KindDeposit); received != nil {
			s.step(func() { dispatch(s.placer, s, s.ID("b"), received) })
		}
		if after := s.store.Stats(); !reflect.DeepEqual(after, before) {
			t.Errorf("%s: the store changed from %+v to %+v", name, before, after)
		}
	}
}

// outcomeCounter is a Publisher that counts the outcomes reported for each object.
type outcomeCounter map[idspace.ID]int

func (outcomeCounter) OnSought(env.Env, pointers.Key) {}

func (t outcomeCounter) OnPlaced(_ env.Env, _ uint64, guid idspace.ID, _ bool) { t[guid]++ }

// FuzzPlaced delivers invalid, duplicate or no acknowledgements for a batch. The publisher must
// still get exactly one outcome per object and salt, and no acknowledgement may remain pending.
func FuzzPlaced(f *testing.F) {
	fingerprint := wire.AppendPrint(nil, 42)
	f.Add(fingerprint, []byte{}, uint8(0), false)
	f.Add([]byte{}, fingerprint, uint8(1), true)
	f.Add(append(fingerprint, fingerprint...), fingerprint, uint8(2), true)
	f.Fuzz(func(t *testing.T, missing, refused []byte, from uint8, withdrawn bool) {
		s, outcomes := newFuzzHarness(t), make(outcomeCounter)
		s.placer.SetPublisher(outcomes)
		guids := []idspace.ID{s.ID("x"), s.ID("y"), s.ID("z"), s.ID("k")}
		part, err := batch.Build(idspace.Hex, guids, roots)
		if err != nil {
			t.Fatal(err)
		}
		rec := pointerOf(s, "me", guids[0], 2)
		rec.Withdrawn = withdrawn
		part.Commit(rec)
		s.step(func() { s.placer.Serve(s, 2, envtest.Pointer("me", rec), part, s.Now().Add(10*time.Second)) })
		for range 4 {
			s.advance(time.Second)
			asked := s.placer.Expected()
			for _, ask := range slices.Sorted(maps.Keys(asked)) {
				peer := asked[ask]
				if from%3 == 1 {
					peer = s.ID("stranger")
				}
				m := &wire.Placed{Ask: ask, Missing: slices.Clone(missing), Refused: refused}
				for _, guid := range guids[:from%4] {
					p := s.store.Find(pointers.Key{GUID: guid, App: "app"}, s.Self)
					m.Missing = wire.AppendPrint(m.Missing, p.FingerprintForSalt(0, roots))
				}
				packed, err := proto.Marshal(m)
				if err != nil {
					t.Fatal(err)
				}
				if m := decodeAsReceiver(packed, wire.KindPlaced); m != nil {
					s.step(func() { dispatch(s.placer, s, peer, m) })
					s.step(func() { dispatch(s.placer, s, peer, m) })
				}
			}
			if err := s.placer.CheckAcks(); err != nil {
				t.Fatal(err)
			}
		}
		s.advance(5 * time.Minute)
		s.requireBounded(t)
		for _, guid := range guids {
			if outcomes[guid] != roots {
				t.Fatalf("%d outcomes reported for %s", outcomes[guid], guid.Short())
			}
		}
		if owed, expected := s.placer.AckCounts(); owed+expected > 0 {
			t.Fatalf("%d acknowledgements owed, %d expected", owed, expected)
		}
	})
}

// TestRefreshLimitsInvalidTokens sends one Refresh with many invalid lease tokens and then a valid
// one. The Placer must stop verifying and reject the valid token too. The same token must be
// accepted when sent alone.
func TestRefreshLimitsInvalidTokens(t *testing.T) {
	s := newFuzzHarness(t)
	var packed []byte
	for range wire.MaxBranches - 1 {
		wrong := validDigest(s, "s", wire.Copy_COPY_PATH)
		wrong.Token[0] ^= 1
		packed = wire.AppendBranch(packed, wrong)
	}
	good := wire.AppendBranch(nil, validDigest(s, "t", wire.Copy_COPY_PATH))
	count := func(branches []byte) int {
		s.Drain()
		s.placer.OnRefresh(s, s.ID("b"), &wire.Refresh{Seq: 1, Branches: branches})
		return strings.Count(s.Drain(), "stale:t")
	}
	if after, alone := count(append(packed, good...)), count(good); after != 1 || alone != 0 {
		t.Fatalf("valid token reported stale %d times after invalid ones and %d times alone, want 1 and 0", after, alone)
	}
}
