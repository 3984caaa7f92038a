package main

import (
	"log"
	"sync"
	"syscall"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/quic-go/quic-go"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// headerSize is the size of the IPv4 and UDP headers of a packet.
const headerSize = 28

// A cluster is a set of hosts on loopback whose traffic is counted.
type cluster struct {
	hosts []host.Host

	mu    sync.Mutex
	conns []*quic.Conn // both ends of every connection, including closed ones
}

func (c *cluster) start(hosts int) error {
	for i := range hosts {
		h, err := libp2p.New(
			libp2p.Identity(p2ptest.Key(1, i)), libp2p.ListenAddrStrings("/ip4/127.0.0.1/udp/0/quic-v1"),
			libp2p.DisableMetrics(), libp2p.DisableRelay(), tapestry.HostOptions(tapestry.DefaultMaxLinks))
		if err != nil {
			return err
		}
		h.Network().Notify(&network.NotifyBundle{ConnectedF: c.track})
		c.hosts = append(c.hosts, h)
	}
	return nil
}

func (c *cluster) track(_ network.Network, conn network.Conn) {
	var q *quic.Conn
	if !conn.As(&q) {
		log.Fatalf("cannot count the traffic of %v, which is not a QUIC connection", conn)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conns = append(c.conns, q)
}

// sent returns the number of bytes that all hosts have sent.
func (c *cluster) sent() (bytes uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, q := range c.conns {
		stats := q.ConnectionStats()
		bytes += stats.BytesSent + headerSize*stats.PacketsSent
	}
	return bytes
}

func (c *cluster) close() {
	for _, h := range c.hosts {
		h.Close()
	}
}

// cpuTime returns the user and system time of the process.
func cpuTime() time.Duration {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		log.Fatal(err)
	}
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}
