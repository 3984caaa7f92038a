package addrs

import (
	"fmt"
	"strings"
	"testing"
)

func TestParseDial(t *testing.T) {
	for text, want := range map[string]string{
		"192.0.2.7":          "[/ip4/192.0.2.7/udp/4160/quic-v1 /ip4/192.0.2.7/tcp/4160]",
		"node-1.example:81":  "[/dns/node-1.example/udp/81/quic-v1 /dns/node-1.example/tcp/81]",
		"[::1]:81":           "[/ip6/::1/udp/81/quic-v1 /ip6/::1/tcp/81]",
		"[::1]":              "[/ip6/::1/udp/4160/quic-v1 /ip6/::1/tcp/4160]",
		"2001:db8::7":        "[/ip6/2001:db8::7/udp/4160/quic-v1 /ip6/2001:db8::7/tcp/4160]",
		"":                   "want HOST",
		":4160":              "want HOST",
		"a b":                "want HOST",
		"a/tcp/1":            "want HOST",
		"4160":               "neither an IP address nor a host name",
		"192.168.1":          "neither an IP address nor a host name",
		"host:99999":         "want a number up to 65535",
		"0.0.0.0":            "cannot be dialed",
		"host:0":             "cannot be dialed",
		"[fe80::1%eth0]:416": "link-local",
	} {
		if got := fmt.Sprint(ParseDial(text)); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestParseListen(t *testing.T) {
	for text, want := range map[string]string{
		":81":                "[/ip4/0.0.0.0/udp/81/quic-v1 /ip4/0.0.0.0/tcp/81 /ip6/::/udp/81/quic-v1 /ip6/::/tcp/81] <nil>",
		"localhost:0":        "[/ip4/127.0.0.1/udp/0/quic-v1 /ip4/127.0.0.1/tcp/0] <nil>",
		"10.0.0.1":           "[/ip4/10.0.0.1/udp/4160/quic-v1 /ip4/10.0.0.1/tcp/4160] <nil>",
		"/ip4/0.0.0.0/tcp/1": "[/ip4/0.0.0.0/tcp/1] <nil>",
		"example.org:81":     "[] want :PORT, IP:PORT or a multiaddr",
		"":                   "[] want :PORT, IP:PORT or a multiaddr",
	} {
		if got := fmt.Sprint(ParseListen(text)); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func FuzzParseDial(f *testing.F) {
	f.Add("node.example:81")
	f.Add("[::ffff:1.2.3.4]")
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = ParseListen(text) // It must not panic.
		all, err := ParseDial(text)
		if err != nil {
			return
		}
		if again, err := ParseDial(Short(all[0])); err != nil || !again[1].Equal(all[1]) {
			t.Errorf("%q parses as %v, but its short form as %v: %v", text, all, again, err)
		}
	})
}
