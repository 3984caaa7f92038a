package records

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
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

// A record has as many addresses as fit, also after its other fields have changed.
func TestRecordIsTruncatedByBytes(t *testing.T) {
	key, p := testKey(1)
	for _, length := range []int{1, 100, 150, 160, 170, 1000, wire.MaxRecord} {
		var addrs []multiaddr.Multiaddr
		for i := range wire.MaxAddrs {
			addrs = append(addrs, multiaddr.StringCast(fmt.Sprintf("/dns4/%s/tcp/%d", strings.Repeat("a", length), i)))
		}
		o := NewSelf(key, &wire.NodeRecord{Network: "n", Peer: []byte(p), Generation: 5})
		if _, err := o.SetAddrs(addrs); err != nil {
			t.Fatal(err)
		}
		for _, proofs := range []int{0, 320, 0} {
			if err := o.SetProofs(make([]byte, proofs)); err != nil {
				t.Fatal(err)
			}
			free, kept := wire.MaxRecord-o.Signed().Size(), len(o.record.Addrs)
			if free < 0 || (kept < len(addrs) && free > len(addrs[0].Bytes())+3) {
				t.Errorf("names of %d bytes, proofs of %d: %d addresses leave %d bytes", length, proofs, kept, free)
			}
		}
	}
}
