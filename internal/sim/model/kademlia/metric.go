package kademlia

import (
	"cmp"
	"math/bits"
	"math/rand/v2"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/sim/model"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const idBits = 8 * idspace.Size

// nearer compares the XOR distances of a and b to key [10, section 2.1].
func nearer(key, a, b idspace.ID) int {
	for i := range a {
		if a[i] != b[i] {
			return cmp.Compare(a[i]^key[i], b[i]^key[i])
		}
	}
	return 0
}

// commonPrefix returns how many of the first bits of a and b are the same.
func commonPrefix(a, b idspace.ID) int {
	for i := range a {
		if x := a[i] ^ b[i]; x != 0 {
			return 8*i + bits.LeadingZeros8(x)
		}
	}
	return idBits
}

// inBucket returns a random ID that shares exactly prefix leading bits with self.
func inBucket(rng *rand.Rand, self idspace.ID, prefix int) (id idspace.ID) {
	for i := range id {
		id[i] = byte(rng.Uint32())
	}
	for bit := 0; bit <= prefix; bit++ {
		mask := byte(0x80 >> (bit % 8))
		want := self[bit/8] & mask
		if bit == prefix {
			want ^= mask
		}
		id[bit/8] = id[bit/8]&^mask | want
	}
	return id
}

// Root returns the node nearest to key.
func Root(live []model.Peer, key idspace.ID) model.Addr {
	return slices.MinFunc(live, func(a, b model.Peer) int { return nearer(key, a.ID, b.ID) }).At
}
