package fanout

import (
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func spansOf(set uint64) (s spans) {
	for seq := range uint64(64) {
		if set&(1<<seq) != 0 {
			s = s.plus(only(seq))
		}
	}
	return s
}

func TestSpansAreSets(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 300 {
		x, y := rng.Uint64()|rng.Uint64(), rng.Uint64()&rng.Uint64()
		a, b := spansOf(x), spansOf(y)
		if !slices.Equal(a.plus(b), spansOf(x|y)) || !slices.Equal(a.minus(b), spansOf(x&^y)) || !slices.Equal(a.intersect(b), spansOf(x&y)) ||
			a.count() != uint64(bits.OnesCount64(x)) || !slices.Equal(unpackSpans(a.pack()), a) {
			t.Fatalf("%v and %v", a, b)
		}
		all := slices.Collect(a.all())
		if got := slices.Collect(a.newest(5).all()); !slices.Equal(got, all[len(all)-5:]) {
			t.Fatalf("the newest of %v are %v", a, got)
		}
		if cover := a.covered(3); len(cover) > 3 || len(a.minus(cover)) > 0 {
			t.Fatalf("%v is covered by %v", a, cover)
		}
	}
}

func TestSignatureCoversTheMessage(t *testing.T) {
	key, _, _ := crypto.GenerateEd25519Key(nil)
	s, o := &Service{cfg: Config{Key: key}}, object{App: "app"}
	for name, change := range map[string]func(*wire.ServersMessage){
		"":        func(*wire.ServersMessage) {},
		"payload": func(m *wire.ServersMessage) { m.Payload[0]++ },
		"object":  func(m *wire.ServersMessage) { m.Guid[0]++ },
		"app":     func(m *wire.ServersMessage) { m.App = "other" },
		"ID":      func(m *wire.ServersMessage) { m.Id++ },
		"header":  func(m *wire.ServersMessage) { m.Header = wire.Pack(&wire.ServersHeader{Seq: 1, KeepMs: 1}) },
		"network": func(*wire.ServersMessage) { s.cfg.Network += "x" },
	} {
		m := &wire.ServersMessage{Id: o.id(1), Guid: slices.Clone(o.GUID[:]), App: o.App, Payload: make([]byte, wire.MaxPayload-1024)}
		s.sign(m, &wire.ServersHeader{Seq: 1})
		change(m)
		if _, _, err := s.verify(m); (err == nil) != (name == "") {
			t.Errorf("with another %s: %v", name, err)
		}
	}
}
