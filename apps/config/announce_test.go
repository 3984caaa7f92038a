package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestAnnouncedAddresses(t *testing.T) {
	both := []string{"/ip4/0.0.0.0/udp/4160/quic-v1", "/ip4/0.0.0.0/tcp/4160"}
	for _, test := range []struct {
		listen []string
		text   string
		want   string
	}{
		{both, "/ip4/203.0.113.7/udp/4160/quic-v1", "[/ip4/203.0.113.7/udp/4160/quic-v1]"},
		{both, " /dns4/node.example.org/tcp/4160/p2p/12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA ", "[/dns4/node.example.org/tcp/4160]"},
		{both, "203.0.113.7:31160", "[/ip4/203.0.113.7/udp/31160/quic-v1 /ip4/203.0.113.7/tcp/31160]"},
		{both, "[2001:db8::7]:4160", "[/ip6/2001:db8::7/udp/4160/quic-v1 /ip6/2001:db8::7/tcp/4160]"},
		{both[1:], "node.example.org:4160", "[/dns/node.example.org/tcp/4160]"},
	} {
		got, err := Config{Listen: test.listen, Announce: []string{test.text}}.Announced()
		if err != nil || fmt.Sprint(got) != test.want {
			t.Errorf("%s: %v, %v, want %s", test.text, got, err, test.want)
		}
	}
	for text, want := range map[string]string{
		"203.0.113.7": "HOST:PORT", ":4160": "HOST:PORT", "": "HOST:PORT", "/ip4/203.0.113.7": "ends in ip4", "/ip4/203.0.113.7/udp/4160": "ends in udp",
		"/ip4/0.0.0.0/tcp/4160": "all addresses", "0.0.0.0:4160": "all addresses", "203.0.113.7:0": "port 0", "/ip4/203.0.113.7/tcp/0": "port 0",
		"203.0.113.7:x": "port", "/ip4/x/tcp/1": "ip4", "/nonsense": "nonsense",
	} {
		if got, err := (Config{Listen: both, Announce: []string{text}}).Announced(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, %v, want an error with %q", text, got, err, want)
		}
	}
}
