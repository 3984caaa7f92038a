package records

import (
	"bytes"
	"crypto/ecdh"
	"testing"
)

// The converted public key must be the X25519 key of the converted private key.
func TestSealerConvertsKeys(t *testing.T) {
	for i := range byte(50) {
		key, p := testKey(i)
		s := NewSealer(key, nil)
		want, err := ecdh.X25519().NewPrivateKey(s.private[:])
		if u, ok := montgomery(s.Key()); err != nil || !ok || !bytes.Equal(u[:], want.PublicKey().Bytes()) {
			t.Errorf("key %d: %x, %v", i, u, err)
		}
		if owner := s.From(s.Key()).Owner(); owner != IDOf(p) {
			t.Errorf("key %d belongs to %s, want %s", i, owner, IDOf(p))
		}
	}
}

func TestSealerRefusesMalformedInput(t *testing.T) {
	key, _ := testKey(1)
	s := NewSealer(key, nil)
	neutral := [32]byte{1}
	for _, bad := range [][]byte{nil, s.Key()[:31], make([]byte, 33), neutral[:]} {
		if s.From(bad) != nil {
			t.Errorf("accepted the key %x", bad)
		}
	}
	b := s.From(s.Key())
	sealed := b.Seal(nil)
	for size := range len(sealed) + 1 {
		if _, ok := b.Open(sealed[:size]); ok != (size == len(sealed)) {
			t.Errorf("%d of %d bytes: %v", size, len(sealed), ok)
		}
	}
}
