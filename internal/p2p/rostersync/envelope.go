package rostersync

import (
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// statementKind is the payload type of a statement's envelope.
const statementKind wire.RecordKind = "/tapestry/roster"

// KeyID returns the ID by which tokens and statements refer to a key.
func KeyID(key crypto.PrivKey) idspace.ID {
	p, _ := peer.IDFromPrivateKey(key) // Fails only for a key that libp2p has not created.
	return records.IDOf(p)
}

// InvitationKey returns the key that the code in a token stands for.
func InvitationKey(code string) crypto.PrivKey {
	seed := sha256.Sum256([]byte(code))
	key, _ := crypto.UnmarshalEd25519PrivateKey(ed25519.NewKeyFromSeed(seed[:])) // Checks only the size.
	return key
}

// Sign signs a statement for a network. It fails if other nodes would reject the result.
func Sign(s roster.Statement, network string, key crypto.PrivKey) (roster.Signed, error) {
	s.Network = network
	record, err := records.Sign(statementKind, s.Encode(), key)
	if err != nil {
		return roster.Signed{}, err
	}
	envelope, err := proto.Marshal(record)
	if err != nil {
		return roster.Signed{}, err
	}
	return Verify(envelope)
}

// Verify decodes an envelope and checks its signature. The caller checks the signer and the
// network.
func Verify(envelope []byte) (roster.Signed, error) {
	s, _, err := decode(envelope)
	if err != nil {
		return roster.Signed{}, err
	}
	signer, err := records.Signer(envelope)
	if err != nil {
		return roster.Signed{}, fmt.Errorf("statement: %w", err)
	}
	return roster.Signed{Statement: s, Signer: records.IDOf(signer), Envelope: envelope}, nil
}

// decode returns the statement in an envelope and its signer, both unverified.
func decode(envelope []byte) (s roster.Statement, signer idspace.ID, err error) {
	var r wire.SignedRecord
	if len(envelope) > maxFrame || proto.Unmarshal(envelope, &r) != nil ||
		wire.RecordKind(r.PayloadType) != statementKind || len(r.PublicKey) > wire.MaxKey {
		return s, signer, errors.New("malformed envelope of a statement")
	}
	s, err = roster.Decode(r.Payload)
	return s, idspace.Hash(wire.PeerOf(r.PublicKey)), err
}

// VerifyRequest is like Verify, for a request to join a network.
func VerifyRequest(envelope []byte, network string) (roster.Signed, error) {
	s, err := Verify(envelope)
	if err == nil && (s.Kind != roster.Request || s.Network != network) {
		return s, errors.New("not a request to join this network")
	}
	return s, err
}

// Envelopes returns the envelopes of statements.
func Envelopes(statements []roster.Signed) (all [][]byte) {
	for _, s := range statements {
		all = append(all, s.Envelope)
	}
	return all
}
