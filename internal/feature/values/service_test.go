package values

import (
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// loneNode returns the only member of an overlay.
func loneNode(t testing.TB) *overlay.Node {
	h, err := libp2p.New(libp2p.ListenAddrStrings("/ip4/127.0.0.1/tcp/0"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.Close() })
	return loneNodeOn(t, h)
}

func loneNodeOn(t testing.TB, h host.Host) *overlay.Node {
	n := overlay.New(overlay.Config{Host: nodehost.New(h, "test"), Network: "test", Roots: 1, Acks: 1})
	if err := n.Start(p2p.Config{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.P2P.Close() })
	if err := n.Join(t.Context()); err != nil {
		t.Fatal(err)
	}
	return n
}

// FuzzValue checks that no request can store a value that is invalid for its key.
func FuzzValue(f *testing.F) {
	v := record.NamespacedValidator{"pk": record.PublicKeyValidator{}}
	f.Add([]byte("/pk/x"), []byte("y"), uint32(1))
	f.Add([]byte("/pk/x"), []byte(nil), uint32(0))
	n := loneNode(f)
	f.Fuzz(func(t *testing.T, key, value []byte, age uint32) {
		k, err := OpenService(t.Context(), n, v)
		if err != nil {
			t.Fatal(err)
		}
		s := k.store
		_, _ = k.Answer(t.Context(), idspace.ID{}, idspace.ID{}, &wire.ValueRequest{Key: key, Value: value, AgeS: age})
		for _, key := range s.Keys() {
			if got, ok := s.Value(key, time.Now()); ok && k.validator.Validate(key, got.Bytes) != nil {
				t.Fatalf("%q is stored under %q", got.Bytes, key)
			}
		}
	})
}
