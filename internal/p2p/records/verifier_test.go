package records

import (
	"context"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestVerifyCachesValidRecords(t *testing.T) {
	b := NewBook(idspace.ID{}, 2)
	v := NewVerifier("n", 10, b, Gate{})
	key, p := testKey(1)
	r := signedNode(key, &wire.NodeRecord{Network: "n", Peer: []byte(p)})
	if err := v.Verify(t.Context(), r, nil); err != nil {
		t.Fatal(err)
	}
	// Occupy all verification slots, so that only cached records can pass.
	for range cap(v.slots) {
		v.slots <- struct{}{}
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := v.Verify(canceled, r, nil); err != nil {
		t.Error("the record was not cached:", err)
	}
	r.Signature[5] ^= 1
	if err := v.Verify(canceled, r, nil); err == nil {
		t.Error("a record with a different signature hit the cache")
	}
	r.Signature[5] ^= 1
	for i := byte(2); i < 4; i++ { // Evict the record's node from the book.
		_, q := testKey(i)
		b.Add(&wire.NodeRecord{Peer: []byte(q)})
	}
	if err := v.Verify(canceled, r, nil); err != nil || !b.Contains(IDOf(p)) {
		t.Error("an evicted record was not added to the book again:", err)
	}
}

// Only a client itself can set the routers in its record (docs/protocol/membership.md §5.13).
func TestVerifyRejectsForgedRouters(t *testing.T) {
	v := NewVerifier("n", 10, NewBook(idspace.ID{}, 2), Gate{})
	key, p := testKey(1)
	attacker, _ := testKey(2)
	honest := &wire.NodeRecord{Network: "n", Peer: []byte(p), Client: true, Routers: wire.PackIDs([]idspace.ID{{1}})}
	r := signedNode(key, honest)
	if err := v.Verify(t.Context(), r, nil); err != nil {
		t.Fatal(err)
	}
	forged := &wire.NodeRecord{Network: "n", Peer: []byte(p), Version: 1, Client: true, Routers: wire.PackIDs([]idspace.ID{{2}})}
	if v.Verify(t.Context(), signedNode(attacker, forged), nil) == nil {
		t.Error("a record signed by another node was accepted")
	}
	changed := signedNode(key, forged)
	changed.Signature = r.Signature
	if v.Verify(t.Context(), changed, nil) == nil {
		t.Error("a modified record was accepted")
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
	bk := NewBook(idspace.ID{}, 10)
	key, p := testKey(1)
	r := signedNode(key, &wire.NodeRecord{Network: "n", Peer: []byte(p)})
	b.Run("first", func(b *testing.B) {
		for b.Loop() {
			v := NewVerifier("n", 10, bk, Gate{})
			if err := v.Verify(b.Context(), r, nil); err != nil {
				b.Fatal(err)
			}
		}
	})
	v := NewVerifier("n", 10, bk, Gate{})
	b.Run("again", func(b *testing.B) {
		for b.Loop() {
			if err := v.Verify(b.Context(), r, nil); err != nil {
				b.Fatal(err)
			}
		}
	})
}
