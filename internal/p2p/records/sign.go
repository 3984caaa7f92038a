package records

import (
	"fmt"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/record"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// envelopeRecord adapts a payload to the record interface of libp2p's signed envelopes.
type envelopeRecord struct {
	kind    wire.RecordKind
	payload []byte
}

var _ record.Record = (*envelopeRecord)(nil)

func (*envelopeRecord) Domain() string                   { return wire.Domain }
func (r *envelopeRecord) Codec() []byte                  { return []byte(r.kind) }
func (r *envelopeRecord) MarshalRecord() ([]byte, error) { return r.payload, nil }

func (r *envelopeRecord) UnmarshalRecord(b []byte) error {
	r.payload = b
	return nil
}

// Sign signs a payload in the format of a libp2p signed envelope.
func Sign(kind wire.RecordKind, payload []byte, key crypto.PrivKey) (*wire.SignedRecord, error) {
	envelope, err := record.Seal(&envelopeRecord{kind, payload}, key)
	if err != nil {
		return nil, err
	}
	raw, err := envelope.Marshal()
	if err != nil {
		return nil, err
	}
	// A SignedRecord has the same fields as libp2p's Envelope (wire.proto).
	r := new(wire.SignedRecord)
	return r, proto.Unmarshal(raw, r)
}

// CheckKey returns an error if key is too large for other nodes to accept.
func CheckKey(key crypto.PubKey) error {
	packed, err := crypto.MarshalPublicKey(key)
	if err == nil && len(packed) > wire.MaxKey {
		err = fmt.Errorf("the host's public key has %d bytes, but other nodes accept at most %d: use an Ed25519 key, or RSA of 4096 bits", len(packed), wire.MaxKey)
	}
	return err
}

// Signer verifies the signature of a marshaled record and returns the peer that signed it. It does
// not validate the payload.
func Signer(raw []byte) (peer.ID, error) {
	envelope, err := record.ConsumeTypedEnvelope(raw, new(envelopeRecord))
	if err != nil {
		return "", err
	}
	return peer.IDFromPublicKey(envelope.PublicKey)
}
