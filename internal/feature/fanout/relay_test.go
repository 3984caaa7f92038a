package fanout

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A countingNode serves every object, and counts the messages that reach its handler.
type countingNode struct {
	Node
	handled *int
}

func (countingNode) Serves(pointers.Key) bool { return true }

func (n countingNode) DeliverNested(context.Context, overlay.Inbound) error {
	*n.handled++
	return nil
}

func TestRelayCannotMarkMessageAsStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key, _, _ := crypto.GenerateEd25519Key(nil)
		p, _ := peer.IDFromPrivateKey(key)
		var handled int
		sender, _ := Open(t.Context(), countingNode{}, Config{Key: key, Self: overlay.IDOf(p)})
		defer sender.Stop()
		subscriber, _ := Open(t.Context(), countingNode{handled: &handled}, Config{Self: idspace.ID{9}, RepairBytes: 1 << 20, RepairTime: time.Minute})
		defer subscriber.Stop()
		time.Sleep(5 * time.Minute)
		o := object{GUID: idspace.ID{1}, App: "a"}
		m := &wire.ServersMessage{Id: o.id(1), Guid: o.GUID[:], App: o.App}
		sender.sign(m, &wire.ServersHeader{Seq: 1, First: 1, SentMs: uint64(time.Now().UnixMilli()), KeepMs: 60_000, TimeoutMs: 1000})
		m.Repair = true
		err := subscriber.receiveRelayed(wire.Pack(m), overlay.Inbound{From: idspace.ID{7}})
		synctest.Wait()
		if err != nil || handled != 1 {
			t.Errorf("%d messages were handled: %v", handled, err)
		}
	})
}
