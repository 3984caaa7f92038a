package lease_test

import (
	"crypto/sha256"
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"pgregory.net/rapid"
)

// refChain is a naive reference implementation of Chain that stores every token.
type refChain [lease.Length + 1]lease.Token

func newRefChain(seed [4]uint64) *refChain {
	var secret [32]byte
	for i := range secret {
		secret[i] = byte(seed[i/8] >> (56 - 8*(i%8)))
	}
	c := new(refChain)
	for i, preimage := lease.Length, secret[:]; i >= 0; i-- {
		sum := sha256.Sum256(preimage)
		c[i] = lease.Token(sum[:lease.Size])
		preimage = c[i][:]
	}
	return c
}

var (
	seedA, seedB = [4]uint64{1, 2, 3, 4}, [4]uint64{1, 2, 3, 5}
	chainA       = newRefChain(seedA)
	chainB       = newRefChain(seedB)
)

func TestChainMatchesReference(t *testing.T) {
	for _, seed := range [][4]uint64{{}, seedA, seedB, {1 << 63, 0, ^uint64(0), 7}} {
		chain, ref := lease.New(seed), newRefChain(seed)
		if chain.Anchor() != ref[0] {
			t.Fatalf("seed %v: wrong anchor", seed)
		}
		for i := range ref {
			if chain.Token(uint32(i)) != ref[i] {
				t.Fatalf("seed %v: wrong token %d", seed, i)
			}
		}
		for _, beyond := range []uint32{lease.Length + 1, 1 << 31, ^uint32(0)} {
			if chain.Token(beyond) != ref[lease.Length] {
				t.Fatalf("seed %v: token %d is not the last", seed, beyond)
			}
		}
	}
}

func TestChainDependsOnEverySeedBit(t *testing.T) {
	seen := make(map[lease.Token]string)
	for word := range 4 {
		for bit := range 64 {
			var seed [4]uint64
			seed[word] = 1 << bit
			name, anchor := fmt.Sprint(seed), lease.New(seed).Anchor()
			if other, known := seen[anchor]; known {
				t.Fatalf("%s and %s have the same anchor", name, other)
			}
			seen[anchor] = name
		}
	}
}

func TestAcceptVerifiesTokens(t *testing.T) {
	var known lease.Seen
	for i := range uint32(lease.Length + 1) {
		if i%lease.MaxHashesUnsigned == 0 {
			mustAccept(t, &known, i, 0)
		}
		for name, c := range map[string]struct {
			index uint32
			token lease.Token
			want  bool
		}{
			"the token":        {i, chainA[i], true},
			"its predecessor":  {i + 1, chainA[i], false},
			"its successor":    {i, chainA[min(i+1, lease.Length)], i == lease.Length},
			"of another chain": {i, chainB[i], false},
			"one bit flipped":  {i, flipped(chainA[i]), false},
			"all zeros":        {i, lease.Token{}, false},
		} {
			s := known
			if _, ok := s.Accept(chainA[0], c.index, c.token, 0, lease.MaxHashesUnsigned); ok != c.want || (!ok && s != known) {
				t.Fatalf("token %d, %s: accepted = %v", i, name, ok)
			}
		}
	}
}

func flipped(t lease.Token) lease.Token {
	t[lease.Size-1] ^= 1
	return t
}

func TestAcceptRejectsIndexBeyondChain(t *testing.T) {
	var s lease.Seen
	for _, i := range []uint32{lease.Length + 1, 1 << 31, ^uint32(0)} {
		if _, ok := s.Accept(chainA[0], i, chainA[lease.Length], 0, ^uint32(0)); ok {
			t.Errorf("token %d of %d was accepted", i, lease.Length)
		}
	}
}

// Accept enforces the hash limit for tokens both after and before the newest known one.
func TestAcceptLimitsHashes(t *testing.T) {
	const from = 1000
	for _, maxHashes := range []uint32{0, 1, lease.MaxHashesUnsigned} {
		for _, far := range []int{-int(maxHashes) - 1, -int(maxHashes), 0, int(maxHashes), int(maxHashes) + 1} {
			var s lease.Seen
			mustAccept(t, &s, from, 0)
			i := uint32(from + far)
			want := far >= -int(maxHashes) && far <= int(maxHashes)
			if _, ok := s.Accept(chainA[0], i, chainA[i], 0, maxHashes); ok != want {
				t.Errorf("%d steps where %d are allowed: accepted = %v", far, maxHashes, ok)
			}
			var fresh lease.Seen
			if _, ok := fresh.Accept(chainA[0], maxHashes+1, chainA[maxHashes+1], 0, maxHashes); ok {
				t.Errorf("%d steps from the anchor where %d are allowed", maxHashes+1, maxHashes)
			}
			if _, ok := fresh.Accept(chainA[0], maxHashes, chainA[maxHashes], 0, maxHashes); !ok {
				t.Errorf("%d steps from the anchor were rejected", maxHashes)
			}
		}
	}
}

