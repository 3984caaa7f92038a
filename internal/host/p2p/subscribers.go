package p2p

import (
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// subscribers distributes events to observers that may be slow. Each has a bounded queue, and
// events that do not fit are dropped and counted.
type subscribers struct {
	lost atomic.Uint64

	mu     sync.Mutex
	wanted map[chan env.Event]func(env.Event) bool // each subscriber's queue and filter
	closed bool
}

func newSubscribers() *subscribers {
	return &subscribers{wanted: map[chan env.Event]func(env.Event) bool{}}
}

// Subscribe returns a channel, buffered to the given length, that receives future events. If want
// is not nil, it filters the events. The channel is closed by stop, or when the node closes.
func (n *Node) Subscribe(length int, want func(env.Event) bool) (events <-chan env.Event, stop func()) {
	c := make(chan env.Event, length)
	if want == nil {
		want = func(env.Event) bool { return true }
	}
	n.subscribers.mu.Lock()
	defer n.subscribers.mu.Unlock()
	if n.subscribers.closed {
		close(c)
	} else {
		n.subscribers.wanted[c] = want
	}
	return c, func() { n.subscribers.remove(c) }
}

// PeerInfo returns a node's peer ID and latest record from the address book. Each is zero if
// unknown.
func (n *Node) PeerInfo(id idspace.ID) (peer.ID, *wire.NodeRecord) {
	p, _ := n.book.Peer(id)
	return p, n.book.Record(id)
}

func (t *subscribers) remove(c chan env.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.wanted[c] != nil {
		delete(t.wanted, c)
		close(c)
	}
}

func (t *subscribers) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	for c := range t.wanted {
		delete(t.wanted, c)
		close(c)
	}
}

func (t *subscribers) send(ev env.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for c, want := range t.wanted {
		if !want(ev) {
			continue
		}
		select {
		case c <- ev:
		default:
			t.lost.Add(1)
		}
	}
}

// observe passes an event to Config.Observe and to all subscribers.
func (l *loop) observe(ev env.Event) {
	if l.cfg.Observe != nil {
		l.cfg.Observe(ev)
	}
	l.subscribers.send(ev)
}
