package p2p_test

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestDuplicateKeyIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := startNodes(t, 2, p2p.Config{Generation: 1})
		a, b := s[0], s[1]
		b.Act(func(w env.World) { w.SendDial(a.ID(), beacon(1), env.Required) })
		useLink(b, a, wire.Use_USE_LEAF)
		time.Sleep(time.Minute)
		if faults := b.Status().Faults; len(faults) != 0 {
			t.Errorf("alone: %v", faults)
		}
		twin := start(t, net.Again(1), p2p.Config{Generation: 2})
		introduce(a, twin)
		twin.Act(func(w env.World) { w.SendDial(a.ID(), beacon(2), env.Required) })
		time.Sleep(time.Second)
		if faults := b.Status().Faults; faults["another node has this one's key"] != 1 {
			t.Errorf("faults: %v", faults)
		}
	})
}

// Only a record that bears the node's signature and would hide its own raises its generation.
func TestGenerationRaisedOnlyByOwnRecord(t *testing.T) {
	for name, c := range map[string]struct {
		signer int
		change func(*wire.NodeRecord)
		raises int
	}{
		"current":           {1, func(*wire.NodeRecord) {}, 0},
		"older":             {1, func(r *wire.NodeRecord) { r.Generation-- }, 0},
		"forged":            {0, func(r *wire.NodeRecord) { r.Generation++ }, 0},
		"higher generation": {1, func(r *wire.NodeRecord) { r.Generation += 1000 }, 2},
		"higher version":    {1, func(r *wire.NodeRecord) { r.Version++ }, 2},
		"same stamp":        {1, func(r *wire.NodeRecord) { r.Zone = "other" }, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			hosts := p2ptest.NewNet(t, p2ptest.Config{}).Hosts(2)
			a, b := start(t, hosts[0], p2p.Config{}), start(t, hosts[1], p2p.Config{})
			introduce(a, b)
			own, _ := b.Record().Node()
			record := proto.CloneOf(own)
			record.Peer = nil
			c.change(record)
			payload, _ := proto.Marshal(record)
			signed := p2p.Seal(wire.NodeKind, payload, hosts[c.signer].Peerstore().PrivKey(hosts[c.signer].ID()))
			signed.PublicKey = b.Record().PublicKey
			for range 4 { // A replay has no effect.
				a.Act(func(w env.World) {
					w.SendDial(b.ID(), &wire.Records{Records: []*wire.SignedRecord{signed}}, env.Required)
				})
				time.Sleep(20 * time.Second)
				if got := b.Status().Conditions; len(got) > 0 {
					t.Errorf("%s: conditions without a running rival: %v", name, got)
				}
			}
			if got := count(b.fakeMachine, func(*env.SelfChanged) bool { return true }); got != c.raises {
				t.Errorf("%s: %d raises, want %d", name, got, c.raises)
			}
		})
	}
}

// A clone displaces a node just after its raise, and the peer then closes the node's connection.
func TestDisplacedNodeProbesPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		hosts := net.Hosts(2)
		a, b := start(t, hosts[0], p2p.Config{}), start(t, hosts[1], p2p.Config{Generation: 1})
		twin := start(t, net.Again(1), p2p.Config{Generation: 2})
		introduce(a, b)
		a.Act(func(w env.World) {
			w.SendDial(b.ID(), &wire.Records{Records: []*wire.SignedRecord{twin.Record()}}, env.Required)
		})
		for count(b.fakeMachine, func(*env.SelfChanged) bool { return true }) < 2 {
			time.Sleep(100 * time.Millisecond)
		}
		introduce(a, twin)
		for want := range 2 { // The raise explains the first reset.
			b.Act(func(w env.World) { w.SendDial(a.ID(), beacon(1), env.Required) })
			time.Sleep(200 * time.Millisecond)
			twin.Act(func(w env.World) { w.SendDial(a.ID(), beacon(2), env.Required) })
			time.Sleep(200 * time.Millisecond)
			if got := b.Status().Conditions; len(got) != want {
				t.Errorf("conditions after %d resets: %v", want+1, got)
			}
		}
		hosts[0].Network().ClosePeer(hosts[1].ID())
		time.Sleep(15 * time.Second)
		if got := count(b.fakeMachine, func(r *env.Reachable) bool { return r.Peer == a.ID() }); got != 1 {
			t.Errorf("%d probes of the peer, want 1", got)
		}
	})
}
