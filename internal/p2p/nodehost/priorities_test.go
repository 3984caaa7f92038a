package nodehost

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/connmgr"
)

// After any changes, each budget protects as many of its peers as it may, and no others.
func TestPrioritiesKeepTheirBudgets(t *testing.T) {
	const peers = 6
	for limit := range peers + 2 {
		cm := must(connmgr.NewConnManager(1, 2))
		defer cm.Close()
		r, ps := rand.New(rand.NewPCG(uint64(limit), 0)), newPriorities(cm, "test", limit, limit)
		links, holds := map[peer.ID]Priority{}, map[peer.ID][]func(){}
		for step := range 500 {
			p := peer.ID(fmt.Sprint(r.IntN(peers)))
			switch r.IntN(4) {
			case 0:
				holds[p] = append(holds[p], ps.hold(p, inboundSession))
			case 1:
				for _, release := range holds[p] {
					release()
					release()
				}
				holds[p] = nil
			default:
				links[p] = Priority{5 * r.IntN(3), Claim(r.IntN(int(Guest) + 1))}
				ps.SetPriority(p, links[p])
			}
			for claim, allowed := range map[Claim]int{Essential: peers, Member: limit, Guest: limit, inboundSession: limit} {
				claiming, protected := 0, 0
				for i := range peers {
					p := peer.ID(fmt.Sprint(i))
					if links[p].Claim == claim || (claim == inboundSession && len(holds[p]) > 0) {
						claiming++
						protected += count(cm.IsProtected(p, ps.budgets[claim].tag))
					} else if cm.IsProtected(p, ps.budgets[claim].tag) {
						t.Fatalf("limit %d, step %d: peer %d is protected without claim %d", limit, step, i, claim)
					}
				}
				if protected != min(claiming, allowed) {
					t.Fatalf("limit %d, step %d: %d of %d peers with claim %d are protected", limit, step, protected, claiming, claim)
				}
			}
			want := links[p].Weight + sessionWeight*count(len(holds[p]) > 0)
			if info := cm.GetTagInfo(p); info != nil && info.Value != want {
				t.Fatalf("limit %d, step %d: weight %d, want %d", limit, step, info.Value, want)
			}
		}
		ps.release()
		for p := range links {
			ps.hold(p, outboundSession)
			ps.SetPriority(p, Priority{5, Essential})
			if info := cm.GetTagInfo(p); cm.IsProtected(p, "") || (info != nil && info.Value != 0) {
				t.Errorf("limit %d: a tag or a protection has outlived the node", limit)
			}
		}
	}
}

func TestOverlaysHaveTheirOwnProtections(t *testing.T) {
	cm := must(connmgr.NewConnManager(1, 2))
	defer cm.Close()
	first, second := newPriorities(cm, "first", 1, 1), newPriorities(cm, "second", 1, 1)
	first.SetPriority("p", Priority{5, Essential})
	second.SetPriority("p", Priority{5, Essential})
	second.release()
	if !cm.IsProtected("p", "") || cm.GetTagInfo("p").Value != 5 {
		t.Error("one node has removed the protection or the tag of the other")
	}
}

func count(b bool) int {
	if b {
		return 1
	}
	return 0
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
