package guests

import (
	"slices"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
)

func TestDialableOmitsPrivateAddressesOnPublicHost(t *testing.T) {
	addrs := func(texts ...string) (all []multiaddr.Multiaddr) {
		for _, text := range texts {
			all = append(all, multiaddr.StringCast(text))
		}
		return all
	}
	public, private := "/ip4/8.8.4.4/tcp/4001", "/ip4/10.0.0.5/tcp/4001"
	named := addrs(public, private, "/ip4/127.0.0.1/tcp/22", "/ip4/169.254.169.254/tcp/80", "/ip6/::1/tcp/22", "/ip6/fd00::1/tcp/22", "/dns4/example.com/tcp/22")
	r := Record{Peer: peer.AddrInfo{ID: "guest", Addrs: named}}
	equal := func(a, b []multiaddr.Multiaddr) bool { return slices.EqualFunc(a, b, multiaddr.Multiaddr.Equal) }
	if got := r.Dialable(addrs(private, public)); !equal(got.Addrs, addrs(public)) || got.ID != "guest" {
		t.Errorf("a public host dials %v", got)
	}
	if got := r.Dialable(addrs(private)); !equal(got.Addrs, named) {
		t.Errorf("a private host dials %v", got)
	}
	if !equal(r.Peer.Addrs, named) {
		t.Errorf("Dialable modified the record: %v", r.Peer.Addrs)
	}
}
