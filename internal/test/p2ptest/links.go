package p2ptest

import (
	"net"
	"sync"
	"time"
)

// maxQueueDelay is how long a packet may wait for a host's link before it is dropped.
const maxQueueDelay = 100 * time.Millisecond

// overhead is the size of the IP and UDP headers, in bytes.
const overhead = 28

// links models the limited bandwidth of each host's access link.
type links struct {
	rate int // bytes per second in each direction

	mu     sync.Mutex
	free   map[direction]time.Time // when each link will have drained its queue
	delays sync.Map                // delay of each packet in flight, keyed by the address that send returned
}

// direction identifies the uplink or the downlink of a host.
type direction struct {
	host int
	in   bool
}

// send queues a packet on the sender's uplink and the receiver's downlink. It returns a copy of the
// destination address, by which delay recognizes the packet, or lost if a queue is full.
func (l *links) send(from, to int, at net.Addr, size int, latency time.Duration) (marked net.Addr, lost bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	took := time.Duration(size+overhead) * time.Second / time.Duration(l.rate)
	sent := later(l.free[direction{from, false}], now)
	arrives := later(l.free[direction{to, true}], sent.Add(took+latency))
	if sent.Sub(now) > maxQueueDelay || arrives.Sub(sent.Add(took+latency)) > maxQueueDelay {
		return nil, true
	}
	l.free[direction{from, false}], l.free[direction{to, true}] = sent.Add(took), arrives.Add(took)
	mine := *at.(*net.UDPAddr)
	l.delays.Store(&mine, arrives.Add(took).Sub(now))
	return &mine, false
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// delay returns the total delay of the packet for which send returned at.
func (l *links) delay(at net.Addr) time.Duration {
	d, ok := l.delays.LoadAndDelete(at)
	if !ok {
		return 0
	}
	return d.(time.Duration)
}
