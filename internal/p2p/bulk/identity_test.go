package bulk

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/libp2p/go-libp2p/core/crypto"
)

func TestDelegationBindsDelegateAndServer(t *testing.T) {
	key, public, err := crypto.GenerateEd25519Key(rand.NewChaCha8([32]byte{}))
	if err != nil {
		t.Fatal(err)
	}
	b, err := delegation(key, "delegate", "server")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := readDelegation(bytes.NewReader(b), "delegate", "server"); err != nil || !got.Equals(public) {
		t.Errorf("%v, %v", got, err)
	}
	if _, err := readDelegation(bytes.NewReader(b), "thief", "server"); err == nil {
		t.Error("another peer can use the delegation")
	}
	if _, err := readDelegation(bytes.NewReader(b), "delegate", "other"); err == nil {
		t.Error("another server accepts the delegation")
	}
	for i := range b {
		damaged := bytes.Clone(b)
		damaged[i] ^= 1
		for _, bad := range [][]byte{b[:i], damaged} {
			if _, err := readDelegation(bytes.NewReader(bad), "delegate", "server"); err == nil {
				t.Errorf("accepted %x", bad)
			}
		}
	}
}
