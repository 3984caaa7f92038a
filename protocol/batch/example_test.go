package batch_test

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A server publishes three objects with one signature. A neighbor receives those whose keys start
// with the digits 0 to 7, and forwards one of them.
func Example() {
	guids := []idspace.ID{idspace.Hash([]byte("a")), idspace.Hash([]byte("b")), idspace.Hash([]byte("c"))}
	whole, err := batch.Build(idspace.Hex, guids, 2)
	if err != nil {
		fmt.Println(err)
		return
	}
	header := &wire.BatchRecord{App: "files"} // other fields omitted
	whole.Commit(header)                      // the server would sign the header next

	lists := make([][]byte, 2)
	// The server stores one list per salt, in key order.
	for salt, stored := range whole.Compact() {
		var there []int32
		for i := range int32(stored.Len()) {
			if guid, _ := stored.GUID(int(i)); idspace.Hex.Digit(idspace.Hex.Salted(guid, salt, 2), 0) < 8 {
				there = append(there, i)
			}
		}
		lists[salt] = stored.Prove(there)
	}

	got, err := batch.Open(idspace.Hex, header, lists)
	if err != nil {
		fmt.Println(err)
		return
	}
	for l := range got.Leaves() {
		fmt.Println(l.GUID.Short(), "under salt", l.Salt, "at", l.Key.Short())
	}

	on, err := batch.Open(idspace.Hex, header, [][]byte{got.Compact()[0].Prove([]int32{0}), nil})
	fmt.Println(on.Len(), "forwarded:", err)
	// Output:
	// 2e7d2c03 under salt 0 at 2610f5f1
	// 3e23e816 under salt 0 at 384ef7cf
	// ca978112 under salt 1 at 4d3c741d
	// 1 forwarded: <nil>
}
