package hostnames

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func TestPingAndNamesReachMembersAndClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return 10 * time.Millisecond }})
		hosts := net.Hosts(5, tapestry.HostOptions(tapestry.DefaultMaxLinks), libp2p.EnableRelay(), libp2p.Ping(true))
		net.Cut(3, 4)
		net.Cut(4, 3)
		nodes := nodetest.Greeters(t, hosts[:2], tapestry.WithoutPortMapping())
		for _, h := range hosts[2:] {
			n := nodetest.New(t, h, tapestry.WithMode(tapestry.ModeClient), tapestry.WithoutPortMapping())
			if err := n.Join(t.Context(), *host.InfoFromHost(hosts[0])); err != nil {
				t.Fatal(err)
			}
			nodes = append(nodes, n)
		}
		time.Sleep(5 * time.Second)
		d := New(nodes[4])
		defer d.Close()
		for i, n := range nodes {
			want := fmt.Sprint("host", i)
			err := n.SetAttribute("host", want)
			if got := d.Names(t.Context(), []tapestry.ID{n.ID()})[n.ID()]; err != nil || got != want {
				t.Errorf("%q, want %q: %v", got, want, err)
			}
		}
		for _, c := range []struct {
			to    int
			dial  bool
			path  string
			maxMs float64
		}{{4, true, "local", 0}, {0, false, "direct", 25}, {2, true, "direct", 25}, {3, false, "overlay", 85}, {3, true, "relayed", 45}} {
			r, err := Ping(t.Context(), nodes[4], control.PingRequest{ID: nodes[c.to].ID(), Dial: c.dial})
			if err != nil || r.Path != c.path || r.Peer != hosts[c.to].ID().String() || r.RTTMs > c.maxMs || r.RTTMs < c.maxMs/3 {
				t.Errorf("%+v: %+v, %v", c, r, err)
			}
		}
		net.Crash(2)
		if r, err := Ping(t.Context(), nodes[4], control.PingRequest{ID: nodes[2].ID(), Dial: true}); err == nil {
			t.Errorf("a crashed node has responded: %+v", r)
		}
	})
}
