package mux

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/socket"
)

// schedulingDelay is added to the round-trip time for which a window is sized.
const schedulingDelay = 500 * time.Microsecond

// A receiver is the incoming direction of a connection. Its offsets count bytes from the start:
// read <= received <= granted, and granted-read is at most window.
type receiver struct {
	changed sync.Cond
	buf     ring
	err     error // returned after the buffered data; io.EOF after a regular end
	ended   bool  // the peer has sent its fin

	read, received, granted int64

	window    int
	grantedAt time.Time
	starved   bool        // the reader has had to wait since then
	unacked   bool        // the connection is in Session.unacked
	sink      socket.Sink // set while CopyTo waits for data
}

func (c *Conn) handleFin() {
	r := &c.in
	c.unanswered = c.unanswered || c.out.err == nil
	r.ended = true
	r.err = cmp.Or(r.err, io.EOF)
	r.changed.Broadcast()
}

func (r *receiver) discard() {
	r.read += int64(r.buf.size)
	r.buf.discard(r.buf.size)
}

func (c *Conn) handleData(p []byte) error {
	r := &c.in
	r.received += int64(len(p))
	if r.ended || r.received > r.granted {
		return fmt.Errorf("%w: data beyond the window or the end of connection %d", errProtocol, c.id)
	}
	c.countFrame(len(p))
	if !r.unacked {
		r.unacked = true
		c.session.unacked[c] = struct{}{}
	}
	if c.closed { // The peer may have to finish a write before it reads this end's last data.
		c.consume(len(p))
		return nil
	}
	if r.sink != nil && r.buf.size == 0 && len(p) <= maxInline {
		n := r.sink.TryWrite(p)
		r.starved = true
		c.consume(n)
		p = p[n:]
	}
	if len(p) > 0 {
		r.buf.write(p)
		r.changed.Broadcast()
	}
	return nil
}

// acknowledge lets the peer free what has arrived.
func (c *Conn) acknowledge() {
	if c.in.unacked {
		c.in.unacked = false
		delete(c.session.unacked, c)
		c.send(frame{typ: frameAck, value: uint32(c.in.received)})
	}
}

// consume lets the peer send more after n bytes were read. The window doubles until it is four
// times what the reader takes in a round trip, so neither a slow reader nor a slow link gets a long
// queue.
func (c *Conn) consume(n int) {
	r, s := &c.in, c.session
	r.read += int64(n)
	consumed := r.read + int64(r.window) - r.granted
	if consumed < int64(r.window/4) || c.removed {
		return
	}
	now := time.Now()
	perRTT := float64(consumed) * float64(s.status.RTT+schedulingDelay) / float64(max(1, now.Sub(r.grantedAt)))
	if r.starved && !c.closed && (4*perRTT > float64(r.window) || !s.status.Ready) {
		s.grow(&r.window)
	}
	credit := r.read + int64(r.window) - r.granted
	r.granted += credit
	r.grantedAt = now
	r.starved = false
	c.acknowledge()
	c.send(frame{typ: frameWindow, value: uint32(credit)})
}

// checkReadable returns the error of a read, if it fails without waiting.
func (c *Conn) checkReadable() error {
	switch {
	case c.readDeadline.passed() && !c.closed:
		c.unanswered = true
		return c.opError("read", os.ErrDeadlineExceeded)
	case c.in.buf.size == 0 && c.in.err != nil:
		return c.opError("read", c.in.err)
	}
	return nil
}

func (c *Conn) awaitData() error {
	for {
		err := c.checkReadable()
		if err != nil || c.in.buf.size > 0 {
			return err
		}
		c.in.starved = true
		c.in.changed.Wait()
	}
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (n int, err error) {
	c.session.mu.Lock()
	if deadline := c.readDeadline.at; c.OnWait != nil && c.in.received == 0 && !deadline.IsZero() {
		c.session.mu.Unlock()
		end := c.OnWait(deadline)
		defer func() { end(n > 0, false) }()
		c.session.mu.Lock()
	}
	defer c.session.mu.Unlock()
	if len(p) == 0 {
		return 0, c.checkReadable()
	}
	if err := c.awaitData(); err != nil {
		return 0, err
	}
	n = c.in.buf.peek(p)
	c.in.buf.discard(n)
	c.consume(n)
	return n, nil
}

// CopyTo writes the connection's data to w until the end, without a buffer of its own. Small
// amounts go to w as they arrive, without waking this goroutine. It must be the only reader.
func (c *Conn) CopyTo(w socket.Sink) (readErr, writeErr error) {
	s := c.session
	s.mu.Lock()
	defer s.mu.Unlock()
	for writeErr == nil {
		c.in.sink = w
		readErr = c.awaitData()
		c.in.sink = nil
		if readErr != nil {
			break
		}
		taken := c.in.buf.take()
		for taken.size > 0 && writeErr == nil {
			part, _ := taken.view(0, min(taken.size, max(c.in.window/4, initialWindow)))
			s.mu.Unlock()
			_, writeErr = w.Write(part)
			s.mu.Lock()
			taken.discard(len(part))
			c.consume(len(part))
		}
		c.in.read += int64(taken.size)
	}
	return readErr, writeErr
}
