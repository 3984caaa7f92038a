package messages_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// FuzzMessage feeds arbitrary requests and replies to a Carrier. It must not panic, and no state
// may remain at the end.
func FuzzMessage(f *testing.F) {
	guid := make([]byte, 20)
	f.Add(wire.Pack(&wire.AppMessage{App: "app", Payload: []byte("hi")}), uint32(0), []byte{})
	f.Add(
		wire.Pack(&wire.AppMessage{App: "app", Guid: guid, Origin: &wire.SignedRecord{PayloadType: []byte(wire.OriginKind)}}),
		^uint32(0), wire.Pack(&wire.AppReply{Error: "no"}),
	)
	f.Add(
		wire.Pack(&wire.AppMessage{App: "app", Guid: guid, Via: append(guid, guid...), Race: 1, Here: true}), uint32(1), []byte{},
	)
	for _, payload := range []string{"short", "a secretapp"} {
		f.Add(wire.Pack(&wire.AppMessage{App: "/tapestry/cancel", Guid: guid, Race: 1, Payload: []byte(payload)}), uint32(0), []byte{})
	}
	f.Fuzz(func(t *testing.T, request []byte, deadline uint32, reply []byte) {
		s := newHarness(t, true)
		from := s.Env.ID("sender")
		for _, key := range []string{"me", "b"} {
			at := s.Env.ID(key)
			s.router.Arrive(s.Env, key, &wire.Routed{
				Call: 1, Key: at[:], BodyKind: wire.BodyKind_BODY_MESSAGE, Body: request, Path: from[:], DeadlineMs: deadline,
				Exact: key == "b", Follow: key == "b",
			})
		}
		s.c.OnSend(s.Env, &env.SendRequest{Call: 1, Key: s.Env.ID("b"), App: "app"})
		s.router.Reply(s.Env, 1, &wire.Routed{Body: reply}, from)
		s.Env.Advance(10*time.Minute, func(k env.TimerKey) { s.c.OnTimer(s.Env, k) })
		if sends, inbound := s.c.Outstanding(); sends != 0 || inbound != 0 || s.Env.Ended(1) != 1 {
			t.Fatalf("%d sends, %d messages left, ended %d times", sends, inbound, s.Env.Ended(1))
		}
	})
}
