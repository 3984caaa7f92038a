// Package lease lets a server prove that it is still alive without signing anything. The server
// reveals one element of a hash chain, a lease token, per period, or every sixth period in a
// low-churn overlay (docs/design/pointers.md#lease-tokens).
//
// The server's signed node record contains the end of the chain, the anchor. Hashing token i
// exactly i times yields the anchor. A node that has token i can therefore verify later tokens, but
// cannot compute them.
//
// A holder estimates when each token was issued from its own clock and the earliest-arriving token
// of the lease. An attacker therefore gains nothing by collecting a dead server's tokens and
// replaying them slowly.
//
// Invariant: within one lease, the newest token of a Seen never moves backward.
package lease

import (
	"crypto/sha256"
	"encoding/binary"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// Period is the interval at which a server reveals tokens.
	Period = 30 * time.Second
	// TTL is how long a pointer stays valid after its server's newest token was issued. Three more
	// tokens are due within this time, so the pointer survives the loss of two.
	TTL = 105 * time.Second
	// SlowRatePeriods is the number of periods between two tokens at the slow rate. A server uses the
	// slow rate if its neighbors rarely fail.
	SlowRatePeriods = 6
	// MaxPointerTTL is how long a holder that gets no further token may store a pointer: the lifetime
	// of the last token, and one period to notice its expiry.
	MaxPointerTTL = SlowRatePeriods*TTL + Period
	// Length is the number of tokens in a chain, which is enough for 34 hours.
	Length = 4096
	// Size is the size of a token in bytes.
	Size = 20
	// MaxHashesUnsigned is the maximum number of hashes computed to verify a token that arrives
	// without a signed node record.
	MaxHashesUnsigned = 64
)

// PointerTTL returns how long a pointer stays valid after its server's newest token was issued.
// seldom reports whether the server uses the slow token rate.
func PointerTTL(seldom bool) time.Duration {
	if seldom {
		return SlowRatePeriods * TTL
	}
	return TTL
}

// checkpointInterval is the distance between the tokens that a Chain stores. The tokens in between
// are recomputed on demand.
const checkpointInterval = 64

// Token is one element of a hash chain.
type Token [Size]byte

func (t Token) hash() (next Token) {
	sum := sha256.Sum256(t[:])
	return Token(sum[:Size])
}

// Chain is the server's secret hash chain. It is immutable.
type Chain struct {
	checkpoints [Length/checkpointInterval + 1]Token // checkpoints[k] is token k*checkpointInterval
}

// New derives a chain from a secret seed.
func New(seed [4]uint64) *Chain {
	var secret [32]byte
	for i, s := range seed {
		binary.BigEndian.PutUint64(secret[8*i:], s)
	}
	sum := sha256.Sum256(secret[:])
	t, c := Token(sum[:Size]), new(Chain)
	for i := Length; ; i-- {
		if i%checkpointInterval == 0 {
			c.checkpoints[i/checkpointInterval] = t
		}
		if i == 0 {
			return c
		}
		t = t.hash()
	}
}

// Anchor returns token 0, which the server publishes in its node record.
func (c *Chain) Anchor() Token { return c.checkpoints[0] }

// Token returns the token to reveal i periods after the start of the lease. For i > Length it
// returns the last token.
func (c *Chain) Token(i uint32) Token {
	i = min(i, Length)
	k := (i + checkpointInterval - 1) / checkpointInterval
	t := c.checkpoints[k]
	for range k*checkpointInterval - i {
		t = t.hash()
	}
	return t
}

// Seen tracks the lease tokens that a pointer holder has received from one server. The zero value
// has seen no tokens.
type Seen struct {
	anchor Token
	token  Token
	index  uint32
	start  mono.Time // upper bound on the time at which token 0 was issued
	known  bool
}

// Accept verifies that t is token i of the lease with the given anchor, computing at most maxHashes
// hashes. It stores t if t is the newest token so far, and returns the latest time at which t can
// have been issued.
//
// A valid token with a different anchor replaces the previous lease. The caller must therefore have
// checked that such an anchor comes from a newer node record.
func (s *Seen) Accept(anchor Token, i uint32, t Token, now mono.Time, maxHashes uint32) (issued mono.Time, ok bool) {
	from := *s
	if !s.known || s.anchor != anchor {
		from = Seen{anchor: anchor, token: anchor, start: now, known: true}
	}
	switch {
	case i > Length || max(i, from.index)-min(i, from.index) > maxHashes:
		return 0, false
	case i >= from.index:
		ok = follows(t, i-from.index, from.token)
		from.index, from.token = i, t
	default:
		ok = follows(from.token, from.index-i, t)
	}
	if !ok {
		return 0, false
	}
	from.start = min(from.start, now-mono.Time(i)*mono.Time(Period))
	*s = from
	return s.issuedAt(i), true
}

// follows reports whether t comes exactly steps tokens after known.
func follows(t Token, steps uint32, known Token) bool {
	for range steps {
		t = t.hash()
	}
	return t == known
}

func (s *Seen) issuedAt(i uint32) mono.Time { return s.start + mono.Time(i)*mono.Time(Period) }

// Newest returns the newest accepted token and its index. ok is false if there is none.
func (s *Seen) Newest() (i uint32, t Token, ok bool) { return s.index, s.token, s.known }

// HasAnchor reports whether s is tracking the lease with the given anchor.
func (s *Seen) HasAnchor(anchor Token) bool { return s.known && s.anchor == anchor }
