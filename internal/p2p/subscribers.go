package p2p

import (
	"sync"
	"sync/atomic"

	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// Subscribers distributes events to observers that may be slow. Each has a bounded queue, and
// events that do not fit are dropped and counted.
type Subscribers struct {
	lost atomic.Uint64

	mu     sync.Mutex
	wanted map[chan env.Event]func(env.Event) bool // each subscriber's queue and filter
	closed bool
}

func newSubscribers() *Subscribers {
	return &Subscribers{wanted: map[chan env.Event]func(env.Event) bool{}}
}

// Subscribe returns a channel, buffered to the given length, that receives future events. If want
// is not nil, it filters the events. The channel is closed by stop, or when the node closes.
func (t *Subscribers) Subscribe(length int, want func(env.Event) bool) (events <-chan env.Event, stop func()) {
	c := make(chan env.Event, length)
	if want == nil {
		want = func(env.Event) bool { return true }
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		close(c)
	} else {
		t.wanted[c] = want
	}
	return c, func() { t.remove(c) }
}

func (t *Subscribers) remove(c chan env.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.wanted[c] != nil {
		delete(t.wanted, c)
		close(c)
	}
}

func (t *Subscribers) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	for c := range t.wanted {
		delete(t.wanted, c)
		close(c)
	}
}

// Send passes an event to the subscribers. It does not block.
func (t *Subscribers) Send(ev env.Event) {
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
	l.Subscribers.Send(ev)
}
