// Package admission has the certificates of overlays whose members are known. An operator signs one
// for each member. It names the overlay, the member's peer ID, and the time until which it counts
// (docs/protocol.md §4.8).
//
//	text, err := admission.Certificate{
//		Network: "default", Peer: member, Until: time.Now().AddDate(1, 0, 0), Serial: admission.NewSerial(),
//	}.Sign(operator)
//
// A member shows its certificate to others by tapestry.WithAdmission, and checks theirs. A signed
// certificate is no secret: only the host with that peer ID can use it. The operator's key is one.
//
// Layer 7: internal/host/p2p checks certificates with it.
package admission

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/record"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"google.golang.org/protobuf/proto"
)

// Why a certificate does not admit a node.
var (
	ErrMissing = errors.New("no certificate of an operator")
	ErrExpired = errors.New("the certificate has run out")
	ErrRevoked = errors.New("the certificate is revoked")
	ErrForeign = errors.New("the certificate does not count here")
)

// Certificate says that a node may take part in an overlay.
type Certificate struct {
	Network string    // the overlay's name
	Peer    peer.ID   // the node's host
	Until   time.Time // when it runs out, to the second
	Serial  uint64    // by which it can be revoked
	// Operator has signed it. Sign ignores the field, and Parse sets it.
	Operator peer.ID
}

// NewSerial returns a random number for a certificate. It fits into a number of JSON.
func NewSerial() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails
	return binary.BigEndian.Uint64(b[:])>>11 | 1
}

// Sign returns the certificate as one line of text, signed with an operator's key.
func (c Certificate) Sign(operator crypto.PrivKey) (string, error) {
	if err := c.validate(); err != nil {
		return "", err
	}
	payload, err := proto.MarshalOptions{Deterministic: true}.Marshal(&wire.AdmissionRecord{
		Network: c.Network, Peer: []byte(c.Peer), Until: uint64(c.Until.Unix()), Serial: c.Serial,
	})
	if err != nil {
		return "", err
	}
	envelope, err := record.Seal(&sealed{payload}, operator)
	if err != nil {
		return "", err
	}
	raw, err := envelope.Marshal()
	return base64.RawURLEncoding.EncodeToString(raw), err
}

func (c Certificate) validate() error {
	switch {
	case c.Network == "" || len(c.Network) > wire.MaxNetwork:
		return fmt.Errorf("network %q: want a name of 1 to %d bytes", c.Network, wire.MaxNetwork)
	case c.Until.Unix() <= 0:
		return fmt.Errorf("until %v: want a time after 1970", c.Until)
	}
	if err := c.Peer.Validate(); err != nil {
		return fmt.Errorf("peer: %w", err)
	}
	return nil
}

// Parse reads a signed certificate and checks its signature. Whether it admits anybody is for Rules
// to say.
func Parse(text string) (Certificate, error) {
	r, err := Decode(text)
	if err != nil {
		return Certificate{}, err
	}
	return Open(r)
}

// Decode reads the text of a signed certificate, without a look at what it says.
func Decode(text string) (*wire.SignedRecord, error) {
	raw, err := base64.RawURLEncoding.DecodeString(strings.TrimSpace(text))
	r := new(wire.SignedRecord)
	if err == nil {
		err = proto.Unmarshal(raw, r)
	}
	if err != nil || len(raw) == 0 {
		return nil, errors.New("no certificate: want the line that tapestry admit prints")
	}
	return r, nil
}

// Open checks the signature of a certificate and reads it.
func Open(r *wire.SignedRecord) (Certificate, error) {
	a, err := r.Admission()
	if err != nil {
		return Certificate{}, err
	}
	raw, err := proto.Marshal(r)
	if err != nil {
		return Certificate{}, err
	}
	envelope, err := record.ConsumeTypedEnvelope(raw, new(sealed))
	if err != nil {
		return Certificate{}, fmt.Errorf("certificate: %w", err)
	}
	operator, err := peer.IDFromPublicKey(envelope.PublicKey)
	return Certificate{
		Network: a.Network, Peer: peer.ID(a.Peer), Until: time.Unix(int64(a.Until), 0), Serial: a.Serial, Operator: operator,
	}, err
}

// sealed is the payload of a certificate in the form that libp2p's signed envelopes need.
type sealed struct{ payload []byte }

var _ record.Record = (*sealed)(nil)

func (*sealed) Domain() string                   { return wire.Domain }
func (*sealed) Codec() []byte                    { return []byte(wire.AdmissionKind) }
func (s *sealed) MarshalRecord() ([]byte, error) { return s.payload, nil }

func (s *sealed) UnmarshalRecord(b []byte) error {
	s.payload = b
	return nil
}
