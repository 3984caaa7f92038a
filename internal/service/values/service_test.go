package values

import (
	"testing"
	"time"

	record "github.com/libp2p/go-libp2p-record"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// loneNode is a Node without neighbors.
type loneNode struct{ Node }

func (loneNode) Salted(key string) []idspace.ID { return []idspace.ID{idspace.Hash([]byte(key))} }
func (loneNode) Roles([]idspace.ID, int) []Role { return []Role{{Root: true}} }
func (loneNode) Neighbors() []idspace.ID        { return nil }
func (loneNode) MayBeCutOff(time.Duration) bool { return false }

// FuzzValue checks that no request can store a value that is invalid for its key.
func FuzzValue(f *testing.F) {
	v := record.NamespacedValidator{"pk": record.PublicKeyValidator{}}
	f.Add([]byte("/pk/x"), []byte("y"), uint32(1))
	f.Add([]byte("/pk/x"), []byte(nil), uint32(0))
	f.Fuzz(func(t *testing.T, key, value []byte, age uint32) {
		k, err := OpenService(t.Context(), loneNode{}, Config{Validator: v, HadNeighbors: func() bool { return false }})
		if err != nil {
			t.Fatal(err)
		}
		s := k.store
		_, _ = k.Answer(t.Context(), idspace.ID{}, idspace.ID{}, &wire.ValueRequest{Key: key, Value: value, AgeS: age})
		for _, key := range s.Keys() {
			if got, ok := s.Value(key, time.Now()); ok && v.Validate(key, got.Bytes) != nil {
				t.Fatalf("%q is stored under %q", got.Bytes, key)
			}
		}
	})
}
