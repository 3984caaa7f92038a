package chord

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/sim/model"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const idBits = 8 * idspace.Size

// power returns 2^i.
func power(i int) (p idspace.ID) {
	p[idspace.Size-1-i/8] = 1 << (i % 8)
	return p
}

// plus returns a + b on the ring.
func plus(a, b idspace.ID) (sum idspace.ID) {
	carry := 0
	for i := idspace.Size - 1; i >= 0; i-- {
		carry += int(a[i]) + int(b[i])
		sum[i] = byte(carry)
		carry >>= 8
	}
	return sum
}

// within reports whether x is in (a, b] on the ring. If a is b, that is the whole ring.
func within(x, a, b idspace.ID) bool {
	if a == b {
		return true
	}
	d := idspace.Clockwise(a, x)
	return !d.IsZero() && idspace.Compare(d, idspace.Clockwise(a, b)) <= 0
}

// Root returns the successor of key: the first node at or after it.
func Root(live []model.Peer, key idspace.ID) model.Addr {
	best := live[0]
	for _, p := range live[1:] {
		if idspace.Compare(idspace.Clockwise(key, p.ID), idspace.Clockwise(key, best.ID)) < 0 {
			best = p
		}
	}
	return best.At
}

// ring is all nodes in their order on the ring.
type ring []model.Peer

// at returns node i, counted around the ring.
func (r ring) at(i int) model.Peer { return r[(i%len(r)+len(r))%len(r)] }

// successor returns the index of the first node at or after key.
func (r ring) successor(key idspace.ID) int {
	i, _ := slices.BinarySearchFunc(r, key, func(p model.Peer, key idspace.ID) int { return idspace.Compare(p.ID, key) })
	return i % len(r)
}
