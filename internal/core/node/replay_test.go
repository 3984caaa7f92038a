package node_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// An attacker saves an object's signed record. After the object is withdrawn and its tombstones
// have expired, the attacker replays the record with the server's newest lease token. The object
// must stay absent.
func TestReplayCannotReviveWithdrawnObject(t *testing.T) {
	t.Parallel()
	for name, lasts := range map[string]time.Duration{"in one lease": 3 * time.Hour, "in the next": time.Minute} {
		t.Run(name, func(t *testing.T) { bringBack(t, lasts) })
	}
}

// bringBack replays an object's record three hours after the object was withdrawn. lasts is the
// time from the withdrawal until the server starts a new lease. If it is three hours or more, the
// lease does not change.
func bringBack(t *testing.T, lasts time.Duration) {
	n := newNet(t, 1)
	n.overlay(10)
	server, gone, stays := n.hosts[3], idspace.Hash([]byte("x")), idspace.Hash([]byte("y"))
	for _, guid := range []idspace.ID{stays, gone} {
		n.run(4 * time.Hour) // age the old lease, so that its token index exceeds the next lease's
		server.do(20*time.Second, func(c env.Call) env.Local { return &env.PublishRequest{Call: c, GUID: guid, App: "app"} })
	}
	find := func(guid idspace.ID) (held *pointers.Pointer) {
		for _, h := range n.hosts {
			if p := h.node.Pointers().Find(pointers.Key{GUID: guid, App: "app"}, server.id); h != server && p != nil {
				held = p
			}
		}
		return held
	}
	kept := find(gone).Record()
	server.do(20*time.Second, func(c env.Call) env.Local { return &env.UnpublishRequest{Call: c, GUID: gone, App: "app"} })
	n.run(lasts)
	if rest := 3*time.Hour - lasts; rest > 0 {
		next := lease.New([4]uint64{99})
		anchor := next.Anchor()
		server.sign(func(r *wire.NodeRecord) { r.Lease = anchor[:] })
		server.local(&env.SelfChanged{Record: server.record, Lease: next})
		n.run(rest)
	}
	index, token, _ := find(stays).Server.Lease.Newest()
	from := idspace.Hash([]byte("stranger"))
	for salt := range 4 {
		key := idspace.Hex.Salted(gone, salt, 4)
		n.hosts[0].node.Step(n.hosts[0], from, &wire.Routed{
			Call: uint64(salt + 1), Tx: 1, Key: key[:], BodyKind: wire.BodyKind_BODY_PUBLISH, Path: from[:], HopsLeft: 30, DeadlineMs: 5000,
			Body: wire.Pack(&wire.Publish{Pointer: kept, Server: server.record, Salt: uint32(salt), Roots: 4, LeftS: 3600, Pulse: &wire.Pulse{Index: index, Token: token[:]}}),
		})
	}
	n.run(time.Second)
	for guid, want := range map[idspace.ID]env.Status{gone: env.Absent, stays: env.OK} {
		if out := n.hosts[8].do(20*time.Second, func(c env.Call) env.Local { return &env.LocateRequest{Call: c, GUID: guid, App: "app"} }); out.Status != want {
			t.Errorf("%s: %v, %d replicas, want %v", guid.Short(), out.Status, len(out.Replicas), want)
		}
	}
}
