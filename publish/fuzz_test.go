package publish_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// FuzzPublish feeds arbitrary requests and replies to a Publisher. It must not panic, and its store
// must stay consistent.
func FuzzPublish(f *testing.F) {
	guid, server := idspace.Hash([]byte("x")), idspace.Hash([]byte("s1"))
	key := idspace.Hex.Salted(guid, 1, 4)
	good := wire.Pack(&wire.Publish{
		Pointer: envtest.Pointer("s1", &wire.BatchRecord{
			Guid: guid[:], App: "app", Server: server[:], Generation: 1, Counter: 1, TtlS: 3600,
		}),
		Server: envtest.Node("s1", 1), Salt: 1, Roots: 4, LeftS: 3600, Pulse: envtest.Pulse("s1", 0),
	})
	f.Add(good, key[:], uint64(1), []byte{}, int32(0), int32(0), uint32(0))
	f.Add(good, key[:], uint64(1<<63), wire.Pack(&wire.PublishReply{HeldGeneration: 1 << 62, HeldCounter: 1 << 50}), int32(0), int32(0), uint32(0))
	f.Add(good, key[:], uint64(1), []byte{}, int32(wire.Refusal_REFUSAL_LIMIT), int32(wire.Limit_LIMIT_PEER), uint32(1000))
	f.Add(good, key[:], uint64(1), []byte{}, int32(wire.Refusal_REFUSAL_LIMIT), int32(-1), uint32(1<<32-1))
	f.Add(good, key[:], uint64(1), []byte{}, int32(99), int32(1<<30), uint32(1))
	f.Fuzz(func(t *testing.T, body, key []byte, spent uint64, reply []byte, why, limit int32, again uint32) {
		if len(key) != idspace.Size {
			return // the wire codec rejects such keys
		}
		s := newHarness(t)
		s.router.Arrive(s.Env, "a", &wire.Routed{
			Call: 1, Key: key, BodyKind: wire.BodyKind_BODY_PUBLISH, Body: body, Path: server[:], SpentUs: spent,
		})
		s.p.OnPublish(s.Env, publishRequest(s))
		for n := 1; n <= min(4, s.router.Requests()); n++ {
			s.router.Reply(s.Env, n, &wire.Routed{
				Body: reply, Refusal: wire.Refusal(why), Limit: wire.Limit(limit), RetryAfterMs: again,
			}, server)
		}
		s.advance(2 * time.Minute)
		if err := s.store.Check(); err != nil {
			t.Fatal(err)
		}
	})
}

func publishRequest(s *harness) *env.PublishRequest {
	return &env.PublishRequest{Call: 1, GUID: s.Object("x"), App: "app"}
}
