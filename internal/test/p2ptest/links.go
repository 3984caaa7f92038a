package p2ptest

import (
	"net"
	"sync"
	"time"
)

// queued is how long a packet waits at most for a host's link. Then it is lost.
const queued = 100 * time.Millisecond

// overhead is what a packet takes on a link beside its payload, in bytes.
const overhead = 28

// links are the links of hosts that can send and receive only so much.
type links struct {
	rate int // bytes per second in each direction

	mu     sync.Mutex
	free   map[direction]time.Time // when a link has sent what it was given
	delays sync.Map                // of packets on their way, by their address
}

// direction is one of the two of a host's link.
type direction struct {
	host int
	in   bool
}

// send returns the address to which a packet is to be sent, which delay knows. lost says that a
// link has too much to do.
func (l *links) send(from, to int, at net.Addr, size int, latency time.Duration) (marked net.Addr, lost bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	took := time.Duration(size+overhead) * time.Second / time.Duration(l.rate)
	sent := later(l.free[direction{from, false}], now)
	arrives := later(l.free[direction{to, true}], sent.Add(took+latency))
	if sent.Sub(now) > queued || arrives.Sub(sent.Add(took+latency)) > queued {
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

// delay returns how long a packet takes to its address.
func (l *links) delay(at net.Addr) time.Duration {
	d, ok := l.delays.LoadAndDelete(at)
	if !ok {
		return 0
	}
	return d.(time.Duration)
}
