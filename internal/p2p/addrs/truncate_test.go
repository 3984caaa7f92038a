package addrs

import (
	"fmt"
	"slices"
	"testing"

	"github.com/multiformats/go-multiaddr"
)

func TestTruncateKeepsEachKind(t *testing.T) {
	var ranked []multiaddr.Multiaddr
	for i := range 30 {
		ranked = append(ranked, multiaddr.StringCast(fmt.Sprintf("/ip4/172.20.%d.1/tcp/1", i)))
	}
	ip6, loopback := multiaddr.StringCast("/ip6/fd00::1/tcp/1"), multiaddr.StringCast("/ip6/::1/tcp/1")
	relayed := multiaddr.StringCast("/ip4/11.0.0.1/tcp/1/p2p-circuit")
	ranked = append(ranked, ip6, loopback, relayed)
	for limit := range len(ranked) + 2 {
		want := ranked
		if limit < len(ranked) {
			want = append(slices.Clone(ranked[:max(limit-2, 1)]), ip6, relayed)[:limit]
		}
		if got := Truncate(ranked, limit); !slices.EqualFunc(got, want, multiaddr.Multiaddr.Equal) {
			t.Errorf("limit %d: %v, want %v", limit, got, want)
		}
	}
}
