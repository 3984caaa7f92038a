package mux

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	pool "github.com/libp2p/go-buffer-pool"
)

// A Conn is one end of a connection. It behaves like a *net.TCPConn. Session.mu guards its fields.
type Conn struct {
	// OnClose, if set before the connection is shared, is called once when this end closes it.
	OnClose func()

	session *Session
	id      uint32
	changed sync.Cond

	accepted bool
	closed   bool
	writing  bool  // a Write is in progress; others wait, so that their data is not interleaved
	readErr  error // returned after the buffered data; io.EOF after a regular end
	writeErr error

	received pool.Buffer
	window   int  // limit on the bytes that are buffered, in transit or counted in consumed
	consumed int  // bytes read for which the peer has no new credit yet
	starved  bool // a Read has had to wait since the last credit was sent
	credit   int  // bytes that this end may send

	readDeadline, writeDeadline deadline
}

var _ net.Conn = (*Conn)(nil)

func (s *Session) newConn(id uint32) *Conn {
	c := &Conn{session: s, id: id, window: initialWindow, credit: initialWindow}
	c.changed.L = &s.mu
	s.conns[id] = c
	return c
}

// Accept confirms a new connection to the client.
func (c *Conn) Accept() {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	c.send(frame{typ: frameAccept})
}

// Refuse closes a new connection, so that the client's Open fails with code.
func (c *Conn) Refuse(code Code) { _ = c.close(frame{typ: frameReset, value: uint32(code)}) }

// Close closes the connection. Data that was written is still delivered.
func (c *Conn) Close() error { return c.close(frame{typ: frameClose}) }

// Reset closes the connection, so that the peer's reads end with an error instead of io.EOF.
func (c *Conn) Reset() error { return c.close(frame{typ: frameReset}) }

func (c *Conn) close(last frame) error {
	c.session.mu.Lock()
	closed := c.closed
	if !closed {
		c.release(last)
	}
	c.session.mu.Unlock()
	if closed {
		return c.opError("close", net.ErrClosed)
	}
	if c.OnClose != nil {
		c.OnClose()
	}
	return nil
}

// release sends the last frame of the connection, and frees its resources.
func (c *Conn) release(last frame) {
	c.send(last)
	c.closed, c.readErr, c.writeErr = true, net.ErrClosed, net.ErrClosed
	c.received.Reset()
	c.session.cfg.Budget.give(c.window - initialWindow) // Not in detach, which keeps the buffer.
	c.readDeadline.stop()
	c.writeDeadline.stop()
	c.detach()
}

// detach removes the connection from its session.
func (c *Conn) detach() {
	c.changed.Broadcast()
	if s := c.session; s.conns[c.id] == c {
		delete(s.conns, c.id)
		s.growth -= c.window - initialWindow
		s.endIfDrained()
	}
}

// send queues a frame, unless either end has closed the connection.
func (c *Conn) send(f frame) {
	if s := c.session; s.conns[c.id] == c {
		f.id = c.id
		s.send(f)
	}
}

// fail sets the error of each direction that has not ended yet.
func (c *Conn) fail(err error) {
	c.readErr, c.writeErr = cmp.Or(c.readErr, err), cmp.Or(c.writeErr, err)
	c.changed.Broadcast()
}

func (c *Conn) handle(f frame) error {
	switch f.typ {
	case frameAccept:
		c.accepted = true
	case frameData:
		if c.readErr != nil || c.received.Len()+c.consumed+len(f.payload) > c.window {
			return fmt.Errorf("%w: data beyond the window or the end of connection %d", errProtocol, c.id)
		}
		c.received.Write(f.payload)
	case frameWindow:
		c.credit = int(min(uint64(c.credit)+uint64(f.value), 1<<30))
	case frameFin:
		c.readErr = cmp.Or(c.readErr, io.EOF)
	case frameClose:
		c.readErr = cmp.Or(c.readErr, io.EOF)
		c.fail(errBrokenPipe)
		c.detach()
	case frameReset:
		c.fail(Code(f.value))
		c.detach()
	default:
		return nil
	}
	c.changed.Broadcast()
	return nil
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	for {
		switch {
		case c.readDeadline.passed() && !c.closed:
			return 0, c.opError("read", os.ErrDeadlineExceeded)
		case c.received.Len() > 0:
			n, _ := c.received.Read(p)
			c.returnCredit(n)
			return n, nil
		case c.readErr == io.EOF:
			return 0, io.EOF
		case c.readErr != nil:
			return 0, c.opError("read", c.readErr)
		case len(p) == 0:
			return 0, nil
		}
		c.starved = true
		c.changed.Wait()
	}
}

