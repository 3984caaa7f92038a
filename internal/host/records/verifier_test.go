package records

import (
	"context"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

func TestARecordIsVerifiedOnceAndRemembered(t *testing.T) {
	b, _ := NewBook(idspace.ID{}, 2)
	v, _ := NewVerifier("n", 10, b, nil)
	key, p := testKey(1)
	r := signedNode(key, &wire.NodeRecord{Network: "n", Peer: []byte(p)})
	if err := v.Verify(t.Context(), r, nil); err != nil {
		t.Fatal(err)
	}
	// With every slot taken, only remembered records pass.
	for range cap(v.slots) {
		v.slots <- struct{}{}
	}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	if err := v.Verify(over, r, nil); err != nil {
		t.Error("not remembered:", err)
	}
	r.Signature[5] ^= 1
	if err := v.Verify(over, r, nil); err == nil {
		t.Error("another signature passed as the one remembered")
	}
	r.Signature[5] ^= 1
	for i := byte(2); i < 4; i++ { // push its node out of the book
		_, q := testKey(i)
		b.Add(&wire.NodeRecord{Peer: []byte(q)})
	}
	if err := v.Verify(over, r, nil); err != nil || !b.Contains(IDOf(p)) {
		t.Error("a record that the book has forgotten is not taken up again:", err)
	}
}

// Only a client itself names its routers (docs/protocol/membership.md §5.13).
func TestNobodyNamesTheRoutersOfAnother(t *testing.T) {
	v, _ := NewVerifier("n", 10, must(NewBook(idspace.ID{}, 2)), nil)
	key, p := testKey(1)
	liar, _ := testKey(2)
	honest := &wire.NodeRecord{Network: "n", Peer: []byte(p), Client: true, Routers: wire.PackIDs([]idspace.ID{{1}})}
	r := signedNode(key, honest)
	if err := v.Verify(t.Context(), r, nil); err != nil {
		t.Fatal(err)
	}
	lie := &wire.NodeRecord{Network: "n", Peer: []byte(p), Version: 1, Client: true, Routers: wire.PackIDs([]idspace.ID{{2}})}
	if v.Verify(t.Context(), signedNode(liar, lie), nil) == nil {
		t.Error("a record that another node has signed is believed")
	}
	changed := signedNode(key, lie)
	changed.Signature = r.Signature
	if v.Verify(t.Context(), changed, nil) == nil {
		t.Error("a record that was changed is believed")
	}
	if got := v.book.Record(IDOf(p)); string(got.Routers) != string(honest.Routers) {
		t.Errorf("the routers are %x", got.Routers)
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func BenchmarkVerify(b *testing.B) {
	bk, _ := NewBook(idspace.ID{}, 10)
	key, p := testKey(1)
	r := signedNode(key, &wire.NodeRecord{Network: "n", Peer: []byte(p)})
	b.Run("first", func(b *testing.B) {
		for b.Loop() {
			v, _ := NewVerifier("n", 10, bk, nil)
			if err := v.Verify(b.Context(), r, nil); err != nil {
				b.Fatal(err)
			}
		}
	})
	v, _ := NewVerifier("n", 10, bk, nil)
	b.Run("again", func(b *testing.B) {
		for b.Loop() {
			if err := v.Verify(b.Context(), r, nil); err != nil {
				b.Fatal(err)
			}
		}
	})
}
