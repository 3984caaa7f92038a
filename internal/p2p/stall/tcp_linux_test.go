package stall

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"golang.org/x/sys/unix"
)

// Either end can limit the segments of both. The test also fails if libp2p hides its sockets.
func TestSmallSegments(t *testing.T) {
	for faulty := range 2 {
		for _, restored := range []bool{false, true} {
			hosts := []host.Host{tcpHost(t), tcpHost(t)}
			restore := tcpOf(hosts[faulty].Network()).useSmallSegments(netip.MustParseAddr("127.0.0.1"))
			if faulty == 1 {
				restore = tcpOf(hosts[1].Network()).limitInbound()
			}
			if restored {
				restore()
			}
			if err := hosts[0].Connect(t.Context(), *host.InfoFromHost(hosts[1])); err != nil {
				t.Fatal(err)
			}
			for i, h := range hosts {
				if size := segmentSize(t, h); (size > smallSegment) != restored {
					t.Errorf("limited by host %d, restored: %v: host %d sends %d bytes", faulty, restored, i, size)
				}
			}
		}
	}
}

func TestPlainDialsYieldToPunches(t *testing.T) {
	for _, punched := range []bool{false, true} {
		a, b := tcpHost(t), tcpHost(t)
		transport, at := tcpOf(a.Network()), b.Addrs()[0]
		if punched {
			transport.punched.Add(string(at.Bytes()), time.Now())
			for i, ctx := range []context.Context{t.Context(), network.WithForceDirectDial(t.Context(), AvoidsRelay)} {
				if _, err := transport.Dial(ctx, at, b.ID()); err != swarm.ErrDialBackoff {
					t.Fatalf("dial %d right after a punch returns %v, want a backoff", i, err)
				}
			}
			transport.punched.Add(string(at.Bytes()), time.Now().Add(-peerstore.TempAddrTTL))
		}
		c, err := transport.Dial(t.Context(), at, b.ID())
		if err != nil {
			t.Fatal(err)
		}
		if c.LocalMultiaddr().Equal(a.Addrs()[0]) == punched {
			t.Errorf("punched: %v: dialed from %v, listening at %v", punched, c.LocalMultiaddr(), a.Addrs()[0])
		}
		c.Close()
	}
}

func tcpHost(t *testing.T) host.Host {
	h, err := libp2p.New(libp2p.Transport(NewTCP), libp2p.ListenAddrStrings("/ip4/127.0.0.1/tcp/0"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.Close() })
	return h
}

func segmentSize(t *testing.T, h host.Host) (size int) {
	transport := tcpOf(h.Network())
	transport.mu.Lock()
	defer transport.mu.Unlock()
	if len(transport.sockets) != 1 {
		t.Fatalf("%d sockets are known, want 1", len(transport.sockets))
	}
	for _, socket := range transport.sockets {
		socket.Control(func(fd uintptr) { size, _ = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG) })
	}
	return size
}
