package nodehost

import (
	"testing"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

// This also notices if a new version of libp2p has moved the factory.
func TestAnnounceableAppliesTheProgramsFilter(t *testing.T) {
	external := []multiaddr.Multiaddr{multiaddr.StringCast("/ip4/11.0.0.1/tcp/1"), multiaddr.StringCast("/ip4/10.0.0.1/tcp/1")}
	onlyPrivate := libp2p.AddrsFactory(func(all []multiaddr.Multiaddr) []multiaddr.Multiaddr {
		return multiaddr.FilterAddrs(all, manet.IsPrivateAddr)
	})
	routed := libp2p.Routing(func(host.Host) (routing.PeerRouting, error) { return noRouting{}, nil })
	for name, c := range map[string]struct {
		option libp2p.Option
		want   int
	}{"plain": {nil, 2}, "routed": {routed, 2}, "filtered": {onlyPrivate, 1}} {
		h, err := libp2p.New(libp2p.NoListenAddrs, c.option)
		if err != nil {
			t.Fatal(err)
		}
		if got := New(h, "test").Announceable(external); len(got) != c.want {
			t.Errorf("%s: %v, want %d addresses", name, got, c.want)
		}
		h.Close()
	}
}

type noRouting struct{ routing.PeerRouting }
