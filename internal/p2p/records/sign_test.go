package records

import (
	"crypto/rand"
	"testing"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/crypto/pb"
	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func testKey(i byte) (crypto.PrivKey, peer.ID) {
	key, _, err := crypto.GenerateEd25519Key(constant(i))
	if err != nil {
		panic(err)
	}
	p, err := peer.IDFromPrivateKey(key)
	if err != nil {
		panic(err)
	}
	return key, p
}

// constant is an io.Reader that repeats one byte, for generating deterministic keys.
type constant byte

func (c constant) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = byte(c)
	}
	return len(b), nil
}

func signedNode(key crypto.PrivKey, r *wire.NodeRecord) *wire.SignedRecord {
	payload, err := proto.Marshal(r)
	if err != nil {
		panic(err)
	}
	s, err := Sign(wire.NodeKind, payload, key)
	if err != nil {
		panic(err)
	}
	return s
}

// Node records omit the peer ID, because it can be derived from the public key. wire.PeerOf must
// derive the same ID as libp2p.
func TestPeerIDMatchesLibp2p(t *testing.T) {
	for _, kind := range []int{crypto.Ed25519, crypto.Secp256k1, crypto.ECDSA, crypto.RSA} {
		_, public, err := crypto.GenerateKeyPairWithReader(kind, 2048, rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		raw, err := crypto.MarshalPublicKey(public)
		if err != nil {
			t.Fatal(err)
		}
		want, err := peer.IDFromPublicKey(public)
		if err != nil {
			t.Fatal(err)
		}
		if got := peer.ID(wire.PeerOf(raw)); got != want {
			t.Errorf("key of kind %d: peer %v, want %v", kind, got, want)
		}
	}
}

// sizedKey is a fake public key of a given size in bytes.
type sizedKey struct {
	crypto.PubKey
	bytes int
}

func (sizedKey) Type() pb.KeyType { return pb.KeyType_RSA }

func (k sizedKey) Raw() ([]byte, error) { return make([]byte, k.bytes), nil }

func TestCheckKeyRejectsLargeKeys(t *testing.T) {
	if err := CheckKey(sizedKey{bytes: 550}); err != nil {
		t.Errorf("RSA of 4096 bits: %v", err)
	}
	if err := CheckKey(sizedKey{bytes: 1062}); err == nil {
		t.Error("an 8192-bit RSA key was accepted")
	}
}
