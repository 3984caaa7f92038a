package tapestry

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"strings"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// An ID identifies a node or an object. It has 160 bits and is written as 40 hex digits. It is a
// [20]byte with these methods:
//
//	IsZero() bool
//	MarshalText() ([]byte, error)
//	Short() string   // the first digits, for logs
//	String() string  // all 40 digits
//	UnmarshalText([]byte) error
type ID = idspace.ID

// A GUID identifies an object.
type GUID = ID

// An AppID names an application, in 1 to 128 bytes of UTF-8. Applications that share an overlay do
// not see each other's objects or messages.
type AppID string

// ParseID parses the 40 hex digits of an ID.
func ParseID(s string) (ID, error) { return idspace.Parse(s) }

// ParseGUID parses an object identifier: a GUID of 40 hex digits, a SHA-256, a CID, or a multihash
// in hex or base58 with a digest of at least 8 bytes. It also accepts common pasted forms:
// surrounding quotes or spaces, a 0x prefix, /ipfs/CID, ipfs://CID and gateway URLs. An identifier
// may have up to 350 characters in base58 or base36, and 8192 in other bases.
//
// A SHA-256 is 64 hex digits, "sha256:HEX" or "sha256-BASE64". Its GUID is that of [GUIDFromBytes]
// for the same content. A multihash or a CID with that digest has another; see [GUIDFromMultihash].
func ParseGUID(s string) (GUID, error) {
	g, err := parseGUID(s)
	if err == nil {
		return g, nil
	}
	if inner := input.Identifier(s); inner != s {
		if g, err := parseGUID(inner); err == nil {
			return g, nil
		}
	}
	return GUID{}, err
}

func parseGUID(s string) (GUID, error) {
	if sum, ok := input.SHA256(s); ok {
		return GUID(sum[:idspace.Size]), nil
	}
	if err := input.CheckIdentifier(s); err != nil {
		return GUID{}, err
	}
	if g, err := ParseID(s); err == nil {
		return g, nil
	}
	if c, err := cid.Decode(s); err == nil {
		return GUIDFromMultihash(c.Hash()), nil
	}
	if isBareHash(s) {
		return GUID{}, fmt.Errorf("%q is a hash that does not say of which kind it is: write a hash other than SHA-256 as a multihash", s)
	}
	if m, err := multihash.FromHexString(s); err == nil && !isShort(m) {
		return GUIDFromMultihash(m), nil
	}
	if len(s) > input.MaxBase58 {
		return GUID{}, fmt.Errorf("%s is not a CID, and too long for a GUID or a multihash", input.Excerpt(s))
	}
	if m, err := multihash.FromB58String(s); err == nil && !isShort(m) {
		return GUIDFromMultihash(m), nil
	}
	return GUID{}, fmt.Errorf("%q is neither a GUID of 40 hex digits nor a SHA-256 nor a CID nor a multihash", s)
}

// isBareHash reports whether s looks like a hex MD5 or SHA-2 digest. The multihashes of these have
// other lengths, because they start with a type prefix. Without this check, a few bare digests
// would parse as multihashes by chance.
func isBareHash(s string) bool {
	switch len(s) {
	case 32, 56, 96, 128:
		_, err := hex.DecodeString(s)
		return err == nil
	}
	return false
}

// minDigest is the least number of bytes in the digest of a multihash outside a CID.
const minDigest = 8

// isShort reports whether m is likelier a name or the start of an ID. One such word in a few
// hundred is a well-formed multihash.
func isShort(m multihash.Multihash) bool {
	d, err := multihash.Decode(m)
	return err != nil || d.Length < minDigest
}

// GUIDFromBytes derives a GUID from an object's name or content. The GUID is the first 160 bits of
// the SHA-256 of b.
func GUIDFromBytes(b []byte) GUID { return idspace.Hash(b) }

// GUIDFromReader is like [GUIDFromBytes], but streams its input from r.
func GUIDFromReader(r io.Reader) (GUID, error) {
	h := sha256.New()
	if _, err := io.Copy(h, r); err != nil {
		return GUID{}, err
	}
	return GUID(h.Sum(nil)[:idspace.Size]), nil
}

// GUIDFromMultihash returns the GUID of the content with the multihash m.
func GUIDFromMultihash(m multihash.Multihash) GUID { return idspace.Hash(m) }

// NodeIDFromPeer returns the ID of the node that runs on the libp2p host p. The ID is a hash of the
// peer ID, so a node cannot freely choose its position in the overlay.
func NodeIDFromPeer(p peer.ID) ID { return overlay.IDOf(p) }

// A Prefix selects the nodes whose IDs begin with a sequence of hex digits. The zero Prefix selects
// all nodes.
type Prefix struct {
	id     ID // the digits, padded with zeros
	digits int
}

// Everybody is the empty prefix, which selects all nodes.
var Everybody Prefix

// ParsePrefix parses up to 40 hex digits. For example, "3f" selects the nodes whose IDs begin with
// 3f, and "" selects all nodes.
func ParsePrefix(s string) (Prefix, error) {
	limit := idspace.Hex.Digits()
	if len(s) > limit {
		return Prefix{}, fmt.Errorf("prefix of %d hex digits, at most %d", len(s), limit)
	}
	id, err := ParseID(s + strings.Repeat("0", limit-len(s)))
	if err != nil {
		return Prefix{}, fmt.Errorf("prefix %q: want up to %d hex digits", s, limit)
	}
	return Prefix{id, len(s)}, nil
}

// PrefixOf returns the prefix made of the first digits hex digits of id. digits must be from 0 to
// 40.
func PrefixOf(id ID, digits int) (Prefix, error) {
	p, err := overlay.PrefixOf(id, digits)
	return Prefix{p.ID, p.Digits}, err
}

// String returns the hex digits of the prefix.
func (p Prefix) String() string { return p.id.String()[:p.digits] }

// MarshalText encodes the prefix as [Prefix.String] does.
func (p Prefix) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText decodes the prefix as [ParsePrefix] does.
func (p *Prefix) UnmarshalText(b []byte) (err error) {
	*p, err = ParsePrefix(string(b))
	return err
}

// Covers reports whether id begins with p.
func (p Prefix) Covers(id ID) bool { return idspace.Hex.CommonPrefix(p.id, id) >= p.digits }

func (p Prefix) internal() overlay.Prefix { return overlay.Prefix{ID: p.id, Digits: p.digits} }

func keyOf(g GUID, app AppID) pointers.Key { return pointers.Key{GUID: g, App: string(app)} }
