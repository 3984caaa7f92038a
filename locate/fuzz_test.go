package locate_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// FuzzLocate feeds arbitrary requests and replies to a Locator. It must not panic, and its lookup
// must end exactly once.
func FuzzLocate(f *testing.F) {
	guid, key := idspace.Hash([]byte("x")), idspace.Hex.Salted(idspace.Hash([]byte("x")), 1, 4)
	s := newHarness(f)
	f.Add(
		wire.Pack(&wire.Locate{Guid: guid[:], App: "app", Salt: 1, Limit: 1 << 31}), uint64(1<<63),
		wire.Pack(&wire.LocateReply{Replicas: []*wire.FoundReplica{s.found("x", "s1", time.Hour, ""), s.found("x", "s1", 0, "")}}),
	)
	far := wire.Point{Vec: [wire.CoordDims]float64{9, 9, 9, 9}, Height: 9, Error: 0.1}.Pack()
	near := s.found("x", "s2", 0, "")
	near.Coord = far[:]
	f.Add(
		wire.Pack(&wire.Locate{Guid: guid[:], App: "app", Here: true, Coord: far[:]}), uint64(0),
		wire.Pack(&wire.LocateReply{Replicas: []*wire.FoundReplica{near}}),
	)
	f.Add(
		wire.Pack(&wire.Locate{Guid: guid[:], App: "app", Here: true, Nearest: 1 << 31}), uint64(0),
		wire.Pack(&wire.LocateReply{Unsure: true, Nearest: []*wire.SignedRecord{envtest.Node("s1", 1), envtest.Node("s1", 1), envtest.Node("me", 1)}}),
	)
	f.Add(
		wire.Pack(&wire.Locate{Guid: guid[:], App: "app", Known: make([]byte, 16)}), uint64(2),
		wire.Pack(&wire.LocateReply{Confirmed: []*wire.ConfirmedReplica{{Index: 1, RttUs: 1 << 63, LeftS: 1 << 31}, {Doubted: true}}}),
	)
	f.Add(
		wire.Pack(&wire.Locate{Guid: guid[:], App: "app", Fresh: true, Trusting: true, HasRecords: true, OrSuccessor: true}), uint64(4),
		wire.Pack(&wire.LocateReply{Replicas: []*wire.FoundReplica{{Name: 1, Server: near.Server, Counter: 1 << 63}, {Name: 1}, {Name: 2}}}),
	)
	f.Fuzz(func(t *testing.T, request []byte, spent uint64, reply []byte) {
		s := newHolder(t, holdings(int(spent%4))...)
		s.reset(len(reply)%2 == 0)
		if spent/4%2 == 1 {
			s.place.farthest = time.Millisecond
		}
		s.directory.members = []idspace.ID{s.Env.Self, s.Env.ID("a"), s.Env.ID("b")}
		s.l.OnLocate(s.Env, &env.LocateRequest{Call: 1, GUID: guid, App: "app"})
		from := s.Env.ID("asker")
		s.router.Arrive(s.Env, "a", &wire.Routed{
			Call: 1, Key: key[:], BodyKind: wire.BodyKind_BODY_LOCATE, Body: request, Path: from[:], SpentUs: spent,
		})
		for n := 1; n <= s.router.Requests(); n++ { // a reply may trigger further queries
			s.router.Reply(s.Env, n, &wire.Routed{Body: reply}, from)
		}
		s.Env.Advance(time.Minute, func(k env.TimerKey) { s.l.OnTimer(s.Env, k) })
		if s.Env.Ended(1) != 1 || s.Env.Timers() != 0 {
			t.Fatalf("ended %d times, %d timers left", s.Env.Ended(1), s.Env.Timers())
		}
	})
}
