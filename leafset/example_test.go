package leafset_test

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/leafset"
)

// A leaf set keeps the closest nodes on each side of a ring, which wraps around from ff to 00.
// This one belongs to node 10, which the output shows as a bar, and has two nodes per side.
func Example() {
	set := leafset.New(tapestry.ID{0x10}, 2)
	for _, first := range []byte{0x20, 0x50, 0x80, 0xe0, 0xf0} {
		set.Insert(tapestry.ID{first})
	}
	fmt.Println(set)

	evicted, _ := set.Insert(tapestry.ID{0x30})
	fmt.Println(set, "has evicted", evicted[0].Short())
	// Output:
	// e0000000 f0000000 | 20000000 50000000
	// e0000000 f0000000 | 20000000 30000000 has evicted 50000000
}
