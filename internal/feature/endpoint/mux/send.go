package mux

import (
	"fmt"
	"net"
	"os"
	"sync"
)

// maxUnsent is how far a Write may run ahead of the connection's path, in bytes.
const maxUnsent = 512 << 10

// A sender is the outgoing direction of a connection. Its offsets count bytes from the start:
// acked <= next <= acked+buf.size, and next <= limit.
type sender struct {
	changed  sync.Cond
	buf      ring // from acked on
	capacity int  // limit on buf.size
	err      error
	lost     bool // the peer has disappeared before it had all data
	writing  bool // a Write is in progress; others wait, so that their data is not interleaved

	acked, next int64
	limit       int64 // end of the peer's window

	peerClosed bool
	peerRead   int64 // what the peer's application had read by then

	// These frames follow the data. They are sent again on a new path.
	fin, finSent bool
	last         frame // a close or a reset, if its type is not 0
	lastSent     bool
	needsAck     bool
}

func (w *sender) unsent() int { return w.buf.size - int(w.next-w.acked) }

// handleClose gets the low bits of the offset up to which the peer has read.
func (w *sender) handleClose(read uint32) {
	w.peerClosed = true
	w.peerRead = w.next - int64(uint32(w.next)-read)
}

// Mark returns a function that reports whether the peer has closed the connection without reading
// any of what is written from now on. Such data can safely be sent elsewhere.
func (c *Conn) Mark() (unread func() bool) {
	s, w := c.session, &c.out
	s.mu.Lock()
	defer s.mu.Unlock()
	offset := w.acked + int64(w.buf.size)
	return func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return w.peerClosed && w.peerRead <= offset
	}
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (written int, err error) {
	s, w := c.session, &c.out
	s.mu.Lock()
	defer s.mu.Unlock()
	for w.writing && c.checkWritable() == nil {
		w.changed.Wait()
	}
	if err := c.checkWritable(); err != nil {
		return 0, err
	}
	w.writing = true
	for written < len(p) && err == nil {
		n := c.reserve(len(p) - written)
		w.buf.write(p[written : written+n])
		written += n
		if written < len(p) {
			c.schedule()
			w.changed.Wait()
			err = c.checkWritable()
		}
	}
	w.writing = false
	w.changed.Broadcast()
	if c.enqueue() {
		c.path.flushInline(w.unsent())
	}
	return written, err
}

// reserve returns how many of n bytes may be buffered now.
func (c *Conn) reserve(n int) int {
	w := &c.out
	n = max(0, min(n, int(w.limit-w.acked)-w.buf.size, maxUnsent-w.unsent()))
	for w.buf.size+n > w.capacity {
		if !c.session.grow(&w.capacity) {
			n = w.capacity - w.buf.size
			w.needsAck = true
		}
	}
	return n
}

func (c *Conn) checkWritable() error {
	if c.out.err != nil {
		return c.opError("write", c.out.err)
	}
	if c.writeDeadline.passed() {
		return c.opError("write", os.ErrDeadlineExceeded)
	}
	return nil
}

// CloseWrite ends the outgoing direction, so that the peer reads io.EOF.
func (c *Conn) CloseWrite() error {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	if c.closed {
		return c.opError("close", net.ErrClosed)
	}
	if c.out.err == nil {
		c.out.err = errBrokenPipe
		c.out.fin = true
		c.out.changed.Broadcast()
		c.schedule()
	}
	return nil
}

func (c *Conn) setLimit(limit int64) {
	c.out.limit = min(limit, c.out.acked+1<<30)
	c.out.changed.Broadcast()
	c.schedule()
}

// handleAck frees the data up to an offset, of which it gets the low bits.
func (c *Conn) handleAck(offset uint32) error {
	w := &c.out
	n := int64(offset - uint32(w.acked))
	if n > w.next-w.acked {
		return fmt.Errorf("%w: acknowledgment of data that connection %d has not sent", errProtocol, c.id)
	}
	c.discardSent(int(n))
	return nil
}

func (c *Conn) discardSent(n int) {
	w := &c.out
	w.acked += int64(n)
	w.buf.discard(n)
	if w.buf.size == 0 {
		c.session.shrink(&w.capacity)
	}
	if w.buf.size < maxPayload {
		c.load.backlogged = false
	}
	w.changed.Broadcast()
}

// sendable reports whether the connection has a frame for its path.
func (c *Conn) sendable() bool {
	w := &c.out
	switch {
	case c.path == nil || c.attaching:
		return false
	case w.unsent() > 0:
		return w.next < w.limit
	}
	finDue := w.fin && !w.finSent
	lastDue := w.last.typ != 0 && !w.lastSent
	return w.needsAck || finDue || lastDue
}

// enqueue gives the connection a turn on its path if it needs one, and reports whether it did.
func (c *Conn) enqueue() bool {
	if c.queuedOn == c.path || !c.sendable() {
		return false
	}
	c.queuedOn = c.path
	c.path.ready = append(c.path.ready, c)
	return true
}

func (c *Conn) schedule() {
	if c.enqueue() {
		c.path.flush.Notify()
	}
}

// appendNext appends the next frame of a sendable connection to b.
func (c *Conn) appendNext(b []byte) []byte {
	w := &c.out
	f := w.last
	switch {
	case w.unsent() > 0:
		return c.appendData(b)
	case w.needsAck:
		w.needsAck = false
		f = frame{typ: frameAckRequest}
	case w.fin && !w.finSent:
		w.finSent = true
		f = frame{typ: frameFin}
	default:
		w.lastSent = true
	}
	f.id = c.id
	return f.appendTo(b)
}

func (c *Conn) appendData(b []byte) []byte {
	w := &c.out
	n := min(w.unsent(), int(w.limit-w.next), maxPayload)
	first, second := w.buf.view(int(w.next-w.acked), n)
	b = frame{frameData, c.id, uint32(n), first}.appendTo(b)
	b = append(b, second...)
	w.next += int64(n)
	w.changed.Broadcast()
	c.countFrame(n)
	c.measureLoad(n)
	return b
}
