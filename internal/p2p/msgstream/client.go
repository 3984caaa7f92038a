package msgstream

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	// pingInterval is the time between pings. They distinguish a dead server from a slow handler.
	pingInterval = 200 * time.Millisecond
	// refusalBackoff is how long a stream takes no messages after a refusal. An overloaded server
	// would otherwise receive each message twice.
	refusalBackoff = 200 * time.Millisecond
	// idleTimeout is how long a stream without messages stays open.
	idleTimeout = 5 * time.Second
)

var (
	// ErrNotDelivered means that a message has not reached a handler, and never will.
	ErrNotDelivered = errors.New("not delivered")
	// ErrBroken means that the stream has ended while a message was in flight.
	ErrBroken = errors.New("the message stream has ended")
	// ErrExpired means that the server has not renewed the lease of a handler.
	ErrExpired = errors.New("no sign of the handler for two minutes")
)

// A Client is the sending end of a message stream. It is safe for concurrent use.
type Client struct {
	out        *writer
	maxSilence time.Duration // after this long without a frame, the server gets no new messages

	mu       sync.Mutex
	pending  map[uint64]*pendingCall // unanswered messages, by ID
	heard    time.Time               // arrival of the last frame; zero before the first
	used     time.Time               // last call of Send
	refused  time.Time               // arrival of the last refusal
	draining bool                    // no further messages may be sent
}

type pendingCall struct {
	answer  chan frame
	renewed time.Time // when the server has last confirmed the handler; guarded by Client.mu
}

// NewClient returns a client for a server at the given round-trip time. It sends messages only
// while Run is running and the server responds.
func NewClient(rtt time.Duration) *Client {
	return &Client{out: newWriter(), maxSilence: 2*pingInterval + 2*rtt, pending: map[uint64]*pendingCall{}, used: time.Now()}
}

// Send sends m and waits for its reply. It does not retain m. After any error other than
// ErrNotDelivered, the message may have been delivered.
func (c *Client) Send(ctx context.Context, m *Message) (Reply, error) {
	call := c.enqueue(m)
	if call == nil {
		return Reply{}, ErrNotDelivered
	}
	var renew <-chan time.Time
	if m.Timeout > handlerLease {
		ticker := time.NewTicker(renewInterval)
		defer ticker.Stop()
		renew = ticker.C
	}
	for {
		select {
		case f, ok := <-call.answer:
			if !ok {
				return Reply{}, ErrBroken
			}
			return f.reply()
		case <-renew:
			if c.expired(call) {
				c.forget(m.ID)
				return Reply{}, ErrExpired
			}
			c.out.tryPut(frame{typ: typePing, id: m.ID}.appendTo)
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.Canceled) { // The server knows the deadline.
				c.out.tryPut(frame{typ: typeCancel, id: m.ID}.appendTo)
			}
			c.forget(m.ID)
			return Reply{}, ctx.Err()
		}
	}
}

// reply decodes the answer to a message.
func (f frame) reply() (Reply, error) {
	switch f.typ {
	case typeRefusal:
		return Reply{}, ErrNotDelivered
	case typeDeclined:
		return Reply{Declined: true}, nil
	case typeError:
		return Reply{Error: strings.ToValidUTF8(string(f.body), "?")}, nil
	}
	return Reply{Payload: f.body}, nil
}

func (c *Client) expired(call *pendingCall) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Since(call.renewed) > handlerLease
}

func (c *Client) forget(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.pending, id)
}

// enqueue queues m. It returns nil if m cannot be sent now.
func (c *Client) enqueue(m *Message) *pendingCall {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.used = time.Now()
	paused := c.draining || c.used.Sub(c.heard) > c.maxSilence || c.used.Sub(c.refused) < refusalBackoff
	if paused || len(c.pending) >= MaxInFlight || c.pending[m.ID] != nil || !c.out.tryPut(m.appendTo) {
		return nil
	}
	call := &pendingCall{answer: make(chan frame, 1), renewed: c.used}
	c.pending[m.ID] = call
	return call
}

// Run uses s until it fails, is idle or has drained, or until ctx is done, and then resets it. It
// reports whether the server has ever responded. Run must be called only once.
func (c *Client) Run(ctx context.Context, s Stream) (responded bool) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { c.out.run(s) })
	wg.Go(func() {
		defer cancel()
		for r := bufio.NewReaderSize(s, readBufferSize); c.receive(r) == nil; {
		}
	})
	ticker := time.NewTicker(pingInterval)
	defer ticker.Stop()
	for start := time.Now(); ctx.Err() == nil && !c.finished(start); {
		c.out.tryPut(frame{typ: typePing}.appendTo)
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
	c.out.close()
	s.Reset()
	wg.Wait()

	c.mu.Lock()
	defer c.mu.Unlock()
	for id, call := range c.pending {
		close(call.answer)
		delete(c.pending, id)
	}
	return !c.heard.IsZero()
}

// finished reports whether to end a stream that was opened at start. If so, it stops new messages.
func (c *Client) finished(start time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	silent := min(time.Since(start), time.Since(c.heard)) > silenceTimeout
	idle := len(c.pending) == 0 && time.Since(c.used) > idleTimeout
	c.draining = c.draining || silent || idle
	return silent || (c.draining && len(c.pending) == 0)
}

var errDrained = errors.New("the stream has drained")

// receive reads and handles one frame. An error ends the stream.
func (c *Client) receive(r *bufio.Reader) error {
	f, err := readFrame(r)
	if err != nil {
		return err
	}
	badError := f.typ == typeError && (len(f.body) == 0 || len(f.body) > wire.MaxError)
	if len(f.body) > wire.MaxPayload || badError {
		return fmt.Errorf("%w: answer of %d bytes", ErrMalformed, len(f.body))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.heard = time.Now()
	if f.typ == typeRefusal {
		c.refused = c.heard
	}
	switch f.typ {
	case typeReply, typeError, typeRefusal, typeDeclined:
		if call := c.pending[f.id]; call != nil {
			delete(c.pending, f.id)
			call.answer <- f
		}
	case typePong:
		if call := c.pending[f.id]; call != nil {
			call.renewed = c.heard
		}
	case typeDrain:
		c.draining = true
	}
	if c.draining && len(c.pending) == 0 {
		return errDrained
	}
	return nil
}
