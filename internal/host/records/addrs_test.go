package records

import (
	"fmt"
	"slices"
	"testing"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// addrsOf parses multiaddrs.
func addrsOf(texts ...string) (all []multiaddr.Multiaddr) {
	for _, text := range texts {
		all = append(all, multiaddr.StringCast(text))
	}
	return all
}

// manyInterfaces returns the addresses of a host on 60 private networks, with two transports each.
func manyInterfaces() (all []multiaddr.Multiaddr) {
	for i := range 60 {
		all = append(all, addrsOf(fmt.Sprintf("/ip4/10.0.%d.1/udp/4160/quic-v1", i), fmt.Sprintf("/ip4/10.0.%d.1/tcp/4160", i))...)
	}
	return all
}

func TestSetAddrsKeepsMostReachable(t *testing.T) {
	public := addrsOf("/ip4/203.0.114.7/udp/4160/quic-v1", "/ip4/203.0.114.7/tcp/4160", "/ip6/2a00:1450::7/udp/4160/quic-v1", "/dns4/node.example.com/tcp/4160")
	rest := addrsOf("/ip4/127.0.0.1/tcp/4160", "/ip6/::1/tcp/4160", "/ip6/fe80::1/tcp/4160",
		"/ip4/1.2.3.4/tcp/1/p2p/12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA/p2p-circuit")
	key, _ := testKey(1)
	o := NewSelf(key, new(wire.NodeRecord))
	if changed, err := o.SetAddrs(slices.Concat(rest, manyInterfaces(), public)); err != nil || !changed {
		t.Fatal(changed, err)
	}
	kept := recordedAddrs(t, o)
	if len(kept) != wire.MaxAddrs {
		t.Fatalf("%d addresses, want %d", len(kept), wire.MaxAddrs)
	}
	for _, a := range public {
		if !slices.ContainsFunc(kept[:len(public)], a.Equal) {
			t.Errorf("%v is not among the first: %v", a, kept)
		}
	}
	tcp := 0
	for _, a := range kept[len(public):] {
		if _, err := a.ValueForProtocol(multiaddr.P_TCP); err == nil {
			tcp++
		}
	}
	if tcp != 10 {
		t.Errorf("%d of 20 private addresses are TCP, want half", tcp)
	}
	if changed, err := o.SetAddrs(slices.Concat(public, manyInterfaces(), rest)); err != nil || changed {
		t.Errorf("reordering the addresses changed the record: %v, %v", changed, err)
	}
}

func TestBestAddrsOrder(t *testing.T) {
	got := bestAddrs(addrsOf("/ip4/127.0.0.1/tcp/1", "/ip4/192.168.1.2/tcp/1", "/ip4/8.8.8.8/tcp/1", "/ip6/fe80::1/tcp/1"), 9)
	want := addrsOf("/ip4/8.8.8.8/tcp/1", "/ip4/192.168.1.2/tcp/1", "/ip6/fe80::1/tcp/1", "/ip4/127.0.0.1/tcp/1")
	if !slices.EqualFunc(got, want, multiaddr.Multiaddr.Equal) {
		t.Errorf("%v, want %v", got, want)
	}
}

func recordedAddrs(t *testing.T, o *Self) (all []multiaddr.Multiaddr) {
	t.Helper()
	for _, raw := range o.record.Addrs {
		a, err := multiaddr.NewMultiaddrBytes(raw)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, a)
	}
	return all
}
