package records

import (
	"fmt"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestBookDoesNotStoreSelf(t *testing.T) {
	_, p := testKey(1)
	b := NewBook(IDOf(p), 2)
	b.Add(&wire.NodeRecord{Peer: []byte(p)})
	if !b.Contains(IDOf(p)) || b.entries.Len() != 0 {
		t.Errorf("Contains(self) = %v; %d entries, want none", b.Contains(IDOf(p)), b.entries.Len())
	}
}

func TestBookKeepsNewestRecordAndSeedAddrs(t *testing.T) {
	b := NewBook(idspace.ID{}, 10)
	_, p := testKey(1)
	at := func(port int) multiaddr.Multiaddr {
		return multiaddr.StringCast(fmt.Sprintf("/ip4/192.0.2.1/tcp/%d", port))
	}
	learn := func(generation, version uint64, port int) {
		b.Add(&wire.NodeRecord{
			Peer: []byte(p), Generation: generation, Version: version, Addrs: [][]byte{at(port).Bytes(), {0xff}},
		})
	}
	b.AddSeed(peer.AddrInfo{ID: p, Addrs: []multiaddr.Multiaddr{at(1)}})
	if len(b.Addrs(IDOf(p))) != 1 {
		t.Error("a seed's address is unknown")
	}
	learn(2, 1, 21)
	learn(1, 9, 19)
	learn(2, 1, 22)
	if got := b.Addrs(IDOf(p)); len(got) != 2 || !got[0].Equal(at(1)) || !got[1].Equal(at(21)) {
		t.Errorf("addresses %v", got)
	}
	learn(2, 2, 23)
	if got := b.Addrs(IDOf(p)); !got[1].Equal(at(23)) {
		t.Errorf("addresses %v", got)
	}
	if q, ok := b.Peer(IDOf(p)); !ok || q != p {
		t.Errorf("peer %v", q)
	}
}

func TestBookExpiresUnusedRecords(t *testing.T) {
	const read, received, needed, older, newer = 0, 1, 2, 3, 4
	for minLen, want := range map[int]int{0: 3, 3: 3, 4: 4, 5: 5, 6: 5} {
		b := NewBook(idspace.ID{}, 10)
		var ids, routers [5]idspace.ID
		for i := range ids {
			p := fmt.Sprint("peer ", i)
			ids[i], routers[i] = IDOf(peer.ID(p)), idspace.ID{1, byte(i)}
			b.Add(&wire.NodeRecord{Peer: []byte(p), Routers: routers[i][:]})
		}
		isNeeded := func(id idspace.ID, _ peer.ID) bool { return id == ids[needed] }
		b.Expire(minLen, isNeeded)
		b.Peer(ids[read])
		b.touch(ids[received])
		b.Expire(minLen, isNeeded)
		for rank, i := range []int{read, received, needed, newer, older} {
			if kept := rank < want; b.Contains(ids[i]) != kept || b.IsRouter(routers[i]) != kept {
				t.Errorf("minLen %d, node %d: record %v, router %v, want %v", minLen, i, b.Contains(ids[i]), b.IsRouter(routers[i]), kept)
			}
		}
	}
}
