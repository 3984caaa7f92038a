package p2ptest

import (
	"fmt"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/marcopolo/simnet"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/memnet"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// port is the UDP port of every simulated host.
const port = 8000

// Config describes a simulated network.
type Config struct {
	// Seed decides the keys of the hosts, and which packets are lost.
	Seed uint64
	// Latency returns how long a packet takes between two hosts, by their indexes. If it is nil, the
	// latency is 5 ms.
	Latency func(from, to int) time.Duration
	// QUIC selects real QUIC and TLS over simulated packets, in place of the in-memory transport. It
	// costs several times the CPU. Loss and Rate imply it; SetLoss and Traffic require it.
	QUIC bool
	// TCP gives the in-memory transport TCP addresses, at which a host that has closed refuses dials.
	TCP bool
	// Loss is the share of packets that are lost, from 0 to 1.
	Loss float64
	// Rate is how many bytes per second each host can send, and receive. Zero means no limit.
	Rate int
	// Queue is how long a packet may wait for a link of that rate. Zero means 100 ms.
	Queue time.Duration
}

// Net is a simulated network of hosts. It lives in one synctest bubble. When the test ends, it
// closes the hosts and then the network.
type Net struct {
	*memnet.Faults // apply to both transports

	t       testing.TB
	seed    uint64
	tcp     bool
	memory  *memnet.Network
	packets *packetNet // if not nil, the hosts use it in place of memory

	mu    sync.Mutex
	hosts int
}

// dialBackTimeout is how long libp2p's AutoNAT service waits after a failed dial, even if its host
// is closed. A bubble panics if it ends earlier.
const dialBackTimeout = 15 * time.Second

// NewNet starts an empty network. It must be called inside a synctest bubble.
func NewNet(t testing.TB, cfg Config) *Net {
	if cfg.Latency == nil {
		cfg.Latency = func(int, int) time.Duration { return 5 * time.Millisecond }
	}
	sizetest.SuggestTrace(t)
	memory := memnet.New(cfg.Latency)
	n := &Net{Faults: memory.Faults, t: t, seed: cfg.Seed, tcp: cfg.TCP, memory: memory}
	if cfg.QUIC || cfg.Loss > 0 || cfg.Rate > 0 || os.Getenv("TAPESTRY_TEST_QUIC") != "" {
		n.packets = newPacketNet(t, n.Faults, cfg)
	} else {
		t.Cleanup(func() { time.Sleep(dialBackTimeout) }) // bubble: the caller's; runs after the hosts have closed
	}
	return n
}

// Host adds a host and returns it. Its index is the number of hosts before it. opts can change the
// defaults: the key of that index, an address of its own, no metrics, and no relay.
func (n *Net) Host(opts ...libp2p.Option) host.Host {
	n.t.Helper()
	i := n.nextIndex()
	return n.host(i, Key(n.seed, i), opts)
}

// Again adds a host with the key of an earlier one, which should have crashed or been closed. This
// simulates a restart at another address.
func (n *Net) Again(earlier int, opts ...libp2p.Option) host.Host {
	n.t.Helper()
	return n.host(n.nextIndex(), Key(n.seed, earlier), opts)
}

// Reinstall adds a host with a new key at the address of an earlier one, which must have been
// closed.
func (n *Net) Reinstall(earlier int, opts ...libp2p.Option) host.Host {
	n.t.Helper()
	return n.host(earlier, Key(n.seed, n.nextIndex()), opts)
}

// Move adds a host with the key of one earlier host at the address of another, which must have been
// closed.
func (n *Net) Move(earlier, to int, opts ...libp2p.Option) host.Host {
	n.t.Helper()
	return n.host(to, Key(n.seed, earlier), opts)
}

// Hosts adds several hosts.
func (n *Net) Hosts(count int, opts ...libp2p.Option) []host.Host {
	n.t.Helper()
	hosts := make([]host.Host, count)
	for i := range hosts {
		hosts[i] = n.Host(opts...)
	}
	return hosts
}

// Traffic returns how much the hosts have sent, whether it arrived or not.
func (n *Net) Traffic() (bytes, packets uint64) {
	n.requireQUIC("Traffic")
	return n.packets.sentBytes.Load(), n.packets.sentPackets.Load()
}

// SetLoss sets the share of packets that are lost.
func (n *Net) SetLoss(share float64) {
	n.requireQUIC("SetLoss")
	n.packets.mu.Lock()
	defer n.packets.mu.Unlock()
	n.packets.loss = share
}

// SetMTU drops the IP packets of a host that are larger than size. Zero means no limit.
func (n *Net) SetMTU(from, size int) {
	n.requireQUIC("SetMTU")
	n.packets.mu.Lock()
	defer n.packets.mu.Unlock()
	n.packets.mtu[from] = size
}

func (n *Net) requireQUIC(method string) {
	if n.packets == nil {
		n.t.Fatalf("p2ptest: %s requires Config.QUIC", method)
	}
}

func (n *Net) host(i int, key crypto.PrivKey, opts []libp2p.Option) host.Host {
	n.t.Helper()
	udp := &net.UDPAddr{IP: simnet.IntToPublicIPv4(i), Port: port}
	addr := multiaddr.StringCast(fmt.Sprintf("/ip4/%s/udp/%d/quic-v1", udp.IP, port))
	var transport libp2p.Option
	if n.packets != nil {
		transport = n.packets.transport(i, udp)
	} else {
		if n.tcp {
			addr = multiaddr.StringCast(fmt.Sprintf("/ip4/%s/tcp/%d", udp.IP, port))
		}
		transport = libp2p.Transport(n.memory.Transport(i, addr))
	}
	all := append([]libp2p.Option{
		libp2p.Identity(key),
		libp2p.ListenAddrs(addr),
		transport,
		// Address discovery waits for real time, which would stop the time in the bubble.
		libp2p.DisableIdentifyAddressDiscovery(),
		libp2p.DisableMetrics(),
		libp2p.DisableRelay(),
	}, opts...)
	all = append(all, func(cfg *libp2p.Config) error {
		// The AutoNAT service would dial back over real sockets, because it ignores QUICReuse.
		cfg.EnableService = cfg.EnableService && n.packets == nil
		return nil
	})
	h, err := libp2p.New(all...)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { h.Close() })
	return h
}

func (n *Net) nextIndex() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts++
	return n.hosts - 1
}
