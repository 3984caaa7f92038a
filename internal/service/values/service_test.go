package values

import (
	"testing"
	"time"

	record "github.com/libp2p/go-libp2p-record"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// FuzzValue checks that no request can store a value that is invalid for its key.
func FuzzValue(f *testing.F) {
	v := record.NamespacedValidator{"pk": record.PublicKeyValidator{}}
	f.Add([]byte("/pk/x"), []byte("y"), uint32(1))
	f.Add([]byte("/pk/x"), []byte(nil), uint32(0))
	f.Fuzz(func(t *testing.T, key, value []byte, age uint32) {
		s, err := Open(t.Context(), nil, "/", v, DefaultLimits)
		if err != nil {
			t.Fatal(err)
		}
		k := NewService(nil, s, v, nil)
		_, _ = k.Answer(t.Context(), idspace.ID{}, idspace.ID{}, &wire.ValueRequest{Key: key, Value: value, AgeS: age})
		for _, key := range s.Keys() {
			if got, ok := s.Value(key, time.Now()); ok && v.Validate(key, got.Bytes) != nil {
				t.Fatalf("%q is stored under %q", got.Bytes, key)
			}
		}
	})
}