func mustAccept(t interface {
	Helper()
	Fatalf(string, ...any)
}, s *lease.Seen, i uint32, now mono.Time) mono.Time {
	t.Helper()
	made, ok := s.Accept(chainA[0], i, chainA[i], now, lease.Length)
	if !ok {
		t.Fatalf("token %d was rejected", i)
	}
	return made
}

func at(d time.Duration) mono.Time { return mono.Time(d) }

func TestAcceptEstimatesIssueTime(t *testing.T) {
	var s lease.Seen
	for _, c := range []struct {
		now  time.Duration
		i    uint32
		want time.Duration
		why  string
	}{
		{100 * time.Second, 3, 100 * time.Second, "the first token is dated by its arrival"},
		{131 * time.Second, 4, 130 * time.Second, "a late token is dated by its predecessor"},
		{150 * time.Second, 5, 150 * time.Second, "an early token shows that its predecessors were delayed"},
		{150 * time.Second, 4, 120 * time.Second, "the correction also applies to repeated tokens"},
		{999 * time.Second, 0, 0, "the anchor was issued when the lease began"},
	} {
		if got := mustAccept(t, &s, c.i, at(c.now)); got != at(c.want) {
			t.Errorf("token %d at %v was issued at %v, want %v: %s", c.i, c.now, got, c.want, c.why)
		}
	}
	if i, token, ok := s.Newest(); !ok || i != 5 || token != chainA[5] {
		t.Errorf("newest token is %d, %v", i, ok)
	}
}

// An attacker replays a dead server's old tokens, one per period. A pointer holder that received
// the server's last token on time must still compute the true issue time of each replayed token.
// The replay then extends no pointer's lifetime.
func TestReplayDoesNotExtendLease(t *testing.T) {
	const last = 40
	death := at(last * lease.Period)
	var s lease.Seen
	mustAccept(t, &s, last, death)
	for i := uint32(1); i <= last; i++ {
		now := death.Add(time.Duration(i) * lease.Period)
		if made := mustAccept(t, &s, i, now); made != at(time.Duration(i)*lease.Period) {
			t.Fatalf("token %d, replayed at %v, was issued at %v", i, now, made)
		}
	}
	for now := death; now < death.Add(24*time.Hour); now = now.Add(lease.Period) {
		if made := mustAccept(t, &s, last, now); made.Add(lease.TTL) > death.Add(lease.TTL) {
			t.Fatalf("at %v the last token keeps pointers valid until %v", now, made.Add(lease.TTL))
		}
	}
}

// A pointer holder that has not seen the lease before cannot tell that replayed tokens are old.
// Once it receives a token from further along the chain, it must correct the issue times of all
// earlier tokens.
func TestReplayIsCorrectedByNewerToken(t *testing.T) {
	var s lease.Seen
	for i := range uint32(10) {
		mustAccept(t, &s, i, at(time.Hour+time.Duration(i)*lease.Period))
	}
	made := mustAccept(t, &s, 40, at(time.Hour+10*lease.Period))
	if again := mustAccept(t, &s, 11, at(time.Hour+11*lease.Period)); again != made.Add(-29*lease.Period) {
		t.Errorf("token 11 was issued %v before token 40", made.Sub(again))
	}
}

func TestAcceptReplacesLease(t *testing.T) {
	var s lease.Seen
	mustAccept(t, &s, 700, at(time.Second))
	if s.HasAnchor(chainB[0]) || !s.HasAnchor(chainA[0]) {
		t.Fatal("HasAnchor reports the wrong lease")
	}
	if _, ok := s.Accept(chainB[0], 3, chainA[3], at(time.Minute), lease.Length); ok || !s.HasAnchor(chainA[0]) {
		t.Fatal("an invalid token of another lease changed the state")
	}
	made, ok := s.Accept(chainB[0], 3, chainB[3], at(time.Minute), 3)
	if !ok || made != at(time.Minute) || !s.HasAnchor(chainB[0]) || s.HasAnchor(chainA[0]) {
		t.Fatalf("the first token of another lease: %v, %v", made, ok)
	}
	if i, token, ok := s.Newest(); !ok || i != 3 || token != chainB[3] {
		t.Fatalf("newest token is %d, %v", i, ok)
	}
	if new(lease.Seen).HasAnchor(lease.Token{}) {
		t.Error("the zero Seen has an anchor")
	}
}

// refSeen is a naive reference implementation of Seen that records the arrival of every token.
type refSeen struct {
	chain    *refChain
	evidence []evidence
}

type evidence struct {
	index uint32
	at    mono.Time
}

func (s *refSeen) newest() (newest uint32) {
	for _, ev := range s.evidence {
		newest = max(newest, ev.index)
	}
	return newest
}

