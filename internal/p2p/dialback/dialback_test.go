package dialback

import (
	"fmt"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"
)

// A requester must not be able to direct dials at third parties.
func TestServerDialsOnlyRequesterIP(t *testing.T) {
	const relay = "/ip4/192.0.2.9/tcp/1/p2p/12D3KooWKAbfxVahK6PpvCbB6dsRpoutJ39GzQa98sqHtC1cWpej/p2p-circuit"
	addrs := []string{
		"/ip4/192.0.2.7/udp/4160/quic-v1", "/ip4/192.0.2.8/tcp/4160", "/dns4/example.org/tcp/4160", relay, "nonsense",
		"/ip4/192.0.2.7/tcp/4160", "/ip6/::ffff:192.0.2.7/tcp/4161",
	}
	requester := ipOf(multiaddr.StringCast("/ip4/192.0.2.7/udp/31000/quic-v1"))
	if got := fmt.Sprint(targetsOf(addrs, requester, false)); got != "[/ip4/192.0.2.7/udp/4160/quic-v1 /ip4/192.0.2.7/tcp/4160 /ip6/::ffff:192.0.2.7/tcp/4161]" {
		t.Errorf("dials %s", got)
	}
	if ip := ipOf(multiaddr.StringCast(relay)); ip != nil {
		t.Errorf("a node behind a relay has the relay's address %v", ip)
	}
	if got := targetsOf(addrs, nil, false); len(got) > 0 {
		t.Errorf("dials %v for a node without an address", got)
	}
	for range 2 * maxDials {
		addrs = append(addrs, addrs[0])
	}
	if got := targetsOf(addrs, requester, false); len(got) != maxDials {
		t.Errorf("dials %d addresses, want %d", len(got), maxDials)
	}
}

func TestClockOffset(t *testing.T) {
	sent := time.Now()
	received := sent.Add(time.Second)
	for at, want := range map[time.Duration]time.Duration{
		-time.Minute: -time.Minute, 0: 0, 500 * time.Millisecond: 0, time.Second: 0, time.Minute: 59 * time.Second,
	} {
		if got := clockOffset(sent.Add(at).Round(0), sent, received); got != want {
			t.Errorf("the clock shows %v after the request: ahead by %v, want %v", at, got, want)
		}
	}
}

// A neighbor's response must not inject text into the commands that doctor suggests.
func TestCheckResponse(t *testing.T) {
	asked := []string{"/ip4/192.0.2.7/tcp/4160"}
	for _, c := range []struct {
		seen, tried string
		right       bool
	}{
		{"192.0.2.7", asked[0], true}, {"2001:db8::7", asked[0], true}, {"", asked[0], true},
		{"192.0.2.7; reboot", asked[0], false}, {"fe80::1%x;reboot", asked[0], false}, {"192.0.2.7", "TCP 1 -j ACCEPT; reboot", false}, {"192.0.2.7", "/ip4/192.0.2.7/tcp/22", false},
	} {
		err := checkResponse(Report{SeenAs: c.seen, Tried: []Tried{{Addr: c.tried}}}, asked)
		if (err == nil) != c.right {
			t.Errorf("seen as %q, tried %q: %v", c.seen, c.tried, err)
		}
	}
}

func TestTargetsInPrivateNetwork(t *testing.T) {
	addrs := []string{"/ip4/10.0.0.1/tcp/1", "/ip4/10.244.0.5/tcp/1", "/ip4/127.0.0.1/tcp/1", "/ip6/fe80::1/tcp/1", "/ip4/11.0.0.1/tcp/1", "/ip4/0.0.0.0/tcp/1"}
	if got := targetsOf(addrs, ipOf(multiaddr.StringCast(addrs[0])), true); fmt.Sprint(got) != fmt.Sprint(addrs[:2]) {
		t.Errorf("dials %v", got)
	}
}
