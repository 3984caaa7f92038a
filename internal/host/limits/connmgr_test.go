package limits

import (
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/connmgr"
)

func TestConnManagerFollowsEveryChangeOfPriority(t *testing.T) {
	cm, err := connmgr.NewConnManager(1, 2)
	if err != nil {
		t.Fatal(err)
	}
	defer cm.Close()
	const p = peer.ID("neighbor")
	all := []Priority{{}, {0, true}, {5, false}, {5, true}, {40, false}, {40, true}}
	var old Priority
	for _, from := range all {
		for _, to := range all {
			for _, next := range []Priority{from, to} {
				SetPriority(cm, p, old, next)
				got := Priority{Protect: cm.IsProtected(p, "")}
				if info := cm.GetTagInfo(p); info != nil {
					got.Weight = info.Value
				}
				if got != next {
					t.Fatalf("from %+v to %+v: got %+v", old, next, got)
				}
				old = next
			}
		}
	}
}
