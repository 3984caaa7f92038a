package messages

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// A private message and its reply are sealed in boxes, which only the two ends can make or open
// (docs/protocol/objects.md §7.4). They keep their routes, and the hops still see the sender, the
// destination, the application and the object. A private message to a node whose key is unknown
// crosses only the direct link, which libp2p encrypts.

// A Sealer holds the keys of this node and of others.
type Sealer interface {
	// Key returns this node's public key.
	Key() []byte
	// IsOwnKey reports whether the node's ID derives from Key. If not, only a signature proves it.
	IsOwnKey() bool
	// To returns the box that this node shares with another, or nil if that node has none. record is
	// a verified record of it, or nil.
	To(node idspace.ID, record *wire.SignedRecord) env.Box
	// From returns the box that this node shares with the owner of a key, or nil if it is malformed.
	From(key []byte) env.Box
}

// A seal is a box for one call. The zero value leaves the message and its reply in the clear.
type seal struct {
	box     env.Box
	context []byte
}

// The first byte of a box's content. Without it, a message could be returned as its own reply,
// and a refusal as an empty reply.
const (
	sealedMessage byte = iota
	sealedReply
	sealedRefusal // Without it, a node of release 0.11.0 probes the node that has refused.
)

// contextSize is the number of bytes of a hash that tie a box to its call.
const contextSize = 16

// newSeal returns the seal of the message m, which needs only its key, object and application.
func (c *Carrier) newSeal(box env.Box, call uint64, from, to idspace.ID, m *wire.AppMessage) seal {
	b := binary.BigEndian.AppendUint64(nil, call)
	for _, field := range [][]byte{from[:], to[:], m.SealKey, m.Guid, []byte(m.App), []byte(c.cfg.Network)} {
		b = binary.AppendUvarint(b, uint64(len(field)))
		b = append(b, field...)
	}
	sum := sha256.Sum256(b)
	return seal{box, sum[:contextSize]}
}

func (s seal) close(kind byte, content []byte) []byte {
	if s.box == nil {
		return content
	}
	return s.box.Seal(slices.Concat([]byte{kind}, s.context, content))
}

func (s seal) open(kind byte, sealed []byte) (content []byte, ok bool) {
	if s.box == nil {
		return sealed, true
	}
	b, ok := s.box.Open(sealed)
	if !ok || len(b) <= contextSize || b[0] != kind || !slices.Equal(b[1:1+contextSize], s.context) {
		return nil, false
	}
	return b[1+contextSize:], true
}

func (s seal) isOwnedBy(node idspace.ID) bool { return s.box != nil && s.box.Owner() == node }

// sealFor returns the seal of the current attempt, which is for the node to.
func (c *Carrier) sealFor(s *send, to idspace.ID) seal {
	if !s.Private || to == c.cfg.Self {
		return seal{}
	}
	m := &wire.AppMessage{App: s.App, SealKey: c.cfg.Sealer.Key()}
	if s.Object {
		m.Guid = s.Key[:]
	}
	return c.newSeal(c.cfg.Sealer.To(to, s.to.Record), uint64(s.call), c.cfg.Self, to, m)
}

// mustGoDirect reports whether the current attempt is private, but could not be sealed. Its
// polls and its cancellation then go directly too, because its number gives access to the reply.
// The same holds if it must stay nearby, unless its server is a client, which cannot be dialed.
func (c *Carrier) mustGoDirect(s *send) bool {
	isExposed, staysNearby := s.Private && s.seal.box == nil, s.Within > 0 && len(s.to.Routers) == 0
	return (isExposed || staysNearby) && s.destination() != c.cfg.Self && !s.destination().IsZero()
}

// sealMessage moves the payload of m into a box, with its signature, which has the payload's hash.
func (c *Carrier) sealMessage(s seal, m *wire.AppMessage) {
	if s.box == nil {
		return
	}
	m.Sealed = s.close(sealedMessage, wire.Pack(&wire.AppMessage{Payload: m.Payload, Origin: m.Origin}))
	m.SealKey = c.cfg.Sealer.Key()
	m.SealedApp = m.App
	m.App, m.Payload, m.Origin = "", nil, nil
}

var errBadSeal = errors.New("the message cannot be opened")

// openMessage undoes sealMessage if r has reached its destination, and returns the reply's seal.
func (c *Carrier) openMessage(r *wire.Routed, m *wire.AppMessage, at routing.At) (seal, error) {
	switch {
	case r.Exact && (!at.Root || wire.ID(r.Key) != c.cfg.Self):
		return seal{}, nil
	case !r.Exact || c.cfg.Sealer == nil:
		return seal{}, errBadSeal
	}
	s := c.newSeal(c.cfg.Sealer.From(m.SealKey), r.Call, c.origin(r), c.cfg.Self, m)
	packed, ok := s.open(sealedMessage, m.Sealed)
	if !ok || s.box == nil {
		return seal{}, errBadSeal
	}
	content, err := wire.Unpack(packed, new(wire.AppMessage))
	m.Payload = content.Payload
	m.Origin = content.Origin
	return s, err
}
