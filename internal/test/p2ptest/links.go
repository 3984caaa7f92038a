package p2ptest

import (
	"net"
	"sync"
	"time"

	"github.com/marcopolo/simnet"
)

// defaultQueue is the default of Config.Queue.
const defaultQueue = 100 * time.Millisecond

// overhead is the size of the IP and UDP headers, in bytes.
const overhead = 28

// links models the limited bandwidth of each host's access link.
type links struct {
	rate  int           // bytes per second in each direction
	queue time.Duration // how long a packet may wait before it is dropped

	mu      sync.Mutex
	free    map[direction]time.Time // when each link will have drained its queue
	packets sync.Map                // the packet in flight for each address that send returned
}

type packet struct {
	size  int
	delay time.Duration // until it reaches the downlink
}

// direction identifies the uplink or the downlink of a host.
type direction struct {
	host int
	in   bool
}

// enqueue queues a packet on a link. It returns how long the packet takes to pass, or lost if the
// queue is full.
func (l *links) enqueue(link direction, size int) (delay time.Duration, lost bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	wait := max(time.Until(l.free[link]), 0)
	if wait > l.queue {
		return 0, true
	}
	delay = wait + time.Duration(size+overhead)*time.Second/time.Duration(l.rate)
	l.free[link] = time.Now().Add(delay)
	return delay, false
}

// send queues a packet on the sender's uplink. It returns a copy of the destination address, by
// which delay recognizes the packet, or lost if the queue is full.
func (l *links) send(from int, at net.Addr, size int, latency time.Duration) (marked net.Addr, lost bool) {
	delay, lost := l.enqueue(direction{from, false}, size)
	if lost {
		return nil, true
	}
	mine := *at.(*net.UDPAddr)
	l.packets.Store(&mine, packet{size, delay + latency})
	return &mine, false
}

// A downlink queues a host's packets in the order of their arrival. A packet that still waits at
// its sender must not delay those of other senders.
type downlink struct {
	links *links
	host  int
	to    simnet.PacketReceiver
}

func (d downlink) RecvPacket(p *simnet.Packet) {
	sent, _ := d.links.packets.LoadAndDelete(p.To)
	if delay, lost := d.links.enqueue(direction{d.host, true}, sent.(packet).size); !lost {
		time.AfterFunc(delay, func() { d.to.RecvPacket(p) })
	}
}

// delay returns how long the packet for which send returned at takes to reach the downlink.
func (l *links) delay(at net.Addr) time.Duration {
	p, _ := l.packets.Load(at)
	return p.(packet).delay
}
