package limits

import (
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"
)

// A second dial to a peer must leave enough time for the first handshake on a busy computer.
func TestDialRankerDelays(t *testing.T) {
	var addrs []multiaddr.Multiaddr
	for _, a := range []string{"/ip4/127.0.0.1/tcp/1", "/ip4/127.0.0.1/udp/1/quic-v1", "/ip4/8.8.8.8/tcp/1", "/ip4/8.8.8.8/udp/1/quic-v1"} {
		addrs = append(addrs, multiaddr.StringCast(a))
	}
	at := map[string]time.Duration{}
	for _, a := range rankDials(addrs) {
		at[a.Addr.String()] = a.Delay
	}
	if first, second := at["/ip4/127.0.0.1/udp/1/quic-v1"], at["/ip4/127.0.0.1/tcp/1"]; first != 0 || second != localDialDelay {
		t.Errorf("local addresses after %v and %v", first, second)
	}
	if first, second := at["/ip4/8.8.8.8/udp/1/quic-v1"], at["/ip4/8.8.8.8/tcp/1"]; first != 0 || second != swarm.PublicTCPDelay {
		t.Errorf("public addresses after %v and %v", first, second)
	}
}

// HostOptions can be combined with the user's dial options and does not replace them.
func TestHostOptionsKeepUserDialOptions(t *testing.T) {
	ours := libp2p.Option(DialOptions)
	theirs := libp2p.SwarmOpts(swarm.WithDialTimeout(time.Second))
	//lint:ignore SA1019 users may still set it so
	ranker := libp2p.DialRanker(swarm.NoDelayDialRanker)
	for name, options := range map[string][]libp2p.Option{
		"before": {theirs, ours}, "ranker before": {ranker, ours}, "ranker after": {ours, ranker},
	} {
		var cfg libp2p.Config
		if err := cfg.Apply(options...); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if name == "before" && len(cfg.SwarmOpts) != 2 {
			t.Errorf("%s: %d options for dialing, want 2", name, len(cfg.SwarmOpts))
		}
	}
}
