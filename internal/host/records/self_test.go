package records

import (
	"slices"
	"testing"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

func TestSetAddrsBumpsVersionOnlyOnChange(t *testing.T) {
	key, p := testKey(1)
	o := NewSelf(key, &wire.NodeRecord{Network: "n", Peer: []byte(p), Generation: 5})
	x, y := multiaddr.StringCast("/ip4/192.0.2.1/tcp/1"), multiaddr.StringCast("/ip4/192.0.2.1/tcp/2")
	var versions []uint64
	for _, addrs := range [][]multiaddr.Multiaddr{{x, y}, {x, y}, {x}, slices.Repeat([]multiaddr.Multiaddr{y}, 100)} {
		if _, err := o.SetAddrs(addrs); err != nil {
			t.Fatal(err)
		}
		rec, err := o.Signed().Node()
		if err != nil {
			t.Fatal(err)
		}
		versions = append(versions, rec.Version)
	}
	if !slices.Equal(versions, []uint64{1, 1, 2, 3}) {
		t.Errorf("versions %v", versions)
	}
}