// accept returns the result that Seen.Accept should have for token i of chain c.
func (s *refSeen) accept(c *refChain, i uint32, t lease.Token, now mono.Time, maxHashes uint32) (issued mono.Time, ok bool) {
	from := *s
	if from.chain != c {
		from = refSeen{chain: c}
	}
	far := int(i) - int(from.newest())
	if i > lease.Length || far > int(maxHashes) || -far > int(maxHashes) || t != c[i] {
		return 0, false
	}
	from.evidence = append(from.evidence, evidence{i, now})
	*s = from
	issued = now
	// Token j was issued no later than it arrived, and token i was issued i-j periods after it.
	for _, ev := range s.evidence {
		issued = min(issued, ev.at+(mono.Time(i)-mono.Time(ev.index))*mono.Time(lease.Period))
	}
	return issued, true
}

func TestSeenMatchesReference(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var seen lease.Seen
		var ref refSeen
		now := mono.Time(rapid.Int64Range(0, 1<<50).Draw(t, "now"))
		chains := map[string]*refChain{"a": chainA, "b": chainB}
		for range rapid.IntRange(1, 40).Draw(t, "tokens") {
			now += mono.Time(rapid.Int64Range(0, int64(3*lease.Period)).Draw(t, "pause"))
			near := uint32(0)
			if ref.chain != nil {
				near = ref.newest()
			}
			i := rapid.OneOf(
				rapid.Uint32Range(near-min(near, 3), near+3), rapid.Uint32Range(0, lease.Length+2), rapid.Uint32(),
			).Draw(t, "index")
			of := chains[rapid.SampledFrom([]string{"a", "a", "a", "b"}).Draw(t, "chain")]
			token := of[min(i, lease.Length)]
			switch rapid.IntRange(0, 5).Draw(t, "wrong") {
			case 0:
				token = flipped(token)
			case 1:
				token = of[rapid.Uint32Range(0, lease.Length).Draw(t, "another")]
			}
			maxHashes := rapid.SampledFrom([]uint32{0, 1, lease.MaxHashesUnsigned, lease.Length}).Draw(t, "most")
			before := seen
			got, ok := seen.Accept(of[0], i, token, now, maxHashes)
			want, wantOK := ref.accept(of, i, token, now, maxHashes)
			if got != want || ok != wantOK {
				t.Fatalf("token %d at %v: %v, %v; want %v, %v", i, now, got, ok, want, wantOK)
			}
			if got > now || (!ok && seen != before) {
				t.Fatalf("token %d at %v: issued at %v, ok %v, %v became %v", i, now, got, ok, before, seen)
			}
			if ref.chain != nil {
				if i, token, ok := seen.Newest(); !ok || i != ref.newest() || token != ref.chain[i] || !seen.HasAnchor(ref.chain[0]) {
					t.Fatalf("newest token is %d, want %d", i, ref.newest())
				}
			}
		}
	})
}

func FuzzAccept(f *testing.F) {
	f.Add(uint32(7), chainA[7][:], int64(time.Hour), uint32(lease.MaxHashesUnsigned))
	f.Add(uint32(6), chainA[6][:], int64(0), uint32(0))
	f.Add(uint32(1<<31), chainB[1][:], int64(-1), ^uint32(0))
	f.Fuzz(func(t *testing.T, i uint32, token []byte, now int64, maxHashes uint32) {
		if len(token) != lease.Size || now < 0 || now > 1<<60 {
			return
		}
		var s lease.Seen
		mustAccept(t, &s, 6, mono.Time(now))
		before := s
		made, ok := s.Accept(chainA[0], i, lease.Token(token), mono.Time(now), maxHashes)
		switch {
		case ok && (i > lease.Length || lease.Token(token) != chainA[i]):
			t.Fatalf("%x was accepted as token %d", token, i)
		case ok && (made > mono.Time(now) || i > 6+maxHashes):
			t.Fatalf("token %d at %d was issued at %d", i, now, made)
		case !ok && s != before:
			t.Fatal("a rejected token changed the state")
		}
	})
}

func BenchmarkNew(b *testing.B) {
	b.ReportAllocs()
	for b.Loop() {
		lease.New(seedA)
	}
}

func BenchmarkToken(b *testing.B) {
	c := lease.New(seedA)
	for i := uint32(0); b.Loop(); i++ {
		c.Token(i % lease.Length)
	}
}

func BenchmarkAcceptOneStep(b *testing.B) {
	var s lease.Seen
	b.ReportAllocs()
	for i := uint32(0); b.Loop(); i++ {
		if i%lease.Length == 0 {
			s = lease.Seen{}
		}
		n := i%lease.Length + 1
		if _, ok := s.Accept(chainA[0], n, chainA[n], 0, 1); !ok {
			b.Fatalf("token %d was rejected", n)
		}
	}
}
