// Package lease lets a server show that it still lives without a new signature. It reveals one
// element of a hash chain, a token, in each period, or in every sixth period where nodes hardly
// ever die (docs/adr/0031-rare-tokens-in-calm-overlays.md).
//
// The server's signed node record names the last element of the chain, the anchor. Hashing token i
// as often as i says gives the anchor. So whoever has token i can check later tokens, but cannot
// make them.
//
// A holder dates tokens by its own clock, and by the newest token of the lease that it has seen. So
// nobody can collect the tokens of a dead server and hand them out slowly.
//
// Invariant: a Seen never goes back to an older token.
//
// Layer 1: imports mono. Packages pointers and placement use it.
package lease

import (
	"crypto/sha256"
	"encoding/binary"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/mono"
)

const (
	// Period is how often a server reveals a token.
	Period = 30 * time.Second
	// Life is how long a pointer counts after its server's newest token was made. The next three
	// tokens may be lost on the way.
	Life = 105 * time.Second
	// Seldom is in which periods a server reveals a token if its neighbors hardly ever die: every
	// sixth.
	Seldom = 6
	// Length is the number of tokens of a chain. They last for 34 hours.
	Length = 4096
	// Size is the size of a token in bytes.
	Size = 20
	// MaxHashesUnsigned is how many hashes the check of a token may take that came without a signed
	// record.
	MaxHashesUnsigned = 64
)

// PointerLife is how long a pointer counts after its server's newest token was made. A server that
// reveals tokens seldom has more time.
func PointerLife(seldom bool) time.Duration {
	if seldom {
		return Seldom * Life
	}
	return Life
}

// every is the distance between the tokens that a Chain keeps. The others are hashed again.
const every = 64

// Token is an element of a chain.
type Token [Size]byte

func (t Token) hash() (next Token) {
	sum := sha256.Sum256(t[:])
	return Token(sum[:Size])
}

// Chain is the secret side of a lease. It never changes.
type Chain struct {
	kept [Length/every + 1]Token // kept[k] is token k·every
}

// New makes the chain for a secret seed.
func New(seed [4]uint64) *Chain {
	var secret [32]byte
	for i, s := range seed {
		binary.BigEndian.PutUint64(secret[8*i:], s)
	}
	sum := sha256.Sum256(secret[:])
	t, c := Token(sum[:Size]), new(Chain)
	for i := Length; ; i-- {
		if i%every == 0 {
			c.kept[i/every] = t
		}
		if i == 0 {
			return c
		}
		t = t.hash()
	}
}

// Anchor is the element that the node record names.
func (c *Chain) Anchor() Token { return c.kept[0] }

// Token returns the token to reveal when the chain is i periods old. After the last one it stays
// the last one.
func (c *Chain) Token(i uint32) Token {
	i = min(i, Length)
	k := (i + every - 1) / every
	t := c.kept[k]
	for range k*every - i {
		t = t.hash()
	}
	return t
}

// Seen is what a holder knows of a server's lease. The zero Seen knows nothing.
type Seen struct {
	anchor Token
	token  Token
	index  uint32
	start  mono.Time // when token 0 was made, by the token that came soonest after it was made
	known  bool
}

// Accept checks token i of the lease with this anchor, remembers it if it is newer, and returns
// when it was made, as far as that is known here. It hashes at most so many times. If the lease is
// another one than before, the former one is forgotten: the caller has checked that the record is
// newer.
func (s *Seen) Accept(anchor Token, i uint32, t Token, now mono.Time, most uint32) (made mono.Time, ok bool) {
	from := *s
	if !s.known || s.anchor != anchor {
		from = Seen{anchor: anchor, token: anchor, start: now, known: true}
	}
	switch {
	case i > Length || max(i, from.index)-min(i, from.index) > most:
		return 0, false
	case i >= from.index:
		ok = follows(t, i-from.index, from.token)
	default:
		ok = follows(from.token, from.index-i, t)
	}
	if !ok {
		return 0, false
	}
	if i >= from.index {
		from.index, from.token = i, t
	}
	from.start = min(from.start, now-mono.Time(i)*mono.Time(Period))
	*s = from
	return s.made(i), true
}

// follows reports whether t is so many tokens after known.
func follows(t Token, steps uint32, known Token) bool {
	for range steps {
		t = t.hash()
	}
	return t == known
}

func (s *Seen) made(i uint32) mono.Time { return s.start + mono.Time(i)*mono.Time(Period) }

// Newest returns the newest token seen; it is not ok if there was none.
func (s *Seen) Newest() (i uint32, t Token, ok bool) { return s.index, s.token, s.known }

// HasAnchor reports whether the lease has this anchor.
func (s *Seen) HasAnchor(anchor Token) bool { return s.known && s.anchor == anchor }