// returnCredit lets the peer send more after n bytes were read. The window doubles while the reader
// keeps up, so that a slow reader gets no large buffer.
func (c *Conn) returnCredit(n int) {
	c.consumed += n
	s := c.session
	if c.consumed < c.window/2 || s.conns[c.id] != c {
		return
	}
	credit := c.consumed
	if c.starved && c.window < maxWindow && (c.window < fairWindow || s.growth < maxGrowth) && s.cfg.Budget.take(c.window) {
		credit += c.window
		s.growth += c.window
		c.window *= 2
	}
	c.consumed, c.starved = 0, false
	c.send(frame{typ: frameWindow, value: uint32(credit)})
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (written int, err error) {
	s := c.session
	s.mu.Lock()
	defer s.mu.Unlock()
	for c.writing && c.checkWritable() == nil {
		c.changed.Wait()
	}
	if err := c.checkWritable(); err != nil {
		return 0, err
	}
	for written < len(p) {
		if err := c.checkWritable(); err != nil {
			return written, err
		}
		if c.credit == 0 || len(s.out) >= sendBuffer {
			c.awaitCapacity()
			continue
		}
		chunk := p[written:min(len(p), written+min(c.credit, maxPayload))]
		c.send(frame{typ: frameData, value: uint32(len(chunk)), payload: chunk})
		s.sent.Notify()
		s.written += int64(len(chunk))
		c.credit -= len(chunk)
		written += len(chunk)
	}
	return written, nil
}

// awaitCapacity blocks a Write until the connection or the session's queue changes.
func (c *Conn) awaitCapacity() {
	if c.credit > 0 {
		c.session.blocked[c] = struct{}{}
	}
	c.writing = true
	c.changed.Wait()
	c.writing = false
	c.changed.Broadcast()
}

func (c *Conn) checkWritable() error {
	if c.writeErr != nil {
		return c.opError("write", c.writeErr)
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
	if c.writeErr == nil {
		c.writeErr = errBrokenPipe
		c.send(frame{typ: frameFin})
		c.changed.Broadcast()
	}
	return nil
}

// LocalAddr returns Config.Local.
func (c *Conn) LocalAddr() net.Addr { return c.session.cfg.Local }

// RemoteAddr returns Config.Remote.
func (c *Conn) RemoteAddr() net.Addr { return c.session.cfg.Remote }

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	return cmp.Or(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error { return c.setDeadline(&c.readDeadline, t) }

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error { return c.setDeadline(&c.writeDeadline, t) }

func (c *Conn) setDeadline(d *deadline, t time.Time) error {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	if c.closed {
		return c.opError("set", net.ErrClosed)
	}
	d.stop()
	d.at = t
	switch {
	case d.passed():
		c.changed.Broadcast()
	case !t.IsZero():
		d.timer = time.AfterFunc(time.Until(t), func() { c.expire(d, t) })
	}
	return nil
}

// expire ends a deadline whose timer has fired, even if the wall clock has been set back since.
func (c *Conn) expire(d *deadline, t time.Time) {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	if d.at.Equal(t) {
		d.at = time.Unix(1, 0)
		c.changed.Broadcast()
	}
}

func (c *Conn) wake() {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	c.changed.Broadcast()
}

func (c *Conn) opError(op string, err error) error {
	return &net.OpError{Op: op, Net: c.LocalAddr().Network(), Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

type deadline struct {
	at    time.Time
	timer *time.Timer
}

func (d *deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

func (d *deadline) stop() {
	if d.timer != nil {
		d.timer.Stop()
	}
}
