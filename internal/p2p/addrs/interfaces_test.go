package addrs

import (
	"net/netip"
	"testing"
)

func TestAddsTo(t *testing.T) {
	former := Interfaces{netip.MustParseAddr("10.0.0.1"): DefaultRoute}
	for ip, want := range map[string]bool{"10.0.0.1": false, "10.0.0.2": true, "fd00::1": true, "fe80::1": false} {
		for _, kind := range []Kind{Ordinary, Bridge} {
			current := Interfaces{netip.MustParseAddr(ip): kind}
			if got := current.AddsTo(former); got != (want && kind != Bridge) {
				t.Errorf("%v: got %v", current, got)
			}
		}
	}
}

func TestReplaces(t *testing.T) {
	ip := netip.MustParseAddr
	home, office, vpn := ip("192.168.1.10"), ip("10.1.0.10"), ip("100.64.0.1")
	former := Interfaces{home: DefaultRoute, vpn: Ordinary, ip("172.17.0.1"): Bridge, ip("fe80::1"): Ordinary}
	for _, test := range []struct {
		name    string
		current Interfaces
		want    bool
	}{
		{"no change", former, false},
		{"another network", Interfaces{office: DefaultRoute, vpn: Ordinary}, true},
		{"offline", Interfaces{ip("127.0.0.1"): Ordinary}, false},
		{"offline with a tunnel", Interfaces{vpn: Ordinary}, false},
		{"a second network", Interfaces{home: Ordinary, office: DefaultRoute, vpn: Ordinary}, false},
		{"other containers", Interfaces{home: DefaultRoute, ip("172.18.0.1"): Bridge, ip("fe80::2"): Ordinary}, false},
	} {
		if got := test.current.Replaces(former); got != test.want {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}
