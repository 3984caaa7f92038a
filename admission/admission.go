// Package admission implements the certificates of overlays with restricted membership. An operator
// signs one certificate for each member. It contains the overlay's name, the member's peer ID and
// an expiry time (docs/protocol/README.md §4.8).
//
//	text, err := admission.Certificate{
//		Network: "default", Peer: member, Until: time.Now().AddDate(1, 0, 0), Serial: admission.NewSerial(),
//	}.Sign(operator)
//
// With tapestry.WithAdmission, a node presents its certificate to its peers and verifies theirs. A
// signed certificate is not secret, because only the host with that peer ID can use it. The
// operator's private key must be kept secret.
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
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Errors for a missing or unacceptable certificate. ErrForeign means that the certificate was
// issued for another peer or overlay, or by an untrusted operator.
var (
	ErrMissing = errors.New("no certificate of an operator")
	ErrExpired = errors.New("the certificate has expired")
	ErrRevoked = errors.New("the certificate is revoked")
	ErrForeign = errors.New("the certificate is not valid here")
)

// A Certificate authorizes one node to join one overlay.
type Certificate struct {
	Network string    // the overlay's name
	Peer    peer.ID   // the peer ID of the node's host
	Until   time.Time // the expiry time, with a precision of one second
	Serial  uint64    // identifies the certificate for revocation
	// Operator is the signer's peer ID. Parse sets it, and Sign ignores it.
	Operator peer.ID
}

// NewSerial returns a random nonzero serial number. It has 53 bits, so that JSON parsers that use
// floating point preserve it.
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
	envelope, err := record.Seal(&envelopeRecord{payload}, operator)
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

// Parse decodes a signed certificate and verifies its signature. Use Rules.Check to decide whether
// the certificate admits a node.
func Parse(text string) (Certificate, error) {
	r, err := Decode(text)
	if err != nil {
		return Certificate{}, err
	}
	return Open(r)
}

// Decode converts the text form of a certificate to a signed record, without verifying it.
func Decode(text string) (*wire.SignedRecord, error) {
	raw, err := base64.RawURLEncoding.DecodeString(strings.TrimSpace(text))
	r := new(wire.SignedRecord)
	if err == nil {
		err = proto.Unmarshal(raw, r)
	}
	if err != nil || len(raw) == 0 {
		return nil, errors.New("invalid certificate: want the line that tapestry admit prints")
	}
	return r, nil
}

// Open verifies the signature of a signed record and returns the certificate in it.
func Open(r *wire.SignedRecord) (Certificate, error) {
	a, err := r.Admission()
	if err != nil {
		return Certificate{}, err
	}
	raw, err := proto.Marshal(r)
	if err != nil {
		return Certificate{}, err
	}
	envelope, err := record.ConsumeTypedEnvelope(raw, new(envelopeRecord))
	if err != nil {
		return Certificate{}, fmt.Errorf("certificate: %w", err)
	}
	operator, err := peer.IDFromPublicKey(envelope.PublicKey)
	return Certificate{
		Network: a.Network, Peer: peer.ID(a.Peer), Until: time.Unix(int64(a.Until), 0), Serial: a.Serial, Operator: operator,
	}, err
}

// envelopeRecord adapts a certificate's payload to the record.Record interface of libp2p's signed
// envelopes.
type envelopeRecord struct{ payload []byte }

var _ record.Record = (*envelopeRecord)(nil)

func (*envelopeRecord) Domain() string                   { return wire.Domain }
func (*envelopeRecord) Codec() []byte                    { return []byte(wire.AdmissionKind) }
func (s *envelopeRecord) MarshalRecord() ([]byte, error) { return s.payload, nil }

func (s *envelopeRecord) UnmarshalRecord(b []byte) error {
	s.payload = b
	return nil
}
